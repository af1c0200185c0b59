"""Chained lookups, windows that end in the future, and pipelines that write predictions to a view."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from sklearn.linear_model import LinearRegression
from support.card_payments import read
from support.flight_calls import exchanged
from support.launcher import cli, enable_auth

import covey
from covey.spark.cluster import Cluster
from covey.spark.exchange import Exchange
from covey.transport import api, effects
from covey.values import columns
from covey.wire import features_pb2

START = pd.Timestamp.now("UTC").floor("D") - pd.Timedelta("20D")
ACCOUNT, LIMIT, SPENT = "lk_cards__account_id", "lk_accounts__credit", "lk_accounts__spent_sum_7d"
CARDS = covey.Selection("lk_cards", ["account_id"])
ACCOUNTS = covey.Selection("lk_accounts", ["credit", "spent_sum_7d"], keys={"account_id": ACCOUNT})


def days(numbers: object) -> pd.DatetimeIndex:
    return START + pd.to_timedelta(np.asarray(numbers), unit="D")


# Card c1 moves to another account, and c3 has none.
CARD_ROWS = pd.DataFrame(
    {
        "card_id": ["c1", "c2", "c3", "c1"],
        "account_id": ["a", "b", None, "b"],
        "event_time": days([0, 0, 0, 10]),
    }
)
ACCOUNT_ROWS = pd.DataFrame(
    {
        "account_id": ["a", "b"] * 18,
        "credit": np.arange(36.0),
        "spent": np.arange(36.0) % 5,
        "event_time": days(np.repeat(np.arange(18), 2)) + pd.Timedelta("6h"),
    }
)


def fill(client: covey.Client, *, pii: bool) -> None:
    client.apply(
        covey.Entity(name="lk_card", join_keys={"card_id": "string"}),
        covey.Entity(name="lk_account", join_keys={"account_id": "string"}),
        covey.FeatureView(
            name="lk_cards",
            entity="lk_card",
            columns=[covey.Column("account_id", "string", nullable=True, pii=pii)],
        ),
        covey.FeatureView(
            name="lk_accounts",
            entity="lk_account",
            columns=[covey.Column("credit", "float64"), covey.Column("spent", "float64")],
            aggregates=[
                covey.Aggregate("spent", "sum", "7d"),
                covey.Aggregate("spent", "sum", "1d", offset="6d"),
            ],
        ),
        covey.FeatureView(
            name="lk_scores",
            entity="lk_card",
            columns=[covey.Column("prediction", "float64"), covey.Column("total", "float64")],
            aggregates=[covey.Aggregate("prediction", "count", "30d")],
        ),
        covey.FeatureService(name="lk_risk", views=[CARDS, ACCOUNTS]),
        covey.FeatureService(name="lk_scored", views=[covey.Selection("lk_scores")]),
    )
    client.push("lk_cards", CARD_ROWS)
    client.push("lk_accounts", ACCOUNT_ROWS)
    inputs = pd.DataFrame({LIMIT: [0.0, 1.0, 2.0]})
    for name, slope in (("lk_double", 2), ("lk_triple", 3)):
        model = LinearRegression().fit(inputs, slope * inputs[LIMIT])
        client.log_model(model, name=name, service="lk_risk", example=inputs)
    client.apply(
        covey.Deployment(
            name="lk_live",
            model="lk_double",
            version=1,
            steps=[covey.Step("triple", covey.Member("lk_triple", version=1))],
            outputs=[covey.Output("total", "prediction + triple")],
        ),
        covey.Deployment(
            name="lk_routed",
            model="lk_double",
            version=1,
            outputs=[covey.Output("is_b", f"{ACCOUNT} = 'b'")],
        ),
    )


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A node of its own, because an erasure searches all stored data."""
    with covey.start(tmp_path_factory.mktemp("lookups") / "node", timeout=60) as client:
        fill(client, pii=False)
        yield client


def test_chained_features_match_pandas_online_and_in_training_sets(store: covey.Client) -> None:
    spine = pd.DataFrame(
        {"card_id": ["c1", "c2", "c3", "c4"] * 4, "event_time": days(np.repeat([3, 10, 11, 19], 4))}
    )
    expected = spine
    for rows, key in ((CARD_ROWS, "card_id"), (ACCOUNT_ROWS, "account_id")):
        expected = pd.merge_asof(expected, rows, on="event_time", by=key, allow_exact_matches=False)

    def spent(account: str, at: pd.Timestamp) -> float:
        rows = ACCOUNT_ROWS[ACCOUNT_ROWS.account_id == account]
        inside = rows.event_time.between(at - pd.Timedelta("7D"), at, inclusive="left")
        return float(rows.spent[inside].sum()) if len(rows) else np.nan

    sums = [spent(account, at) for account, at in zip(expected.account_id, expected.event_time, strict=True)]
    online = store.features("lk_risk", spine[["card_id"]], as_of=list(spine.event_time))
    built = store.build_dataset("lk_set", spine, service="lk_risk").to_pandas()
    for found in (online.to_pandas(), built.sort_values(["event_time", "card_id"])):
        np.testing.assert_array_equal(found[LIMIT], expected.credit)
        np.testing.assert_array_equal(found[SPENT], sums)
    assert online.statuses[LIMIT].to_pylist()[:4] == ["present", "present", "not found", "not found"]


def test_flight_joins_chains_and_scores_ensembles_with_their_outputs(store: covey.Client) -> None:
    rows = pa.table({"card_id": ["c1", "c1", "c2"], "event_time": days([3, 19, 19])})
    cluster, empty = Cluster.of(store), rows.slice(0, 0)
    joined = exchanged(Exchange.join(cluster, "lk_risk", empty, "event_time"), rows)
    assert (joined[ACCOUNT].to_pylist(), joined[LIMIT].to_pylist()) == (["a", "b", "b"], [4.0, 35.0, 35.0])
    scored = exchanged(Exchange.score(cluster, "lk_live", empty), rows)
    np.testing.assert_allclose(scored["total"], [20.0, 175.0, 175.0])
    batch = pa.table(store.predict_all("lk_live", rows, progress=False))
    assert scored.to_pydict() == batch.to_pydict()

    changed = covey.Deployment(name="lk_changed", model="lk_double", version=1)
    store.apply(changed)
    exchange = Exchange.score(cluster, "lk_changed", empty)
    store.apply(dataclasses.replace(changed, outputs=[covey.Output("half", "prediction / 2")]))
    with pytest.raises(covey.StateError, match="was replaced"):
        exchanged(exchange, rows)


def test_request_cannot_replace_a_looked_up_key(store: covey.Client) -> None:
    found = store.features("lk_risk", {"card_id": "c1", "account_id": "a", ACCOUNT: "a"})
    assert found[LIMIT].to_pylist() == [35.0]


def chain(length: int) -> list[covey.Selection]:
    keys = [ACCOUNT, *(f"r{number}__{ACCOUNT}" for number in range(length))]
    hops = [covey.Selection("lk_cards", role=f"r{at}", keys={"card_id": keys[at]}) for at in range(length)]
    return [CARDS, *hops]


@pytest.mark.parametrize(
    ("views", "message"),
    [
        ([dataclasses.replace(CARDS, keys={"card_id": LIMIT}), ACCOUNTS], "cyclic"),
        ([ACCOUNTS, CARDS], "list that view before this one"),
        ([ACCOUNTS], "not a feature of the service"),
        (
            [CARDS, ACCOUNTS, covey.Selection("lk_scores", keys={"card_id": LIMIT})],
            "is float64, but join key",
        ),
        (chain(5), "more than 4 lookups"),
    ],
)
def test_invalid_lookups_are_rejected(
    store: covey.Client, views: list[covey.Selection], message: str
) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        store.apply(covey.FeatureService(name="lk_invalid", views=views))


def test_read_in_the_future_has_its_columns_and_marks_incomplete_windows(store: covey.Client) -> None:
    computed = {"filled": f"coalesce({SPENT}, 0)", "doubled": f"2 * {LIMIT}"}
    store.apply(covey.FeatureService(name="lk_ahead", views=[CARDS, ACCOUNTS], transformations=computed))
    now = pd.Timestamp.now("UTC")
    skewed, later = now + pd.Timedelta("30min"), now + pd.Timedelta("2D")
    found = store.features("lk_ahead", {"card_id": ["c1", "c1"]}, as_of=[skewed, later])
    assert found.to_pylist()[1] == {ACCOUNT: "b", LIMIT: 35.0, SPENT: None, "filled": None, "doubled": 70.0}
    for name in (SPENT, "filled"):
        assert found.statuses[name].to_pylist() == ["present", "incomplete window"]
    # Released clients get a status that they know.
    request = features_pb2.GetOnlineFeaturesRequest(
        service="lk_ahead",
        entities=columns.encode(pa.table({"card_id": ["c1"]})),
        as_of_micros=[later.value // 1_000],
    )
    reply = store._connection.run(effects.call(api.GET_ONLINE_FEATURES, request))  # noqa: SLF001
    assert list(reply.statuses[2].statuses) == [features_pb2.FEATURE_STATUS_OUTSIDE_MAX_AGE]


def test_prediction_that_needs_a_window_in_the_future_is_rejected(store: covey.Client) -> None:
    now = pd.Timestamp.now("UTC")
    later = now + pd.Timedelta("2D")
    card, message = {"card_id": "c1"}, f"window of `{SPENT}` ends in the future"
    assert store.predict("lk_live", card, as_of=later)["prediction"].to_pylist() == pytest.approx([70])
    inputs = pd.DataFrame({SPENT: [0.0, 1.0]})
    store.log_model(LinearRegression().fit(inputs, [0, 1]), name="lk_sum", service="lk_risk", example=inputs)
    plain, member = covey.Deployment(name="", model="lk_double", version=1), covey.Member("lk_sum", version=1)
    for deployment in (
        dataclasses.replace(plain, name="lk_sum", model="lk_sum"),
        dataclasses.replace(plain, name="lk_output", outputs=[covey.Output("spent", SPENT)]),
        dataclasses.replace(
            plain,
            name="lk_step",
            steps=[covey.Step("spent", member)],
            outputs=[covey.Output("copy", "spent")],
        ),
    ):
        store.apply(deployment)
        with pytest.raises(covey.InvalidError, match=message):
            store.predict(deployment.name, card, as_of=later)
    rows = pd.DataFrame({"card_id": "c1", "event_time": [now, later]})
    with pytest.warns(UserWarning, match=f"windows of `{SPENT}` end in the future, they are null"):
        built = store.build_dataset("lk_future", rows, service="lk_risk").to_pandas()
    built = built.sort_values("event_time")
    assert (list(built[SPENT].isna()), list(built[LIMIT])) == ([False, True], [35.0, 35.0])
    cli(store, "dataset", "verify", "lk_future")
    present, future = store.predict_all("lk_sum", rows)["reason"].to_pylist()
    assert present is None
    assert message in future


def test_lag_that_ends_in_the_past_can_be_read_ahead(store: covey.Client) -> None:
    lag = covey.Selection("lk_accounts", ["spent_sum_1d_offset_6d"])
    store.apply(covey.FeatureService(name="lk_lag", views=[lag]))
    found = store.features("lk_lag", {"account_id": "a"}, as_of=START + pd.Timedelta("24D"))
    assert found["lk_accounts__spent_sum_1d_offset_6d"].to_pylist() == [34 % 5]


def test_each_run_of_a_pipeline_writes_each_prediction_once(store: covey.Client) -> None:
    predict = covey.Predict("lk_live", entities="lk_cards", into="lk_scores")
    store.apply(
        covey.Pipeline(name="lk_nightly", predict=predict, schedule=covey.Schedule("* * * * *"), paused=True)
    )
    at, cards = START + pd.Timedelta("19D"), pd.DataFrame({"card_id": ["c1", "c2"]})
    for _ in range(2):
        run = store.wait_for_pipeline("lk_nightly", store.start_pipeline("lk_nightly", as_of=at)["number"])
        assert (run["stage"], run["rows"] + run["skipped_rows"]) == ("written", 3)
    stored = store.features("lk_scored", cards, consistency="linearizable").to_pandas()
    online = store.predict("lk_live", cards, as_of=at).to_pandas()
    np.testing.assert_allclose(stored["lk_scores__total"], [175.0, 175.0])
    np.testing.assert_array_equal(stored["lk_scores__prediction"], online["prediction"])
    assert list(stored["lk_scores__prediction_count_30d"]) == [2, 2]
    assert ("pipeline/lk_nightly", "view/lk_scores") in store.lineage("pipeline/lk_nightly")


def test_rerun_with_an_earlier_result_becomes_current_and_keeps_its_deployment(store: covey.Client) -> None:
    at = START + pd.Timedelta("19D")
    store.apply(covey.FeatureView(name="lk_marks", entity="lk_card", columns=[covey.Column("mark", "int64")]))
    store.apply(covey.FeatureService(name="lk_marked", views=[covey.Selection("lk_marks")]))
    predict = covey.Predict("lk_rerun", entities="lk_cards", into="lk_marks")
    for mark in (1, 2, 1):
        outputs = [covey.Output("mark", f"case when prediction is null then 0 else {mark} end")]
        store.apply(covey.Deployment(name="lk_rerun", model="lk_double", version=1, outputs=outputs))
        store.apply(covey.Pipeline(name="lk_rerun", predict=predict))
        store.wait_for_pipeline("lk_rerun", store.start_pipeline("lk_rerun", as_of=at)["number"])
        stored = store.features("lk_marked", {"card_id": "c1"}, consistency="linearizable")
        assert stored["lk_marks__mark"].to_pylist() == [mark]
    with pytest.raises(covey.StateError, match="used by pipeline `lk_rerun`"):
        store.delete("deployment", "lk_rerun")
    store.delete("pipeline", "lk_rerun")
    store.delete("deployment", "lk_rerun")


def test_run_resumes_after_a_restart(tmp_path: Path) -> None:
    predict = covey.Predict("lk_live", entities="lk_cards", into="lk_scores")
    with covey.start(tmp_path / "node", timeout=60) as client:
        fill(client, pii=False)
        client.apply(covey.Pipeline(name="lk_resumed", predict=predict))
        client.start_pipeline("lk_resumed")
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert client.wait_for_pipeline("lk_resumed")["stage"] == "written"
        stored = client.features("lk_scored", {"card_id": "c1"}, consistency="linearizable")
        assert stored["lk_scores__prediction_count_30d"].to_pylist() == [1]


def test_run_fails_if_the_view_takes_no_result_column(store: covey.Client) -> None:
    predict = covey.Predict("lk_live", entities="lk_cards", into="lk_cards")
    store.apply(covey.Pipeline(name="lk_useless", predict=predict))
    store.start_pipeline("lk_useless")
    with pytest.raises(covey.StateError, match="none of the result columns `prediction`, `total`"):
        store.wait_for_pipeline("lk_useless")


def test_erasure_finds_an_entity_that_a_training_set_only_looks_up(store: covey.Client) -> None:
    store.push("lk_cards", pd.DataFrame({"card_id": ["c9"], "account_id": "z", "event_time": days([0])}))
    examples = pd.DataFrame({"card_id": ["c9"], "event_time": days([1])})
    store.build_dataset("lk_erased", examples, service="lk_risk")
    cli(store, "feature", "erase", "--entity", "account_id=z")
    with pytest.raises(covey.Error, match="erased"):
        store.dataset("lk_erased")


def test_masked_key_still_joins_and_runs_have_the_permissions_of_their_declarer(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as anonymous:
        assert anonymous.node
        fill(anonymous, pii=True)
        endpoint = anonymous.node.endpoint
        admin_token, token = enable_auth(anonymous, engineer="engineer").values()
        with (
            covey.connect(endpoint, token=token) as engineer,
            covey.connect(endpoint, token=admin_token) as admin,
        ):
            examples = pd.DataFrame({"card_id": ["c1"], "event_time": days([19])})
            online = engineer.features("lk_risk", {"card_id": "c1"})
            built = engineer.build_dataset("lk_masked", examples, service="lk_risk")
            for found in (online.to_pandas(), built.to_pandas()):
                assert found[ACCOUNT].isna().all()
                assert list(found[LIMIT]) == [35.0]
            # The target's join key is the masked column.
            predict = covey.Predict("lk_live", entities="lk_cards", into="lk_accounts")
            engineer.apply(covey.Pipeline(name="lk_private", predict=predict))
            admin.start_pipeline("lk_private")
            with pytest.raises(covey.StateError, match="`account_id` has personal data"):
                admin.wait_for_pipeline("lk_private")

            rows = pa.table({"card_id": ["c1"]})
            for client, expected in ((admin, True), (engineer, None)):
                exchange = Exchange.score(Cluster.of(client), "lk_routed", rows.slice(0, 0))
                assert exchanged(exchange, rows)["is_b"].to_pylist() == [expected]

            # One job has a PII input column, and the other an output that derives from it.
            admin.apply(covey.Pipeline(name="lk_allowed", predict=predict))
            admin.start_pipeline("lk_allowed")
            with pytest.raises(covey.StateError, match="none of the result columns"):
                admin.wait_for_pipeline("lk_allowed")
            admin.predict_all("lk_routed", rows, job="lk_derived", progress=False)
            for job, column in (("lk_allowed-1", "account_id"), ("lk_derived", "is_b")):
                assert read(admin, job=job)[column].drop_null()
                with pytest.raises(covey.Error, match=f"personal data from `{ACCOUNT}`"):
                    read(engineer, job=job)

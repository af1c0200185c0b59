"""Deploys, labels, retrains, exports and deletes models of expressions. Each test has its own project."""

from __future__ import annotations

import re
import uuid
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from lightgbm import LGBMClassifier
from sklearn.metrics import roc_auc_score
from support.manual import Shell

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
SMALL = {"n_estimators": 5}
PAYMENT = {"payment_id": 9_000, "card_id": "c1", "merchant_id": "m1", "amount": 250.0}


def history() -> pd.DataFrame:
    """Payments of which the large ones are mostly fraud."""
    random, rows = np.random.default_rng(0), 500
    frame = pd.DataFrame({"payment_id": range(rows), "amount": random.uniform(1, 100, rows).round(2)})
    return frame.assign(
        ts=pd.date_range("2026-01-01", periods=rows, freq="20min", tz="UTC"),
        card_id=random.choice(["c1", "c2", "c3"], rows),
        merchant_id=random.choice(["m1", "m2"], rows),
        fraud=frame.amount + random.normal(0, 10, rows) > 60,
    )


@contextmanager
def new_project(client: covey.Client) -> Iterator[covey.Client]:
    name = f"p{uuid.uuid4().hex[:8]}"
    client.apply(covey.Project(name=name))
    assert client.node
    with covey.connect(client.node.endpoint, project=name, timeout=60) as scoped:
        yield scoped


@pytest.fixture
def payments(client: covey.Client) -> Iterator[covey.Events]:
    with new_project(client) as scoped:
        yield scoped.events("payments", history(), id="payment_id", time="ts")


def weak_model(payments: covey.Events) -> covey.FittedModel:
    return payments.training_set([payments.by("card_id").count("1d")], label="fraud").train(parameters=SMALL)


def test_the_whole_notebook_can_run_twice(payments: covey.Events) -> None:
    client, chargebacks = payments.client, pd.DataFrame({"payment_id": [3, 9_000], "fraud": True})
    for _ in range(2):
        payments = client.events("payments", history(), id="payment_id", time="ts")
        card, shop = payments.by("card_id"), payments.by("merchant_id")
        features = [
            card.count("1h"),
            card["amount"].mean("30d"),
            shop["amount"].sum("7d"),
            payments["amount"],
        ]
        data = payments.training_set(features, label="fraud")
        endpoint = data.train(parameters=SMALL).deploy(rules={"VELOCITY": card.count("1h") > 5})
        assert endpoint.score(PAYMENT, record=True)["prediction"][0].as_py() > 0.5
        endpoint.label(chargebacks)
        assert not endpoint.retrain([*features, card["amount"].max("7d")]).promoted
    assert list(data.y) == [*(history().fraud | (history().payment_id == 3)), True]
    assert client.get("monitor", endpoint.name)["deployment"] == endpoint.name


def test_suppressed_rows_do_not_return_when_cells_run_again(payments: covey.Events) -> None:
    client, cards = payments.client, {"card_id": ["c1", "c2"], "limit": 5}
    late = client.events("late", history(), id="payment_id", time="ts", known={"fraud": "1d"})
    client.table("cards", cards, key="card_id")
    client.erase({"card_id": ["c1"]}, suppress_pushes=True)
    with pytest.warns(UserWarning, match="suppressed"):
        client.events("late", history())
    with pytest.warns(UserWarning, match="suppressed"):
        client.table("cards", cards)
    assert late.history().to_pylist() == history().query("card_id != 'c1'").to_dict("records")
    assert client.history("cards")["card_id"].to_pylist() == ["c2"]


def test_erasure_takes_any_column_and_spares_unrelated_ids(payments: covey.Events) -> None:
    client, rows = payments.client, history()[:3].assign(e__mail=["a", "b", "c"])
    other = client.events("other", rows, id="payment_id", time="ts", pii=["e__mail"])
    with pytest.raises(covey.InvalidError, match="stream `other`, and also a column of entity `payments`"):
        client.erase({"payment_id": [0]})
    with pytest.raises(covey.InvalidError, match=r"covey.Entity.*{'~e%5F%5Fmail': 'string'}"):
        client.erase({"e__mail": ["b"]})
    client.apply(covey.Entity("mail", {"~e%5F%5Fmail": "string"}))
    client.erase({"e__mail": ["b"]})
    client.erase({"*.payment_id": [2]})
    assert other.history()["payment_id"].to_pylist() == [0]
    assert payments.history()["payment_id"].to_pylist()[:3] == [0, 1, 3]


def test_erasure_finds_the_predictions_whose_ids_contain_the_key(payments: covey.Events) -> None:
    client, rows = payments.client, history().assign(holder=lambda it: "h" + (it.payment_id % 2).astype(str))
    events = client.events("held", rows, id=["holder", "payment_id"], time="ts")
    endpoint = events.training_set([events["amount"]], label="fraud").train("naive_bayes").deploy()
    endpoint.score(rows[:4])
    with pytest.warns(UserWarning, match="as of now.*`time`"):
        endpoint.score({"amount": 1.0, "time": rows.ts[0]})
    client.apply(covey.Entity("holder", {"holder": "string"}))
    client.erase({"holder": ["h1"]})
    assert sorted(client.prediction_log(endpoint.name, flush=True)["id"].to_pylist()) == ["h0/0", "h0/2"]


def test_retraining_rejects_an_input_that_the_outcome_has_changed(payments: covey.Events) -> None:
    endpoint = weak_model(payments).deploy()
    payments.update(history().query("fraud")[["payment_id"]].assign(amount=0.0))
    with pytest.raises(covey.InvalidError, match=f"`amount` of {history().fraud.sum()} events"):
        endpoint.retrain([payments["amount"]])
    assert endpoint.version == 1


def test_rules_change_only_when_valid_ones_are_given(payments: covey.Events) -> None:
    model, shop = weak_model(payments), payments.by("merchant_id")
    model.deploy(rules={"LARGE": payments["amount"] > 90})
    endpoint = model.deploy(rules={"KNOWN": shop.count("lifetime") > 0, "TIME": payments["ts"].hour() < 24})
    exported = endpoint.to_yaml()
    with pytest.raises(covey.InvalidError, match="log_sample"):
        model.deploy(rules={"SMALL": payments["amount"] < 1}, log_sample=7)
    assert endpoint.to_yaml() == exported
    assert model.deploy().score(PAYMENT)["reasons"].to_pylist() == [["KNOWN", "TIME"]]
    assert "reasons" not in model.deploy(rules={}).score(PAYMENT).columns


def test_deploy_names_the_arguments_that_it_removes(payments: covey.Events) -> None:
    model, is_large = weak_model(payments), payments["amount"] > 90
    model.deploy(outputs={"large": is_large})
    with pytest.warns(UserWarning, match="loses its `outputs`:"):
        model.deploy(rules={"LARGE": is_large})
    model.deploy(rules={}, item="card_id", where=is_large)
    with pytest.raises(covey.InvalidError, match="need `candidates` or `item`"):
        model.deploy(where=~is_large)
    with pytest.warns(UserWarning, match="loses its `where`:"):
        model.deploy(item="card_id")


def test_a_label_that_a_later_one_overrides_is_reported(payments: covey.Events) -> None:
    endpoint, label = weak_model(payments).deploy(), not history().fraud[0]
    endpoint.label([0], label, time="2026-02-02")
    with pytest.warns(UserWarning, match="`payment_id` 0, keep a value"):
        endpoint.label([0], not label, time="2026-02-01")
    assert payments.history()["fraud"][0].as_py() == label
    with pytest.raises(covey.InvalidError, match="that column's name"):
        endpoint.label([0, 1], time=history().ts[:2])  # type: ignore[arg-type]


def test_scores_of_two_versions_are_not_attributed_to_one(payments: covey.Events) -> None:
    data = payments.training_set([payments.by("card_id").count("1d")], label="fraud")
    data.train(parameters=SMALL).deploy(rollout=covey.Rollout([(0.5, "1h")]))
    scores = data.train("naive_bayes").deploy().score({"card_id": [f"c{it}" for it in range(60)]})
    assert len(scores["answered_by"].unique()) == 2
    assert repr(scores).endswith("[60 rows]")


def test_recording_and_labeling_again_changes_nothing(payments: covey.Events) -> None:
    rules = {"REPEAT": payments.by("merchant_id").count("1m") > 0}
    endpoint = weak_model(payments).deploy(rules=rules)
    for _ in range(2):
        first = endpoint.score(PAYMENT, record=True, features=True).to_pylist()[0]
        assert (first["card_id_count_1d"], first["reasons"]) == (0, [])
        endpoint.label([9_000])
    endpoint.score(PAYMENT, record=True)
    endpoint.score(history().drop(columns="fraud").iloc[0], record=True)
    stored = payments.history().to_pandas()
    assert list(stored.fraud) == [*history().fraud, True]

    later = PAYMENT | {"payment_id": 9_001, "ts": stored.ts.max() + pd.Timedelta("1s")}
    for is_retry in (False, True):
        second = payments.client.endpoint(endpoint.name).score(later, record=True, request_id="second")
        assert (second["reasons"].to_pylist(), second.replayed) == ([["REPEAT"]], is_retry)
    with pytest.raises(covey.InvalidError, match="no column `merchant_id`"):
        endpoint.score({"payment_id": 1, "card_id": "c1"}, record=True)
    logged = payments.client.prediction_log(endpoint.name, flush=True).to_pylist()
    assert {it["id"]: it["label"] for it in logged} == {"0": None, "9000": 1, "9001": None}


def test_promotions_and_rollbacks_survive_repeated_cells(payments: covey.Events) -> None:
    model, better = weak_model(payments), [payments["amount"]]
    endpoint = model.deploy(rules={"BUSY": payments.by("card_id").count("1d") > 5})
    held_out = history()[400:]
    before = endpoint.score(held_out)["prediction"]
    payments.training_set([payments["amount"].alias("card_id_count_1d")], label="fraud")
    assert endpoint.score(held_out)["prediction"] == before

    result = endpoint.retrain(better)
    after = endpoint.score(held_out)
    assert (result.promoted, after.version, after["reasons"][0].as_py()) == (True, 2, ["BUSY"])
    expected = [roc_auc_score(held_out.fraud, it) for it in (before, after["prediction"])]
    assert [result.champion_metric, result.candidate_metric] == pytest.approx(expected)
    assert payments.client.endpoint(endpoint.name).retrain() == result
    with pytest.warns(UserWarning, match="replaced by a retrained one"):
        assert weak_model(payments).deploy().version == 2
    assert endpoint.retrain([payments["ts"].hour()]).outcome == "fail"

    assert [endpoint.rollback(), endpoint.rollback()] == [1, 1]
    assert not endpoint.retrain(better).promoted
    assert model.deploy().score(held_out)["prediction"] == before
    assert result.candidate.deploy(force=True).score(held_out).version == 2


def test_a_retrained_version_goes_through_the_rollout(payments: covey.Events) -> None:
    model = weak_model(payments)
    model.deploy(rollout=covey.Rollout([(0, None)]))
    endpoint = model.deploy(rules={"HIGH": covey.prediction > 0})
    assert endpoint.retrain([payments["amount"]]).promoted
    assert (endpoint.version, payments.client.rollout(endpoint.name)["candidate"]) == (1, 2)
    with pytest.raises(covey.StateError, match="being rolled out"):
        endpoint.retrain()
    payments.client.rollout(endpoint.name, "promote_fully")
    assert endpoint.score(PAYMENT).version == 2


def test_an_imported_model_is_compared_only_on_later_events(payments: covey.Events) -> None:
    features = [payments["merchant_id"], payments.by("card_id")["amount"].mean("1d").alias("Usual amount")]
    data = payments.training_set([*features, payments["amount"]], label="fraud")
    inputs = data.X[["Usual amount", "merchant_id"]]
    fitted = LGBMClassifier(n_estimators=5, verbose=-1, n_jobs=1).fit(inputs, data.y)
    payments.training_set([payments["amount"]], label="fraud")
    policy = covey.LabelPolicy(maturity="1d", default=False)
    endpoint = payments.client.log_model(fitted, data=data).deploy(labels=policy)
    scores = endpoint.score(history())["prediction"].to_pylist()
    assert scores == pytest.approx(np.asarray(fitted.predict_proba(inputs))[:, 1])
    assert endpoint.retrain(parameters=SMALL).outcome == "insufficient"

    later = history()[:100].assign(payment_id=range(500, 600), ts=history().ts + pd.Timedelta("10D"))
    scores = endpoint.score(later.drop(columns="fraud"), record=True)["prediction"].to_pylist()
    endpoint.label(later[later.fraud])
    result = endpoint.retrain([payments["amount"]], parameters=SMALL)
    assert result.promoted
    assert result.champion_metric == pytest.approx(roc_auc_score(later.fraud, scores))


def test_exported_yaml_recreates_the_endpoint(
    client: covey.Client, payments: covey.Events, tmp_path: Path
) -> None:
    endpoint = weak_model(payments).deploy(
        rules={"LARGE": payments["amount"] > payments.by("merchant_id")["amount"].quantile(0.9, "lifetime")},
        labels=covey.LabelPolicy(maturity="1d", default=False),
        replicas=covey.Scaling(max=2, queue_ms=5),
        rollout=covey.Rollout([(0, "1h"), (0.5, None)], latency="50ms"),
    )
    (tmp_path / "all.yaml").write_text(endpoint.to_yaml())
    assert [it.kind for it in payments.client.plan(tmp_path) if it.action != "unchanged"] == ["Training"]
    with new_project(client) as other:
        other.events("payments", history(), id="payment_id", time="ts")
        other.apply(tmp_path)
        copied = other.endpoint(endpoint.name).score(history())
        assert copied.to_pylist() == endpoint.score(history()).to_pylist()


def test_a_restored_project_opens_and_deploys_again(
    client: covey.Client, payments: covey.Events, shell: Shell
) -> None:
    expected = weak_model(payments).deploy().score(history()).to_pylist()
    assert client.node
    shell.environment["COVEY_ENDPOINT"] = client.node.endpoint
    project = max(client.list("project"), key=lambda it: (it["name"] != "default", it["created_at"]))["name"]
    shell.run(f"covey backup create backups && covey restore backups --only project/{project} --as restored")
    with covey.connect(client.node.endpoint, project="restored", timeout=60) as restored:
        events = restored.events("payments")
        endpoint = weak_model(events).deploy()
        assert endpoint.score(history()).to_pylist() == expected
        assert endpoint.retrain([events["amount"]]).promoted


def test_deleting_leaves_nothing_and_frees_the_names(payments: covey.Events) -> None:
    client = payments.client
    for _ in range(2):
        payments = client.events("payments", history(), id="payment_id", time="ts")
        endpoint = weak_model(payments).deploy(rules={"LARGE": payments["amount"] > 90})
        assert endpoint.retrain([payments["amount"]]).promoted
        assert endpoint.score(PAYMENT)["prediction"][0].as_py() > 0.5
        with pytest.raises(covey.StateError, match="deployment/payments_fraud"):
            payments.delete()
        for made in (endpoint, endpoint, payments, payments):
            made.delete()
        for kind in ("entity", "view", "service", "dataset", "model", "pipeline", "deployment", "monitor"):
            assert client.list(kind).to_pylist() == []


def test_a_forecast_serves_the_lags_of_its_training_set(client: covey.Client) -> None:
    days = pd.date_range("2026-01-01", periods=150, tz="UTC")
    frame = pd.DataFrame({"Shop": "a", "Day": days, "Units": 100 * days.day_of_week + days.day})
    shop = client.events("sales", frame, id=["Shop", "Day"], time="Day").by("Shop")
    lag = shop["Units"].lag("2d")
    data = shop.training_set([lag], label="Units", period="1D", horizons=3, since="2026-01-08")
    examples, units = data.to_pandas(), frame.set_index("Day").Units
    assert list(examples.Units) == list(units[examples.target_time])
    earlier = units[examples.target_time - pd.Timedelta("2D")].to_numpy()
    np.testing.assert_equal(examples[lag.name].to_numpy(), np.where(examples.horizon < 3, earlier, np.nan))

    endpoint = data.train(parameters={"n_estimators": 10}).deploy()
    served = endpoint.forecast({"Shop": "a"}, time="2026-02-01T09:00", features=True)
    assert served[lag.name].to_pylist() == [units["2026-01-30"], units["2026-01-31"], None]
    assert endpoint.retrain([shop["Units"].lag("1w"), covey.target_time.weekday()]).promoted


def test_a_lag_is_null_before_its_series_begins_and_zero_in_a_gap(client: covey.Client) -> None:
    days = pd.date_range("2026-01-01", periods=60, tz="UTC")
    units = pd.DataFrame({"old": 100.0 + days.day, "new": 7.0 + days.day_of_week}, index=days)
    units.loc[[*days[:30], days[40]], "new"] = np.nan
    frame = units.rename_axis("day").reset_index().melt("day", var_name="item", value_name="units").dropna()
    item = client.events("launch", frame, id=["item", "day"], time="day").by("item")
    features = [item["units"].lag("3d").alias("lag"), item["units"].sum("1d", offset="2d").alias("offset")]
    data = item.training_set(features, label="units", period="1d", horizons=2)

    expected = units.fillna(0).where(units.ffill().notna()).shift(3)
    examples = data.to_pandas()
    lags = [expected.loc[it.target_time, it.item] for it in examples.itertuples()]
    np.testing.assert_equal(examples.lag.to_numpy(), lags)
    assert examples.offset.notna().all()

    endpoint = data.train(parameters={"n_estimators": 5}).deploy()
    served = endpoint.forecast({"item": "new"}, time=days[32], features=True)
    assert served["lag"].to_pylist() == [None, units.new[days[30]]]


@pytest.mark.parametrize(
    ("name", "times", "arguments", "start"),
    [
        ("berlin", {"freq": "D", "tz": "Europe/Berlin"}, {"period": "1d"}, "Sunday 2026-03-15 00:00"),
        ("london", {"freq": "D", "tz": "Europe/London"}, {"period": "1d"}, "Tuesday 2026-04-07 00:00"),
        ("mondays", {"freq": "W-MON"}, {"period": "1w"}, "Thursday 2026-03-12 00:00"),
        ("anchored", {"freq": "W-MON"}, {"period": "1w", "since": "2026-03-16"}, None),
        ("hours", {"freq": "h", "periods": 72}, {"period": "1d"}, None),
    ],
)
def test_totals_that_are_not_at_the_start_of_a_period_are_reported(client, name, times, arguments, start):
    stamps = pd.date_range("2026-03-16", **{"periods": 24, **times})
    frame = pd.DataFrame({"shop": "a", "day": stamps, "units": 1.0})
    shop = client.events(name, frame, id=["shop", "day"], time="day").by("shop")
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        shop.training_set([covey.horizon], label="units", horizons=1, **arguments)
    found = re.findall("counts for the period from (.*?) UTC", " ".join(str(it.message) for it in caught))
    assert found == ([start] if start else [])

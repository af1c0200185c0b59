"""Errors, drift reports and exports of expressions have the user's names. Released fields keep theirs."""

from __future__ import annotations

import pickle
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from support import awkward_names
from support.awkward_names import GENERATED, LONG, Deployed

import covey
from covey.expressions.deploying import monitors


@pytest.fixture(scope="module")
def deployed(client: covey.Client) -> Deployed:
    return awkward_names.deploy(client)


def reason_of(call: Callable[[], object]) -> str:
    with pytest.raises(covey.InvalidError) as raised:
        call()
    assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)  # noqa: S301 (own data)
    assert not GENERATED.search(str(raised.value))
    return raised.value.reason


def test_a_rejected_definition_is_reported_as_its_feature(deployed: Deployed) -> None:
    payments = deployed.payments
    card = payments.by("Card ID")
    new = payments.by("home__shop")
    # Valid features and views come first, so that the position of the rejected one matters.
    valid = [payments.by("shop").count("2h"), card.count("2h")]
    for feature, start in [
        (card["shop"].last_n(300, "1d"), "feature `Card ID_shop_last_n_300_1d`: count is invalid: a last_n"),
        (card["net__fee"].quantile(1.5, "1d").alias("top__fee"), "feature `top__fee`: q is invalid: `1.5`"),
        (new["amount"].quantile(2.0, "1d") + 1, "feature `home__shop_amount_quantile_2.0_1d`: q is invalid"),
        (new.count("1h", step="7h"), "feature `home__shop_count_1h_step_7h`: step is invalid: 7h"),
        (
            card[payments["prediction"] * 2].quantile(1.5, "1d").alias("odd"),
            "feature `odd`: q is invalid",
        ),
        (payments["event_time"].hour("Mars/Base").alias("a__b"), "feature `a__b` is invalid: unknown time"),
    ]:
        features = [*valid, feature]
        reason = reason_of(lambda: payments.training_set(features, label="fraud", name="rejected"))  # noqa: B023 (called at once)
        assert reason.startswith(start)


def test_the_errors_of_every_step_have_the_users_names(deployed: Deployed) -> None:
    payments = deployed.payments
    card = payments.by("Card ID")
    many = [card.count(f"{hours}h") for hours in range(1, 202)]
    assert "view `payments by Card ID`" in reason_of(lambda: payments.training_set(many, name="many"))
    data = payments.training_set([card["shop"].last_n(3, "1d")], label="fraud", name="lists")
    assert "`Card ID_shop_last_n_3_1d` is list(int64)" in reason_of(data.train)
    rules = {"LOYAL": card["shop"].last_n(300, "1d").length() > 1}
    assert "`Card ID_shop_last_n_300_1d`" in reason_of(lambda: deployed.model.deploy("fraud", rules=rules))
    for column in ("net__fee", "home__shop", "Card ID", LONG):
        rows = deployed.scored[:1].drop(columns=column)
        assert f"`{column}` (" in reason_of(lambda: deployed.endpoint.score(rows))  # noqa: B023 (called at once)


def test_errors_in_a_project_have_the_users_names(client: covey.Client) -> None:
    assert client.node
    client.apply(covey.Project(name="risk"))
    with covey.connect(client.node.endpoint, project="risk") as member:
        deployed = awkward_names.deploy(member)
        rows = deployed.scored[:1].drop(columns="Card ID")
        assert "view `risk.payments by Card ID`" in reason_of(lambda: deployed.endpoint.score(rows))
        recent = deployed.payments.by("Card ID")["shop"].last_n(300, "1d")
        assert "`Card ID_shop_last_n_300_1d`" in reason_of(lambda: deployed.payments.training_set([recent]))


def test_the_client_reports_the_stored_names_that_it_takes(client: covey.Client, deployed: Deployed) -> None:
    with pytest.raises(covey.InvalidError, match="`~net%5F%5Ffee`"):
        client.predict("fraud", deployed.scored[["Card ID", "shop", "amount"]][:1])


def test_drift_reports_add_the_users_names(client: covey.Client, deployed: Deployed) -> None:
    endpoint = client.endpoint("fraud")
    report = endpoint.drift().arrow
    assert report.drop_columns("name") == client.drift("fraud").arrow
    stored = dict(zip(report["name"].to_pylist(), report["feature"].to_pylist(), strict=True))
    stored.pop(None, None)
    assert stored.keys() == {*deployed.data.features, "prediction (input)"}
    assert (stored["prediction"], stored["prediction (input)"]) == ("prediction", "~prediction")
    for name, feature in stored.items():
        assert endpoint.drift_distribution(name).arrow == client.drift_distribution("fraud", feature).arrow
    assert "`no__such`" in reason_of(lambda: endpoint.drift_distribution("no__such"))
    alert = endpoint.drift_alerts().to_pylist()[0]
    assert "net__fee" in alert["features"]
    assert [stored[it] for it in alert["features"]] == client.drift_alerts("fraud").to_pylist()[0]["features"]


def test_the_prediction_log_has_the_users_features(client: covey.Client, deployed: Deployed) -> None:
    log = deployed.endpoint.prediction_log(until="2026-03-02").to_pandas().sort_values("id")
    assert not GENERATED.search(" ".join(log.columns))
    assert {*deployed.data.features} < {*log.columns}
    for name, column in {"net__fee": "net__fee", LONG: LONG, "prediction (input)": "prediction"}.items():
        assert list(log[name]) == list(deployed.scored[column])
    assert "~net%5F%5Ffee" in client.prediction_log("fraud").columns


def test_explanations_include_joined_vectors(deployed: Deployed) -> None:
    result = deployed.endpoint.score(deployed.scored[:3].drop(columns="payment_id"), explain=True)
    contributions = result.explanations.to_pandas()
    assert list(contributions.columns[-2:]) == ["shops_place[0]", "shops_place[1]"]
    probabilities = 1 / (1 + np.exp(-contributions.sum(axis="columns")))
    assert list(probabilities) == pytest.approx(result["prediction"].to_pylist())


def test_an_export_explains_its_generated_names(
    client: covey.Client, deployed: Deployed, tmp_path: Path
) -> None:
    exported = deployed.endpoint.to_yaml()
    for line in exported.splitlines():
        code, _, comment = line.partition("  # ")
        assert bool(comment) == bool(GENERATED.search(code) or "shops__" in code), line
        assert not GENERATED.search(comment)
    assert '# ("Card ID_count_10m" > 3), ("net__fee" > 2)\n' in exported
    assert 'count_1d where "net__fee" > 0.5\n' in exported
    (tmp_path / "data.yaml").write_text(deployed.data.to_yaml())
    assert {it.action for it in client.plan(tmp_path / "data.yaml")} == {"unchanged"}


def test_computed_columns_and_keys_have_the_names_of_their_expressions(client: covey.Client) -> None:
    rows = [{"id": it, "ts": f"2026-01-0{it + 1}", "mail": "A", "qty": it, "y": it % 2} for it in range(4)]
    sales = client.events("sales", rows, id="id", time="ts")
    people = client.table("people", [{"mail": "a", "age": 41}], key="mail")
    mail = sales["mail"].lower()
    features = [sales.by(mail)[sales["qty"] * 2].sum("1d"), sales.join(people, on=mail)["age"]]

    exported = sales.training_set(features, label="y").to_yaml()

    comments = [it.partition("  # ")[2] for it in exported.splitlines()]
    assert {"sales by mail_lower", "mail_lower", "qty_times_2"} <= set(comments)
    assert "qty_times_2_sum_1d" in " ".join(comments)
    assert not GENERATED.search(" ".join(comments))


def test_a_line_break_in_a_name_stays_in_its_comment(client: covey.Client, tmp_path: Path) -> None:
    table = client.table("notes", {"id": [1], "first\nkind: Role": [2], "a\u2028__b": [3]}, key="id")
    (tmp_path / "notes.yaml").write_text(table.to_yaml())
    assert [it.action for it in client.plan(tmp_path / "notes.yaml")] == ["unchanged"] * 3


def test_names_that_only_look_generated_are_kept(client: covey.Client, deployed: Deployed) -> None:
    name = "payments_by_amount_0123456789"
    client.apply(
        covey.Entity(name=name, join_keys={"shop": "int64"}),
        covey.FeatureView(
            name=name,
            entity=name,
            stream="payments",
            event_key=["payment_id"],
            columns=[covey.Column("payment_id", "int64", nullable=False)],
            aggregates=[covey.Aggregate("*", "count", "1d", where="payment_id > 1", name="~n_0123456789")],
        ),
    )
    own = [it for it in deployed.payments.to_yaml().splitlines() if "0123456789" in it]
    assert len(own) == 4
    assert not any("#" in it for it in own)


def test_a_monitor_watches_a_feature_by_the_users_name(client: covey.Client, deployed: Deployed) -> None:
    endpoint = deployed.model.deploy("watching", monitor={"watch": ["net__fee"]})
    assert [list(it.watch) for it in monitors(client, "watching")] == [["~net%5F%5Ffee"]]
    endpoint.delete()

"""PII follows lineage into request features, labels, logs, training sets and batch predictions."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LinearRegression
from sklearn.pipeline import make_pipeline
from support.callers import Caller
from support.card_payments import read
from support.launcher import cli, enable_auth, run, wait_until

import covey
from covey import Column, FeatureService, Selection

pytestmark = pytest.mark.filterwarnings("ignore:.*null in every example")

ROWS = range(240)
OUTCOMES = pd.DataFrame(
    {
        "payment_id": ROWS,
        "card_id": [f"c{row % 4}" for row in ROWS],
        "payee": [f"payee{row % 5}" for row in ROWS],
        "phone": [f"phone{row % 3}" for row in ROWS],
        "channel": [f"channel{row % 2}" for row in ROWS],
        "grade": [f"secret{row % 3}" for row in ROWS],
        "ill": [row % 5 < 2 for row in ROWS],
        "fraud": [row % 11 < row % 4 + row % 5 for row in ROWS],
        "event_time": pd.date_range("2026-01-02", periods=len(ROWS), freq="s", tz="UTC"),
    }
)
REQUESTS = OUTCOMES[["card_id", "payee", "phone", "channel"]].head(4)
IDS = list("abcd")
AMOUNT = [Selection("cards", ["amount"])]
# `payee` is PII in the spine, and `phone` by this declaration.
PAID = FeatureService(
    name="paid",
    views=AMOUNT,
    request={"payee": "string", "phone": "string", "channel": "string"},
    transformations={"is_first": "payee = 'payee0'"},
    pii=["phone"],
)


@dataclass(frozen=True)
class Callers:
    """Clients of one node. Only the admin may read PII."""

    admin: covey.Client
    scientist: covey.Client
    engineer: covey.Client
    admin_token: str
    # The client that started the node, which knows its endpoint.
    node: covey.Client


def declare(client: covey.Client) -> None:
    strings = [Column(name, "string") for name in ("card_id", "phone", "channel")]
    marked = [Column("payee", "string", pii=True), Column("grade", "string", pii=True)]
    labels = [Column("ill", "bool", pii=True), Column("fraud", "bool")]
    private = [Column("email", "string", pii=True), Column("salary", "float64", pii=True)]
    client.apply(
        covey.Entity(name="card", join_keys={"card_id": "string"}),
        covey.Entity(name="payment", join_keys={"payment_id": "int64"}),
        covey.FeatureView(name="cards", entity="card", columns=[*private, Column("amount", "float64")]),
        covey.FeatureView(name="outcomes", entity="payment", columns=[*strings, *marked, *labels]),
        FeatureService(name="full", views=[Selection("cards")], transformations={"x": "cards__salary * 2"}),
        FeatureService(name="plain", views=AMOUNT, transformations={"x": "cards__amount * 2"}),
        PAID,
    )
    cards = [
        {"card_id": f"c{card}", "email": f"mail{card}", "salary": 50_000.0 + card, "amount": card + 0.5}
        for card in range(4)
    ]
    client.push("cards", cards, event_time="2026-01-01")
    client.push("outcomes", OUTCOMES)
    spine = covey.Spine(view="outcomes", since="2026-01-01", until="2026-02-01")
    for name, service, label in [
        ("full", "full", "fraud"),
        ("plain", "plain", "fraud"),
        ("paid", "paid", "ill"),
        ("graded", "plain", "grade"),
    ]:
        client.apply(covey.Dataset(name=name, service=service, spine=spine, label=label))
    for name in ("plain", "paid"):
        client.train(name, algorithm="logistic_regression", model=name)
        client.apply(covey.Deployment(name=name, model=name, version=1, log_predictions=True))


@pytest.fixture(scope="module")
def callers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callers]:
    directory = tmp_path_factory.mktemp("lineage")
    with covey.start(directory / "node", timeout=60) as anonymous:
        assert anonymous.node
        declare(anonymous)
        endpoint = anonymous.node.endpoint
        tokens = enable_auth(endpoint, sam="scientist", eve="engineer")
        admin, scientist, engineer = (covey.connect(endpoint, token=tokens[it]) for it in tokens)
        with admin, scientist, engineer:
            yield Callers(admin, scientist, engineer, tokens["root"], anonymous)


def filled(table: Any, *columns: str) -> list[str]:
    """Those of the columns that have a value."""
    frame = table.to_pandas()
    assert len(frame) > 0
    return [name for name in columns if frame[name].notna().any()]


def test_a_transformation_is_masked_only_in_the_service_that_derives_it_from_pii(callers: Callers) -> None:
    row = {"card_id": "c1"}
    assert filled(callers.scientist.features("full", row), "x", "cards__amount") == ["cards__amount"]
    assert filled(callers.scientist.features("plain", row), "x") == ["x"]
    assert filled(callers.scientist.predict("plain", row, ids=["a"], features=True), "x") == ["x"]
    assert filled(callers.scientist.dataset("plain"), "x") == ["x"]
    callers.admin.prediction_log("plain", flush=True)
    assert filled(callers.scientist.prediction_log("plain"), "x") == ["x"]


def test_request_features_and_labels_are_masked_in_the_log_and_its_training_sets(callers: Callers) -> None:
    admin, scientist = callers.admin, callers.scientist
    columns = ("payee", "phone", "is_first", "channel")
    # The caller has sent these values.
    assert filled(scientist.predict("paid", REQUESTS, ids=IDS, features=True), *columns) == [*columns]
    admin.prediction_log("paid", flush=True)
    admin.label("paid", IDS, [True, False, True, False])
    assert filled(admin.prediction_log("paid"), *columns, "label") == [*columns, "label"]
    assert filled(scientist.prediction_log("paid"), *columns, "label", "card_id") == ["channel", "card_id"]

    log = covey.Dataset(name="log", service="paid", spine=covey.Spine(deployment="paid"))
    admin.apply(log, replace(log, name="labeled", label="outcome"))
    with pytest.raises(covey.PermissionDeniedError, match=r"payee.*phone"):
        scientist.dataset("log")
    own = scientist.dataset("log", scientist.rebuild_dataset("log"))
    assert filled(own, *columns, "card_id") == ["channel", "card_id"]
    with pytest.raises(covey.PermissionDeniedError, match="the label `outcome`"):
        scientist.rebuild_dataset("labeled")


def test_a_value_that_is_computed_from_another_services_logged_pii_is_pii(callers: Callers) -> None:
    admin, scientist = callers.admin, callers.scientist
    admin.apply(covey.Deployment(name="copied", model="paid", version=1, log_predictions=True))
    admin.predict("copied", REQUESTS, ids=IDS)
    admin.label("copied", IDS, [True, False, True, False])
    copies = {"copy": "phone", "harmless": "channel"}
    service = FeatureService(
        name="unmarked", request={"phone": "string", "channel": "string"}, transformations=copies
    )
    spine = covey.Spine(deployment="copied", recompute=True)
    admin.apply(service, covey.Dataset(name="copied", service="unmarked", spine=spine))
    assert filled(admin.dataset("copied"), *copies) == [*copies]
    with pytest.raises(covey.PermissionDeniedError, match="copy"):
        scientist.dataset("copied")
    assert filled(scientist.dataset("copied", scientist.rebuild_dataset("copied")), *copies) == ["harmless"]


def test_a_log_stays_masked_after_its_model_is_replaced_and_deleted(callers: Callers) -> None:
    admin = callers.admin
    admin.train("paid", algorithm="logistic_regression", model="gone")
    deployment = covey.Deployment(name="moved", model="gone", version=1, log_predictions=True)
    admin.apply(deployment)
    admin.predict("moved", REQUESTS, ids=IDS)
    assert filled(admin.prediction_log("moved", flush=True), "payee") == ["payee"]
    admin.apply(replace(deployment, model="plain"))

    def is_deleted() -> bool:
        # The replica keeps the old version, and so blocks its deletion, until the new one has loaded.
        with suppress(covey.StateError):
            admin.delete("model", "gone")
            return True
        return False

    wait_until(is_deleted)
    assert filled(callers.scientist.prediction_log("moved"), "payee", "phone", "channel") == ["channel"]


def test_only_the_submitter_reads_uploaded_pii_in_a_batch_prediction(callers: Callers) -> None:
    job = callers.engineer.submit_predictions("paid", REQUESTS)
    callers.engineer.wait_for_job(job)
    assert read(callers.engineer, job=job)["payee"].null_count == 0
    with pytest.raises(covey.Error, match="personal data from `payee`, `phone`"):
        read(callers.scientist, job=job)


def test_loading_a_model_with_pii_inputs_is_denied(callers: Callers) -> None:
    with pytest.raises(covey.PermissionDeniedError, match="`paid@1` hold personal data"):
        callers.scientist.load_model("paid", 1)


def test_removing_a_request_mark_needs_its_permission(callers: Callers) -> None:
    with pytest.raises(covey.PermissionDeniedError, match="column/paid__phone"):
        callers.engineer.apply(replace(PAID, pii=[]))
    with pytest.raises(covey.InvalidError, match="`fax`, which is not a request feature"):
        callers.admin.apply(replace(PAID, pii=["fax"]))


def test_a_model_is_served_nulls_for_the_inputs_that_were_masked_in_training(callers: Callers) -> None:
    admin, scientist = callers.admin, callers.scientist
    version = scientist.rebuild_dataset("full")
    with pytest.warns(UserWarning, match="receives null instead of the stored values"):
        scientist.train(f"full@{version}", algorithm="naive_bayes", model="blind")
    masked = ["cards__email", "cards__salary", "x"]
    assert admin.get("model", "blind")["lineage"]["training"]["masked"] == masked
    admin.apply(covey.Deployment(name="blind", model="blind", version=1))
    real = {"cards__email": "mail3", "cards__salary": 50_003.0, "cards__amount": 3.5, "x": 100_006.0}
    results = [
        admin.predict("blind", real | dict.fromkeys(masked), raw=True),
        admin.predict("blind", real, raw=True),
        admin.predict("blind", {"card_id": "c3"}),
        admin.predict_all("blind", {"card_id": ["c3"]}, progress=False),
    ]
    assert len({each.to_pandas()["prediction"][0] for each in results}) == 1


def test_an_import_is_served_nulls_only_for_the_inputs_that_it_declares_masked(callers: Callers) -> None:
    admin, scientist = callers.admin, callers.scientist
    assert "cards__salary" in scientist.dataset("full", scientist.rebuild_dataset("full")).masked
    # The model returns the sum of its inputs, so a prediction shows what it has received.
    rows = pd.DataFrame({"cards__salary": [0.0, 1.0, 0.0, 2.0], "cards__amount": [0.0, 0.0, 1.0, 3.0]})
    model = make_pipeline(SimpleImputer(strategy="constant", fill_value=0.0), LinearRegression())
    model.fit(rows, rows.sum(axis=1))

    def log(*masked: str) -> int:
        logged = scientist.log_model(model, name="local", service="full", example=rows, masked_inputs=masked)
        return logged.version

    with pytest.raises(covey.InvalidError, match="`salary` is not a feature that the model reads"):
        log("salary")
    with pytest.warns(UserWarning, match="receives the real values.*cards__salary"):
        undeclared = log()
    for name, version, expected in [
        ("seeing", undeclared, 50_006.5),
        ("unseeing", log("cards__salary"), 3.5),
    ]:
        admin.apply(covey.Deployment(name=name, model="local", version=version))
        for result in (
            admin.predict(name, {"card_id": "c3"}),
            admin.predict(name, {"cards__salary": 50_003.0, "cards__amount": 3.5}, raw=True),
            admin.predict_all(name, {"card_id": ["c3"]}, progress=False),
        ):
            assert result.to_pandas()["prediction"][0] == pytest.approx(expected, rel=1e-4)


def test_the_run_of_a_job_has_no_metrics_of_pii_classes(callers: Callers) -> None:
    admin = callers.admin
    admin.train("graded", algorithm="gradient_boosting", model="graded", parameters={"n_estimators": 3})
    assert any("recall:secret0" in name for name in admin.get("model", "graded")["metrics"])

    def runs() -> str:
        where = "params.model = 'graded'"
        return json.dumps(cli(callers.node, "run", "list", "--where", where, "--token", callers.admin_token))

    wait_until(lambda: "accuracy" in runs())
    assert "secret" not in runs()


def test_a_pipeline_does_not_copy_pii_to_an_unmarked_column(callers: Callers) -> None:
    admin = callers.admin
    email, prediction = Column("email", "string"), Column("prediction", "float64")
    scores = covey.FeatureView(name="scores", entity="card", columns=[email, prediction])
    predict = covey.Predict("plain", entities="cards", into="scores")
    admin.apply(scores, covey.Pipeline(name="nightly", predict=predict))
    admin.start_pipeline("nightly")
    with pytest.raises(covey.StateError, match="would receive personal data from `cards__email`"):
        admin.wait_for_pipeline("nightly")
    admin.apply(replace(scores, columns=[replace(email, pii=True), prediction]))
    admin.apply(covey.Pipeline(name="marked", predict=predict))
    admin.start_pipeline("marked")
    assert admin.wait_for_pipeline("marked")["stage"] == "written"


def test_an_unchanged_pipeline_keeps_its_user_until_that_token_ends(callers: Callers) -> None:
    admin, node, token = callers.admin, callers.node, callers.admin_token
    assert node.node
    admin.apply(covey.FeatureView(name="kept", entity="card", columns=[Column("prediction", "float64")]))
    pipeline = {"name": "kept", "predict": {"deployment": "plain", "entities": "cards", "into": "kept"}}
    root = Caller(node.node.endpoint, token)
    first, second = (root.create_token(name, "admin") for name in ("first", "second"))
    for caller in (first, second):
        caller.call("Monitoring/ApplyPipeline", pipeline=pipeline)
    (change,) = second.call("Definitions/PlanDefinitions", pipelines=[pipeline])["changes"]
    assert change.get("action") != "update"
    root.call("Access/RevokeToken", name="first")
    admin.start_pipeline("kept")
    with pytest.raises(covey.StateError, match="token `first`"):
        admin.wait_for_pipeline("kept")
    second.call("Monitoring/ApplyPipeline", pipeline=pipeline)
    admin.start_pipeline("kept")
    assert admin.wait_for_pipeline("kept")["stage"] == "written"


def test_a_batch_prediction_does_not_copy_pii_to_an_unmarked_column(callers: Callers, tmp_path: Path) -> None:
    admin, rich, prediction = callers.admin, Column("rich", "float64"), Column("prediction", "float64")
    admin.train("full", algorithm="naive_bayes", model="rich")
    outputs = [covey.Output("rich", "cards__salary + 1")]
    wealth = covey.FeatureView(name="wealth", entity="card", columns=[prediction, rich])
    admin.apply(
        covey.Deployment(name="rich", model="rich", version=1, outputs=outputs),
        wealth,
        replace(wealth, name="marked_wealth", columns=[prediction, replace(rich, pii=True)]),
        replace(wealth, name="health", columns=[prediction, Column("ill", "bool")]),
    )
    (tmp_path / "cards.csv").write_text("card_id\nc1\n")

    def error(words: str) -> str:
        options = [*words.split(), "--token", callers.admin_token]
        done = run("predict", *options, on=callers.node, code=None, directory=tmp_path)
        return done.stderr if done.returncode else ""

    predict = "rich --file cards.csv --id wealth --to-view"
    assert "personal data from `cards__salary`" in error(f"{predict} wealth")
    assert error(f"{predict} marked_wealth") == ""
    # The job exists now.
    assert "personal data from `cards__salary`" in error(f"{predict} wealth")
    assert "personal data from `outcomes__ill`" in error("paid --dataset paid --to-view health")


def test_a_plan_warns_about_values_that_are_also_stored_without_a_mark(callers: Callers) -> None:
    admin, note = callers.admin, Column("note", "string")
    by_card = covey.FeatureView(name="by_card", entity="card", stream="events", columns=[note])
    admin.apply(by_card, replace(by_card, name="by_payment", entity="payment"))
    with pytest.warns(UserWarning, match="also writes it to view `by_payment`"):
        admin.plan(replace(by_card, columns=[replace(note, pii=True)]))
    with pytest.warns(UserWarning, match="add `pii: true` to request feature `email`"):
        admin.plan(FeatureService(name="mailed", views=AMOUNT, request={"email": "string"}))

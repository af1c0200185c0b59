"""Vectors as request features, model inputs and monitored features, and the warning about free text."""

from __future__ import annotations

import json
import warnings
from typing import Any

import numpy as np
import pandas as pd
import pytest
from numpy.testing import assert_allclose
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import roc_auc_score
from sklearn.preprocessing import StandardScaler
from support.launcher import cli, run
from support.scenarios.decisions import post

import covey

DIMENSION, COUNT = 6, 600
RANDOM = np.random.default_rng(51)
MATRIX = RANDOM.normal(size=(COUNT, DIMENSION)).astype(np.float32)
ROWS = pd.DataFrame(
    {
        "taste": list(MATRIX),
        "seen": [["a", "b"][: row % 3] for row in range(COUNT)],
        "liked": MATRIX[:, 1] - MATRIX[:, 4] + RANDOM.normal(size=COUNT) > 0,
        "event_time": pd.date_range("2025-01-01", periods=COUNT, freq="min", tz="UTC"),
    }
)
REQUESTS = ROWS[["taste", "seen"]]
COMPONENTS = [f"taste[{index}]" for index in range(DIMENSION)]


def scores(result: Any) -> Any:
    return result.to_pandas()["prediction"].to_numpy()


@pytest.fixture(scope="module", autouse=True)
def _deployed(client: covey.Client) -> None:
    request = {"taste": f"vector({DIMENSION})", "seen": "list(string)"}
    client.apply(covey.FeatureService(name="tastes", request=request))
    client.build_dataset("tastes", ROWS, service="tastes", label="liked")
    client.train("tastes", algorithm="logistic_regression", model="tastes", alias="live", exclude=["seen"])
    client.apply(covey.Deployment(name="tastes", model="tastes", alias="live", log_predictions=True))


def test_a_trained_model_reads_the_same_components_everywhere(client: covey.Client) -> None:
    scaled = StandardScaler().fit_transform(MATRIX.astype(float))
    expected = LogisticRegression(tol=1e-9).fit(scaled, ROWS["liked"]).predict_proba(scaled)[:, 1]
    served = scores(client.predict("tastes", REQUESTS))
    assert_allclose(served, expected, atol=0.02)
    split = pd.DataFrame(MATRIX, columns=COMPONENTS)
    assert_allclose(scores(client.predict("tastes", split, raw=True)), served, rtol=0)
    assert_allclose(scores(client.predict("tastes", ROWS[["taste"]], raw=True)), served, rtol=0)
    assert_allclose(scores(client.predict_all("tastes", REQUESTS)), served, rtol=0)
    assert_allclose(scores(client.predict_all("tastes", dataset="tastes")), served, rtol=0)
    assert_allclose(scores(client.load_model("tastes").predict(REQUESTS)), served, rtol=1e-12)
    with pytest.warns(UserWarning, match="train"):
        metrics = client.evaluate("tastes", "tastes", alias="live").metrics
    assert metrics["auc"] == pytest.approx(roc_auc_score(ROWS["liked"], served))
    importance = client.report("tastes", alias="live").importance.to_pandas()
    assert set(importance["feature"][:2]) == {"taste[1]", "taste[4]"}


def test_the_cli_reads_vectors_from_a_file(client: covey.Client, tmp_path: Any) -> None:
    REQUESTS.head(3).to_json(tmp_path / "rows.jsonl", orient="records", lines=True, double_precision=15)
    predicted = cli(client, "predict", "tastes", "--file", str(tmp_path / "rows.jsonl"))
    expected = scores(client.predict("tastes", REQUESTS.head(3)))
    assert_allclose([row["prediction"] for row in predicted], expected, rtol=1e-6)


def test_open_inference_requests_have_vectors_as_columns_or_text(client: covey.Client) -> None:
    rows, expected = MATRIX[:2].tolist(), scores(client.predict("tastes", REQUESTS.head(2)))
    for tensor in [
        {"shape": [2, DIMENSION], "datatype": "FP32", "data": [*rows[0], *rows[1]]},
        {"shape": [2, 1], "datatype": "BYTES", "data": [json.dumps(row) for row in rows]},
    ]:
        reply = post(client, "v2/models/tastes/infer", {"inputs": [{"name": "taste", **tensor}]})
        assert_allclose(reply["outputs"][0]["data"], expected, rtol=1e-9)


def test_the_json_gateway_reads_vectors(client: covey.Client) -> None:
    values = [{"vector": {"values": row}} for row in MATRIX[:2].tolist()]
    request = {"deployment": "tastes", "rows": {"columns": [{"name": "taste", "values": values}]}}
    reply = post(client, "covey.v1.Serving/Predict", request)
    assert_allclose(reply["predictions"], scores(client.predict("tastes", REQUESTS.head(2))), rtol=1e-9)


def test_the_prediction_log_has_the_vectors_and_lists_of_requests(client: covey.Client) -> None:
    client.predict("tastes", REQUESTS.head(3), ids=range(3), as_of="2025-02-01")
    cli(client, "drift", "flush", "tastes")
    client.apply(
        covey.Dataset(name="served_tastes", service="tastes", spine=covey.Spine(deployment="tastes"))
    )
    logged = client.dataset("served_tastes").to_pandas()
    rows = sorted(zip(logged["seen"].map(list), logged["taste"].map(list), strict=True))
    assert rows == [(REQUESTS["seen"][row], list(MATRIX[row])) for row in range(3)]


def test_a_wrong_length_is_rejected_with_both_lengths(client: covey.Client) -> None:
    short = ROWS.head(2).assign(taste=pd.Series([[1.0, 2.0]] * 2))
    with pytest.raises(covey.InvalidError, match=r"`taste` of row 0: .* 2 numbers.* vector\(6\)"):
        client.predict("tastes", short[["taste", "seen"]])
    with pytest.raises(covey.InvalidError, match="`taste`"):
        client.build_dataset("short_tastes", short, service="tastes", label="liked")
    model = LogisticRegression().fit(MATRIX[:, :4], ROWS["liked"])
    with pytest.raises(covey.InvalidError, match=r"reads `taste` as vector\(4\)"):
        client.log_model(model, name="short", service="tastes", inputs=["taste[0:4]"], runtime="native")
    client.log_model(model, name="short", inputs=["taste[0:4]"], runtime="native")
    with pytest.raises(covey.InvalidError, match=r"reads `taste` as vector\(4\)"):
        client.apply(covey.Deployment(name="short", model="short", version=1, service="tastes"))


def test_stored_and_null_vectors_are_the_same_in_training_and_serving(client: covey.Client) -> None:
    columns = [covey.Column("shape", f"vector({DIMENSION})")]
    client.apply(
        covey.Entity(name="shoe", join_keys={"shoe_id": "int64"}),
        covey.FeatureView(name="shoes", entity="shoe", columns=columns),
        covey.FeatureService(name="shoes", views=[covey.Selection("shoes")]),
    )
    client.push("shoes", {"shoe_id": range(500), "shape": MATRIX[:500]}, event_time="2024-12-01")
    liked = ROWS["liked"] | (np.arange(COUNT) >= 500)
    examples = pd.DataFrame({"shoe_id": range(COUNT), "liked": liked, "event_time": ROWS["event_time"]})
    client.build_dataset("shoes", examples, service="shoes", label="liked")
    parameters = {"n_estimators": 10}
    client.train("shoes", algorithm="gradient_boosting", model="shoes", alias="live", parameters=parameters)
    client.apply(covey.Deployment(name="shoes", model="shoes", alias="live"))
    served = scores(client.predict("shoes", examples[["shoe_id"]]))
    assert served[500:].min() > served[:500].mean()
    with pytest.warns(UserWarning, match="train"):
        metrics = client.evaluate("shoes", "shoes", alias="live").metrics
    assert metrics["auc"] == pytest.approx(roc_auc_score(liked, served))


@pytest.mark.parametrize("runtime", ["native", "python"])
def test_an_imported_model_reads_a_vector(client: covey.Client, runtime: Any) -> None:
    name, model = f"tastes_{runtime}", LogisticRegression().fit(MATRIX.astype(float), ROWS["liked"])
    inputs = [f"taste[0:{DIMENSION}]"]
    client.log_model(
        model, name=name, alias="live", service="tastes", inputs=inputs, example=ROWS, runtime=runtime
    )
    client.apply(covey.Deployment(name=name, model=name, alias="live"))
    assert_allclose(
        scores(client.predict(name, ROWS[["taste"]])), model.predict_proba(MATRIX)[:, 1], atol=1e-5
    )


def test_drift_has_one_verdict_for_the_vector(client: covey.Client) -> None:
    client.apply(
        covey.Deployment(name="watched_tastes", model="tastes", alias="live"),
        covey.Monitor(name="watched_tastes", deployment="watched_tastes", window="1d", watch=["taste"]),
    )
    for day, shift in enumerate([0, 1], 1):
        matrix = RANDOM.normal(size=(COUNT, DIMENSION))
        matrix[:, 2] += shift
        client.predict("watched_tastes", {"taste": matrix}, as_of=f"2025-03-0{day}")
    drift = client.drift("watched_tastes", flush=True).to_pandas().sort_values("window")
    assert set(drift["feature"]) == {"taste", "prediction"}
    assert list(drift[drift["feature"] == "taste"]["drifted"]) == [False, True]
    assert client.drift_distribution("watched_tastes", "taste").to_pandas()["rows"].sum() == COUNT


def test_free_text_causes_a_warning_and_identifiers_do_not(client: covey.Client) -> None:
    client.apply(covey.FeatureService(name="reviews", request={"review": "string", "merchant": "string"}))
    rows = ROWS.assign(
        review=[f"my order number {row} was late" for row in range(COUNT)],
        merchant=[f"m-{row:08x}" for row in range(COUNT)],
    )
    client.build_dataset("reviews", rows, service="reviews", label="liked")
    options: dict[str, Any] = {"algorithm": "gradient_boosting", "parameters": {"n_estimators": 2}}
    with pytest.warns(UserWarning, match="`review` holds free text.*embedding") as caught:
        trained = client.train("reviews", model="reviews", **options)
    assert client.report("reviews", trained.version).warnings == [str(each.message) for each in caught]
    for action in ("show", "watch"):
        assert "`review` holds free text" in run("job", action, trained.job, on=client).stderr
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        trained = client.train("reviews", model="reviews", exclude=["review"], **options)
    assert client.report("reviews", trained.version).warnings == []

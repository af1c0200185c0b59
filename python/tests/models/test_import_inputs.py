"""The files, settings and event times that come with an imported model are used, or reported as unused."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
import warnings
from decimal import Decimal

import numpy as np
import pandas as pd
import pytest
from lightgbm import LGBMRegressor
from numpy.testing import assert_allclose
from support.zoo.routes import tracking
from support.zoo.runner import predict
from xgboost import XGBClassifier, XGBRegressor

import covey

ROWS = pd.DataFrame({"size": np.arange(2400.0) % 100, "kind": pd.Categorical(["a", "b", "c"] * 800)})
TIMES = pd.date_range("2026-01-01", periods=len(ROWS), freq="6min", tz="UTC")
SIZES = ROWS[["size"]].head(100)


def import_file(client, directory, name, reference):
    model = LGBMRegressor(n_estimators=2, verbose=-1, n_jobs=1).fit(ROWS, ROWS["size"])
    model.booster_.save_model(directory / "model.txt")
    reference.to_parquet(directory / "rows.parquet")
    client.apply(covey.Model(name, directory / "model.txt", reference=directory / "rows.parquet"))


def profile(client, name):
    query = f"name={name}&version=1&path=profile.json"
    with urllib.request.urlopen(
        f"http://{client.node.endpoint}/model-versions/get-artifact?{query}"
    ) as reply:
        return json.load(reply)


def test_a_reference_has_the_same_profile_in_any_types(client, tmp_path):
    plain = ROWS.astype({"kind": object}).assign(event_time=TIMES.as_unit("us"))
    import_file(client, tmp_path, "plain", plain)
    expected = profile(client, "plain")
    variants = {
        "narrow": ROWS.astype({"size": "uint8"}).assign(event_time=TIMES.as_unit("ns").tz_localize(None)),
        "decimal": plain.assign(size=plain["size"].map(Decimal), event_time=TIMES.as_unit("s").asi8),
        "strings": plain.astype("string"),
        "unrelated": plain.assign(wait=pd.Timedelta("1s"), nested=[{"a": 1}] * len(plain)),
    }
    for name, rows in variants.items():
        import_file(client, tmp_path, name, rows)
        assert profile(client, name) == expected, name


def test_an_unreadable_reference_value_is_located(client, tmp_path):
    with pytest.raises(covey.InvalidError, match="column `size` of row 1 cannot be read as float64"):
        import_file(client, tmp_path, "unreadable", ROWS.head(2).assign(size=["1", "many"]))


def test_predict_warns_about_an_event_time_that_it_ignores(client):
    client.log_model(XGBRegressor(n_estimators=2).fit(SIZES, SIZES["size"]), name="raw", example=SIZES)
    client.apply(covey.Deployment("raw", "raw", version=1))
    rows = SIZES.assign(event_time=TIMES[:100])
    for given in (rows, {"size": 1.0, "event_time": "2026-01-01T00:00:00Z"}):
        with pytest.warns(UserWarning, match='pass time="event_time"'):
            client.predict("raw", given)
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        client.predict("raw", rows, time="event_time")
        client.predict("raw", rows, time="now")
        client.predict("raw", SIZES)


def register_unconvertible(client, directory, name, model, **options):
    """Registers a model whose example is corrupt, and returns the version's status message."""
    with tracking(client) as mlflow, mlflow.start_run():
        mlflow.xgboost.save_model(
            model, directory / name, input_example=SIZES, pip_requirements=[], **options
        )
        (directory / name / "input_example.json").write_text("{")
        mlflow.log_artifacts(directory / name, name)
        message = mlflow.register_model(mlflow.get_artifact_uri(name), name).status_message
    assert "Conversion in the Python runtime failed" in message
    return message


def invoke(client, name):
    body = json.dumps({"dataframe_records": SIZES.to_dict("records")}).encode()
    url = f"http://{client.node.endpoint}/deployments/{name}/invocations"
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request) as reply:  # noqa: S310 (loopback)
        return json.load(reply)["predictions"]


def test_an_unconverted_classifier_does_not_return_probabilities_for_labels(client, tmp_path):
    model = XGBClassifier(n_estimators=2).fit(SIZES, SIZES["size"] > 50)
    register_unconvertible(client, tmp_path, "labels", model)
    client.apply(covey.Deployment("labels", "labels", version=1))
    assert_allclose(
        predict(client, "labels", SIZES)["prediction"], model.predict_proba(SIZES)[:, 1], rtol=1e-5
    )
    with pytest.raises(urllib.error.HTTPError) as rejected:
        invoke(client, "labels")
    assert "conversion failed or timed out" in json.load(rejected.value)["message"]
    message = register_unconvertible(client, tmp_path, "method", model, metadata={"covey.method": "predict"})
    assert "would ignore the metadata `covey.method`" in message


def test_an_unconverted_regressor_responds_as_in_mlflow(client, tmp_path):
    model = XGBRegressor(n_estimators=2).fit(SIZES, SIZES["size"])
    register_unconvertible(client, tmp_path, "numbers", model)
    client.apply(covey.Deployment("numbers", "numbers", version=1))
    predict(client, "numbers", SIZES)
    assert_allclose(invoke(client, "numbers"), model.predict(SIZES), rtol=1e-5)

"""An unmodified MLflow client registers models that Covey serves, and loads Covey's models."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
import xgboost
from sklearn.tree import DecisionTreeClassifier

import covey
from covey.importing import mlflow_models

ROWS = pd.DataFrame({"amount": np.arange(100.0), "size": np.arange(100.0) * 2})
LABELS = (ROWS.amount % 50 > 30).astype(int)
SERVICE = covey.FeatureService(
    name="logged", request={"amount": "float64"}, transformations={"size": "amount * 2"}
)


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A node without the Python runtime."""
    with covey.start(tmp_path_factory.mktemp("plain") / "node", timeout=60) as client:
        yield client


@pytest.fixture
def mlflow(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """The MLflow module, with an active run on the test's node."""
    client = request.getfixturevalue("plain" if "plain" in request.fixturenames else "client")
    client.apply(SERVICE)
    monkeypatch.setenv("MLFLOW_DISABLE_TELEMETRY", "true")
    monkeypatch.setenv("MLFLOW_TRACKING_URI", f"http://{client.node.endpoint}")
    module = importlib.import_module("mlflow")
    # Inferring requirements loads the model in another process, which takes seconds.
    monkeypatch.setattr("mlflow.models.infer_pip_requirements", lambda *_, **__: [])
    with module.start_run():
        yield module


def serve(client: covey.Client, name: str, rows: pd.DataFrame) -> Any:
    client.apply(covey.Deployment(name=name, model=name, version=1))
    return client.predict(name, rows)["prediction"].to_numpy()


def boosted() -> Any:
    """A classifier with unnamed inputs and trees after its best iteration."""
    model = xgboost.XGBClassifier(n_estimators=9, early_stopping_rounds=3, n_jobs=1)
    return model.fit(ROWS.to_numpy(), LABELS, eval_set=[(ROWS.to_numpy(), 1 - LABELS)], verbose=False)


def wrapped(mlflow: Any, directory: Path) -> dict[str, Any]:
    """The arguments for a custom model that has an XGBoost file, but returns other values."""

    def predict(self: object, context: Any, model_input: Any) -> Any:  # noqa: ARG001 (MLflow API)
        return model_input["amount"] + Path(context.artifacts["file"]).exists()

    predict.__annotations__ = {}
    boosted().save_model(directory / "model.ubj")
    model = type("Wrapped", (mlflow.pyfunc.PythonModel,), {"predict": predict})()
    artifacts = {"file": str(directory / "model.ubj")}
    return {"python_model": model, "artifacts": artifacts, "input_example": ROWS, "pip_requirements": []}


def log_reference(mlflow: Any, directory: Path) -> None:
    ROWS.to_parquet(directory / "reference.parquet")
    mlflow.log_artifact(str(directory / "reference.parquet"))
    mlflow.set_tag("covey.reference", "reference.parquet")


def files(mlflow: Any, name: str) -> list[str]:
    return [file.path for file in mlflow.artifacts.list_artifacts(f"models:/{name}/1")]


def test_an_autologged_model_is_verified_and_bound(client: covey.Client, mlflow: Any, tmp_path: Path) -> None:
    log_reference(mlflow, tmp_path)
    mlflow.set_tag("covey.service", "logged")
    mlflow.xgboost.autolog(registered_model_name="autologged", importance_types=[], log_datasets=False)
    try:
        model = xgboost.XGBClassifier(n_estimators=3, n_jobs=1).fit(ROWS, LABELS)
    finally:
        mlflow.xgboost.autolog(disable=True)
    assert not mlflow.MlflowClient().get_model_version("autologged", "1").status_message
    assert serve(client, "autologged", ROWS[["amount"]]) == pytest.approx(model.predict_proba(ROWS)[:, 1])
    assert "profile.json" in files(mlflow, "autologged")
    assert list(mlflow.pyfunc.load_model("models:/autologged/1").predict(ROWS)) == list(model.predict(ROWS))


def test_custom_code_is_served_by_the_runtime(client: covey.Client, mlflow: Any, tmp_path: Path) -> None:
    mlflow.pyfunc.log_model(name="model", registered_model_name="wrapped", **wrapped(mlflow, tmp_path))
    assert list(serve(client, "wrapped", ROWS)) == list(ROWS.amount + 1)
    assert list(mlflow.pyfunc.load_model("models:/wrapped/1").predict(ROWS)) == list(ROWS.amount + 1)
    client.delete("deployment", "wrapped")


def test_a_failed_conversion_is_reported(mlflow: Any) -> None:
    mlflow.log_text("flavors:\n  python_function:\n    loader_module: absent_loader\n", "broken/MLmodel")
    version = mlflow.register_model(mlflow.get_artifact_uri("broken"), "unconverted")
    assert "absent_loader" in version.status_message


@pytest.mark.usefixtures("plain")
def test_a_file_inside_custom_code_is_not_served_alone(mlflow: Any, tmp_path: Path) -> None:
    logged = mlflow.pyfunc.log_model(name="model", **wrapped(mlflow, tmp_path))
    assert "--python-runtime" in mlflow.register_model(logged.model_uri, "wrapped").status_message


def test_tags_bind_a_version_once(plain: covey.Client, mlflow: Any, tmp_path: Path) -> None:
    registry, model = mlflow.MlflowClient(), boosted()
    registry.create_registered_model("tagged", {"covey.service": "logged", "covey.inputs": "size,amount"})
    log_reference(mlflow, tmp_path)
    uri = mlflow.xgboost.log_model(model, name="model").model_uri
    mlflow.register_model(uri, "tagged", tags={"covey.inputs": "amount,size"})
    assert "covey-profile.json" in files(mlflow, "tagged")
    for tag, value in [
        ("covey.service", "absent"),
        ("covey.service_revision", "new"),
        ("covey.inputs", "amount,weight"),
        ("covey.reference", "absent.parquet"),
    ]:
        with pytest.raises(mlflow.MlflowException, match=f"{tag}.*{value}|{value}.*{tag}"):
            mlflow.register_model(uri, "tagged", tags={tag: value})
        with pytest.raises(mlflow.MlflowException, match="immutable"):
            registry.set_model_version_tag("tagged", "1", tag, value)
    registry.delete_registered_model_tag("tagged", "covey.service")
    expected = model.predict_proba(ROWS.to_numpy())[:, 1]
    assert serve(plain, "tagged", ROWS[["amount"]]) == pytest.approx(expected)


def test_a_version_reports_that_its_training_set_has_earlier_definitions(
    plain: covey.Client, mlflow: Any
) -> None:
    plain.apply(replace(SERVICE, name="edited"))
    examples = ROWS[["amount"]].assign(fraud=LABELS, event_time="2026-01-01")
    plain.build_dataset("before", examples, service="edited", label="fraud")
    plain.apply(replace(SERVICE, name="edited", transformations={"size": "amount * 3"}))
    model = xgboost.XGBClassifier(n_estimators=3, n_jobs=1).fit(ROWS, LABELS)
    uri, tags = mlflow.xgboost.log_model(model, name="model").model_uri, {"covey.service": "edited"}
    assert "`before@1` has an earlier one" in mlflow.register_model(uri, "edited", tags=tags).status_message
    assert not mlflow.register_model(
        uri, "edited", tags=tags | {"covey.service_revision": "1"}
    ).status_message


def test_mlflow_loads_a_trained_model(plain: covey.Client, mlflow: Any) -> None:
    columns = [covey.Column("amount", "float64"), covey.Column("fraud", "int64")]
    spine = covey.Spine(view="orders", since="2026-01-01", until="2026-02-01")
    plain.apply(
        covey.Entity(name="order", join_keys={"order_id": "int64"}),
        covey.FeatureView(name="orders", entity="order", columns=columns),
    )
    plain.push("orders", ROWS[["amount"]].assign(order_id=ROWS.index, fraud=LABELS), event_time="2026-01-02")
    plain.apply(covey.Dataset(name="orders", service="logged", label="fraud", spine=spine))
    plain.train("orders", algorithm="logistic_regression", model="trained", alias="champion")
    loaded = mlflow.pyfunc.load_model("models:/trained@champion")
    assert list(loaded.predict(ROWS)) == list(serve(plain, "trained", ROWS[["amount"]]))


def test_mlflow_loads_versions_from_log_model(client: covey.Client, mlflow: Any) -> None:
    model = DecisionTreeClassifier(random_state=0).fit(ROWS, LABELS.map({0: "no", 1: "yes"}))
    client.log_model(model, name="exported", example=ROWS)
    client.log_model(lambda rows: rows["amount"] + 1, name="exported", example=ROWS)
    rows = ROWS.tail(30)
    result = mlflow.pyfunc.load_model("models:/exported/1").predict(rows)
    assert result["label"].to_dict() == dict(zip(rows.index, model.predict(rows), strict=True))
    assert list(mlflow.pyfunc.load_model("models:/exported/2").predict(rows)) == list(rows.amount + 1)


@pytest.mark.usefixtures("plain")
def test_a_loaded_model_round_trips_through_flat_files(mlflow: Any, tmp_path: Path) -> None:
    arguments, saved = wrapped(mlflow, tmp_path), str(tmp_path / "saved")
    mlflow.pyfunc.save_model(saved, **arguments)
    for index, uri in enumerate([saved, mlflow.pyfunc.log_model(name="model", **arguments).model_uri]):
        flat = tmp_path / str(index)
        flat.mkdir()
        for name, data in mlflow_models.pack(mlflow.pyfunc.load_model(uri)).items():
            (flat / name).write_bytes(data)
        assert mlflow_models.unpack(flat) == mlflow_models.unpack(flat)
        model, options, _ = mlflow_models.read(mlflow_models.unpack(flat), is_typed=True)
        assert isinstance(model, mlflow.pyfunc.PyFuncModel)
        assert list(model.predict(ROWS)) == list(ROWS.amount + 1)
        assert pa.table(options.example).column_names == ["amount", "size"]


def test_a_file_name_cannot_leave_the_model_directory(tmp_path: Path) -> None:
    (tmp_path / "..%2Foutside").touch()
    with pytest.raises(ValueError, match="outside the model directory"):
        mlflow_models.unpack(tmp_path)

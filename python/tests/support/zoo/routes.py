"""The two ways to register a fitted model. Each creates version 1 of a new model."""

from __future__ import annotations

import importlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, cast
from unittest import mock

import numpy as np
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer

import covey

from .case import Case


def log_model(client: covey.Client, name: str, case: Case, model: Any) -> None:
    client.log_model(model, name=name, example=case.example(), method=case.method)


def log_with_mlflow(client: covey.Client, name: str, case: Case, model: Any) -> None:
    with tracking(client) as mlflow:
        flavor, options = _flavor(case, model)
        metadata = {"covey.method": "predict"} if case.method == "predict" else None
        log_flavor(
            flavor,
            name,
            registered_model_name=name,
            input_example=case.example(),
            metadata=metadata,
            **options,
        )
        if message := mlflow.MlflowClient().get_model_version(name, "1").status_message:
            raise RuntimeError(message)


@contextmanager
def tracking(client: covey.Client) -> Iterator[Any]:
    """Yields the `mlflow` module, pointed at the client's node."""
    assert client.node
    settings = {"MLFLOW_DISABLE_TELEMETRY": "true", "MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT": "true"}
    with mock.patch.dict(os.environ, settings):
        import mlflow

        mlflow.set_tracking_uri(f"http://{client.node.endpoint.removeprefix('http://')}")
        try:
            yield mlflow
        finally:
            mlflow.set_tracking_uri(cast("str", None))  # An empty string would override the environment.


def log_flavor(flavor: str, experiment: str, **options: Any) -> str:
    """Logs a model in a run of a new experiment, and returns its URI."""
    import mlflow

    with mlflow.start_run(experiment_id=mlflow.create_experiment(experiment)):
        log = importlib.import_module(f"mlflow.{flavor}").log_model
        return str(log(name="model", **{"pip_requirements": [], **options}).model_uri)


def _flavor(case: Case, model: Any) -> tuple[str, dict[str, Any]]:
    """Returns the MLflow flavor that stores the whole model, and its arguments."""
    if case.inputs == "categorical" and type(model).__module__.startswith("xgboost"):
        # XGBoost corrupts non-ASCII categories when saving, and MLflow does not store the example's.
        dtypes = dict(case.example().select_dtypes("category").dtypes)
        model = make_pipeline(FunctionTransformer(lambda rows: rows.astype(dtypes)), model)
    library = type(model).__module__.partition(".")[0]
    if callable(model):
        return "pyfunc", {"python_model": model}
    # The XGBoost flavor does not store `missing`.
    if library == "xgboost" and np.isnan(getattr(model, "missing", np.nan)):
        return library, {"xgb_model": model}
    if library == "lightgbm":
        return library, {"lgb_model": model, "serialization_format": "cloudpickle"}
    if library == "catboost":
        return library, {"cb_model": model}
    if library.startswith("onnx"):
        return "onnx", {"onnx_model": model}
    options = {"sk_model": model, "pyfunc_predict_fn": case.method or "predict"}
    # MLflow's default format, skops, rejects most other models unless their types are listed.
    is_trusted = type(model).__module__.startswith("sklearn.linear_model") and not hasattr(
        model, "_base_loss"
    )
    return "sklearn", options if is_trusted else {**options, "serialization_format": "cloudpickle"}


ROUTES = {"log_model": log_model, "mlflow": log_with_mlflow}

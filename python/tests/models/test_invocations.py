"""A deployment's `/invocations` responds as `mlflow models serve` does for the same model."""

from __future__ import annotations

import importlib
import json
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import GenericAlias
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.compose import make_column_transformer
from sklearn.datasets import load_wine
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, StandardScaler
from support.launcher import free_address, wait_until
from support.zoo.routes import log_flavor, tracking
from support.zoo.runner import predict

import covey

_POLL_SECONDS = 0.1
WINE = load_wine(as_frame=True)
ROWS = WINE.data[["alcohol", "hue"]].assign(
    magnesium=WINE.data.magnesium.astype("int64"),
    color=np.where(WINE.data.color_intensity > 5, "dark", "pale"),
)
TRAINING, HELD_OUT = ROWS[::2], ROWS[1::30]
IMAGES = np.arange(48, dtype="float32").reshape(8, 2, 3) / 4


@dataclass(frozen=True)
class Case:
    # Returns the flavor and the arguments of its `log_model`.
    model: Callable[[Any], tuple[str, dict[str, Any]]]
    # JSON objects, or CSV text.
    requests: list[Any]


def table_requests(rows: pd.DataFrame, **more: object) -> list[Any]:
    records = rows.to_dict("records")
    bodies: list[dict[str, Any]] = [
        {"dataframe_split": rows.to_dict("split")},
        {"dataframe_split": rows[rows.columns[::-1]].assign(extra=1).to_dict("split", index=False)},
        {"dataframe_records": records},
        {"instances": records},
        {"inputs": rows.to_dict("list")},
        {"dataframe_records": [dict(list(records[0].items())[1:])]},
        {"rows": records},
    ]
    return [*({**body, **more} for body in bodies), rows.to_csv(index=False)]


def classifier(labels: Any, **options: Any) -> tuple[str, dict[str, Any]]:
    columns = make_column_transformer((OneHotEncoder(), ["color"]), remainder=StandardScaler())
    model = make_pipeline(columns, LogisticRegression()).fit(TRAINING, labels[::2])
    return "sklearn", {
        "sk_model": model,
        "serialization_format": "cloudpickle",
        "input_example": TRAINING,
        **options,
    }


def regressor(_mlflow: Any) -> tuple[str, dict[str, Any]]:
    rows = TRAINING[["alcohol", "hue"]].to_numpy()
    return "sklearn", {"sk_model": LinearRegression().fit(rows, TRAINING.magnesium), "input_example": rows}


def with_parameters(mlflow: Any) -> tuple[str, dict[str, Any]]:
    def decide(self: object, context: Any, model_input: Any, params: Any = None) -> Any:  # noqa: ARG001 (MLflow API)
        is_strong = model_input["alcohol"] > params["threshold"]
        columns = {
            "verdict": np.where(is_strong, *params["words"]),
            "item": model_input["magnesium"] + 2**62,
            "share": (model_input["hue"] / 2).where(is_strong),
            "is_strong": is_strong,
        }
        return pd.DataFrame(columns)

    decide.__annotations__ = {}
    model = type("Decider", (mlflow.pyfunc.PythonModel,), {"predict": decide})()
    example = (TRAINING, {"threshold": 13.0, "words": ["strong", "01067"]})
    return "pyfunc", {"python_model": model, "input_example": example}


def with_tensors(_mlflow: Any) -> tuple[str, dict[str, Any]]:
    def pool(model_input: Any) -> Any:
        return {"grid": model_input.transpose(0, 2, 1), "peak": model_input.reshape(-1, 6).argmax(axis=1)}

    pool.__annotations__ = {}
    return "pyfunc", {"python_model": pool, "input_example": IMAGES[:3]}


def with_defaults(mlflow: Any) -> tuple[str, dict[str, Any]]:
    fields: dict[str, Any] = {
        "price": (float, ...),
        "count": (int, 2),
        "discount": (float | None, None),
        "code": (str, "none"),
    }
    order = importlib.import_module("pydantic").create_model("Order", **fields)

    def total(self: object, model_input: Any) -> Any:  # noqa: ARG001 (MLflow API)
        return [f"{it.price * it.count * (1 - (it.discount or 0))} {it.code}" for it in model_input]

    total.__annotations__ = {"model_input": GenericAlias(list, order), "return": list[str]}
    model = type("Till", (mlflow.pyfunc.PythonModel,), {"predict": total})()
    return "pyfunc", {"python_model": model, "input_example": [{"price": 1.5, "count": 1}, {"price": 2.0}]}


def with_optional_column(mlflow: Any) -> tuple[str, dict[str, Any]]:
    def weigh(model_input: Any) -> Any:
        return (model_input["price"] * model_input.get("weight", 1)).to_numpy()

    weigh.__annotations__, types = {}, mlflow.types
    columns = [types.ColSpec("double", "price"), types.ColSpec("double", "weight", required=False)]
    signature = mlflow.models.ModelSignature(types.Schema(columns))
    return "pyfunc", {
        "python_model": weigh,
        "signature": signature,
        "input_example": pd.DataFrame({"price": [1.5]}),
    }


def with_arrays(**example: list[Any]) -> tuple[str, dict[str, Any]]:
    def weigh(model_input: Any) -> Any:
        rows = (np.hstack([np.ravel(it) for it in row]) for row in model_input.to_numpy())
        return np.array([row @ np.arange(1.0, len(row) + 1) for row in rows])

    weigh.__annotations__ = {}
    return "pyfunc", {"python_model": weigh, "input_example": pd.DataFrame(example)}


EMBEDDINGS = [[1.0, 2.0, 3.0], [0.5, 0.25, 4.0]]
CASES = {
    "array": Case(
        lambda _: with_arrays(embedding=EMBEDDINGS, age=[5.0, 7.0]),
        [
            {"inputs": {"embedding": EMBEDDINGS[0], "age": 5.0}},
            {"instances": {"age": 7.0, "embedding": EMBEDDINGS[1]}},
            {"inputs": [{"embedding": each, "age": 5.0} for each in EMBEDDINGS]},
            {"inputs": {"embedding": EMBEDDINGS[0]}},
        ],
    ),
    "only-array": Case(
        lambda _: with_arrays(embedding=EMBEDDINGS),
        [{"inputs": {"embedding": EMBEDDINGS[0]}}, {"inputs": EMBEDDINGS[1]}, {"inputs": {"other": 1.0}}],
    ),
    "defaults": Case(
        with_defaults,
        [
            {"inputs": [{"price": 10.0}]},
            {"inputs": [{"price": 10.0, "discount": 0.5}, {"price": 3.0, "count": 5, "code": "007"}]},
            {"inputs": [{"count": 5}]},
        ],
    ),
    "optional": Case(
        with_optional_column,
        [
            {"dataframe_records": [row]}
            for row in ({"price": 10.0}, {"price": 10.0, "weight": 5.0}, {"weight": 5.0})
        ],
    ),
    "labels": Case(lambda _: classifier(WINE.target_names[WINE.target]), table_requests(HELD_OUT)),
    "binary": Case(lambda _: classifier((WINE.target == 1).astype(int)), table_requests(HELD_OUT)),
    "probabilities": Case(
        lambda _: classifier(WINE.target == 1, pyfunc_predict_fn="predict_proba"), table_requests(HELD_OUT)
    ),
    "matrix": Case(
        regressor, [{"inputs": [[13.1, 1.0], [12.0, 0.5]]}, {"instances": [[13.1, 1]]}, {"inputs": [[1.0]]}]
    ),
    "parameters": Case(
        with_parameters,
        [
            *table_requests(HELD_OUT, params={"threshold": 12.5}),
            {"inputs": HELD_OUT.to_dict("list"), "params": {"words": ["yes", "no"], "unknown": 1}},
            {"inputs": HELD_OUT.to_dict("list"), "params": {"threshold": "high"}},
        ],
    ),
    "tensors": Case(
        with_tensors,
        [{"inputs": IMAGES.tolist()}, {"instances": IMAGES[5:6].tolist()}, {"inputs": [[[1.0]]]}],
    ),
}


def post(url: str, body: Any) -> tuple[int, Any, str | None]:
    """Returns the status, the response with NaN as a string, and the ignored fields."""
    kind, text = ("text/csv", body) if isinstance(body, str) else ("application/json", json.dumps(body))
    request = urllib.request.Request(url, text.encode(), {"Content-Type": kind})  # noqa: S310 (loopback)
    try:
        with urllib.request.urlopen(request) as reply:  # noqa: S310 (loopback)
            return reply.status, json.load(reply, parse_constant=str), reply.headers["covey-ignored"]
    except urllib.error.HTTPError as error:
        return error.code, set(json.load(error)) >= {"error_code", "message"}, None


def is_ready(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/ping"):  # noqa: S310 (loopback)
            return True
    except OSError:
        time.sleep(_POLL_SECONDS)
        return False


def with_types(value: Any) -> Any:
    """A JSON value that equals only one with the same types. Floats have a tolerance."""
    if isinstance(value, dict):
        return [(name, with_types(each)) for name, each in value.items()]
    if isinstance(value, list):
        return [with_types(each) for each in value]
    return type(value), pytest.approx(value, rel=1e-6) if isinstance(value, float) else value


def deploy(client: covey.Client, case: str, name: str) -> tuple[str, str]:
    """Returns the model's URI, and the URL of its deployment."""
    assert client.node
    with tracking(client) as mlflow:
        flavor, options = CASES[case].model(mlflow)
        uri = log_flavor(flavor, name, **options)
        assert not mlflow.register_model(uri, name).status_message
    client.apply(covey.Deployment(name=name, model=name, version=1))
    return uri, f"http://{client.node.endpoint}/deployments/{name}"


@contextmanager
def mlflow_server(client: covey.Client, uri: str) -> Iterator[str]:
    """Yields the URL of `mlflow models serve`, which starts a process of its own."""
    assert client.node
    host, _, port = free_address().partition(":")
    command = ["mlflow", "models", "serve", "-m", uri, "--env-manager", "local", "-h", host, "-p", port]
    settings = {"MLFLOW_TRACKING_URI": f"http://{client.node.endpoint}", "MLFLOW_DISABLE_TELEMETRY": "true"}
    settings["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    with subprocess.Popen(command, env=os.environ | settings, start_new_session=True) as server:
        try:
            yield f"http://{host}:{port}"
        finally:
            os.killpg(server.pid, signal.SIGKILL)


@pytest.mark.parametrize("case", CASES)
def test_both_servers_give_the_same_responses(client: covey.Client, case: str) -> None:
    uri, url = deploy(client, case, f"invoked-{case}")
    with mlflow_server(client, uri) as reference:
        wait_until(lambda: is_ready(url))
        wait_until(lambda: is_ready(reference))
        expected = [post(f"{reference}/invocations", body)[:2] for body in CASES[case].requests]
    assert {status for status, _ in expected} == {200, 400}
    for body, response in zip(CASES[case].requests, expected, strict=True):
        assert with_types(list(post(f"{url}/invocations", body)[:2])) == with_types(list(response)), body
    client.delete("deployment", f"invoked-{case}")


def test_an_array_input_is_also_accepted_as_a_column(client: covey.Client) -> None:
    _, url = deploy(client, "array", "columnar")
    wait_until(lambda: is_ready(url))
    body = {"inputs": {"embedding": EMBEDDINGS, "age": [5.0, 7.0]}}
    assert post(f"{url}/invocations", body)[:2] == (200, {"predictions": [34.0, 41.0]})
    client.delete("deployment", "columnar")


def test_parameters_apply_on_every_route_and_unused_fields_are_reported(client: covey.Client) -> None:
    _, url = deploy(client, "parameters", "tuned")
    row = pd.DataFrame([{"alcohol": 12.8, "hue": 1.0, "magnesium": 90, "color": "pale"}])
    assert predict(client, "tuned", row)["verdict"].to_pylist() == ["01067"]
    with pytest.warns(UserWarning, match="does not declare `top`"):
        served = client.predict("tuned", row, params={"threshold": 12.5, "top": 3})
    assert served["verdict"].to_pylist() == ["strong"]
    body = {"dataframe_records": row.assign(extra=1).to_dict("records"), "params": {"top": 3}, "trace": True}
    assert post(f"{url}/invocations", body)[2] == "trace, extra, params.top"

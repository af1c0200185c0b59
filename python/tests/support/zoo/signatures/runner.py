"""Draws a combination, registers its model, and compares what Covey serves with the original."""

from __future__ import annotations

import random
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import cloudpickle
import numpy as np
import pandas as pd

import covey

from ..comparison import TOLERANCE, DifferenceError
from ..routes import log_flavor, tracking
from ..runner import predict
from . import models
from .frames import KINDS, NULLS, frames

# The wrappers that each route takes. `pyfunc` passes a model that MLflow has loaded to `log_model`.
WRAPPERS = {
    "log_model": ("pipeline", "function", "object"),
    "mlflow": ("pipeline", "function", "PythonModel"),
    "pyfunc": ("function", "PythonModel"),
}
# A rejection names the cause if it quotes the model's error, or says what the example lacks.
_CAUSE = re.compile(r"cannot predict: \w+: \S|are not known")


@dataclass(frozen=True)
class Combination:
    seed: int
    route: str
    wrapper: str
    kinds: tuple[str, ...]
    nulls: str
    example_rows: int
    output: str

    @classmethod
    def draw(cls, seed: int) -> Combination:
        choose = random.Random(seed)  # noqa: S311 (test data)
        route = choose.choice(["log_model", "log_model", "mlflow", "mlflow", "pyfunc"])
        wrapper, kinds = choose.choice(WRAPPERS[route]), tuple(choose.sample(list(KINDS), 2))
        output = "probabilities" if wrapper == "pipeline" else choose.choice(list(models.OUTPUTS))
        nulls, example_rows = choose.choice(list(NULLS)), choose.choice([0, 5, 5, 5, 500, 500, 500])
        return cls(seed, route, wrapper, kinds, nulls, example_rows, output)


def run(client: covey.Client, it: Combination) -> str:
    """Returns `equal`, `rejected: REASON`, or `unusable` if MLflow itself cannot run the model."""
    training, labels, held_out = frames(it.kinds, it.nulls, it.seed)
    uses = dict(zip(training.columns, ["number", *(KINDS[each].use for each in it.kinds)], strict=True))
    pipeline, name = models.fit(uses, training, labels), f"signature-{it.seed}"
    wrap: dict[str, Callable[[Any, str], Any]] = {
        "pipeline": lambda model, _: model,
        "function": models.as_function,
        "object": models.as_object,
        "PythonModel": models.as_python_model,
    }
    model, example = wrap[it.wrapper](pipeline, it.output), training[: it.example_rows]
    original = models.OUTPUTS[it.output](pipeline.predict_proba(held_out))
    try:
        if it.route == "log_model":
            client.log_model(model, name=name, example=example if len(example) else None)
        elif (original := _through_mlflow(client, it, model, (example, held_out))) is None:
            return "unusable"
    except covey.InvalidError as error:
        if not _CAUSE.search(str(error)):
            raise
        return f"rejected: {error.reason}"
    client.apply(covey.Deployment(name=name, model=name, version=1))
    try:
        _compare(_columns(it.output, original), predict(client, name, held_out).arrow.to_pydict())
    finally:
        client.delete("deployment", name)
    return "equal"


def _through_mlflow(client: covey.Client, it: Combination, model: Any, rows: tuple[Any, Any]) -> Any:
    """Registers a model, and returns what MLflow's own loader predicts for the held-out rows."""
    (example, held_out), name = rows, f"signature-{it.seed}"
    flavor, options = "pyfunc", {"python_model": model}
    if it.wrapper == "pipeline":
        flavor = "sklearn"
        options = {
            "sk_model": model,
            "serialization_format": "cloudpickle",
            "pyfunc_predict_fn": "predict_proba",
        }
    cloudpickle.register_pickle_by_value(models)
    with tracking(client) as mlflow:
        try:
            uri = log_flavor(flavor, name, input_example=example if len(example) else None, **options)
            loaded = mlflow.pyfunc.load_model(uri)
            original = loaded.predict(held_out)
        except (mlflow.MlflowException, AttributeError, TypeError, ValueError):
            return None
        finally:
            cloudpickle.unregister_pickle_by_value(models)
        if it.route == "pyfunc":
            client.log_model(loaded, name=name, example=example if len(example) else None)
        elif message := mlflow.register_model(uri, name).status_message:
            raise covey.InvalidError(message, "")
    return original


def _columns(output: str, original: Any) -> dict[str, list[Any]]:
    """The columns that the documentation promises for a result."""
    if output == "probabilities":
        return {"prediction": original[:, 1].tolist()}
    if isinstance(original, (dict, pd.DataFrame)):
        columns = {str(name): values.tolist() for name, values in original.items()}
        return {**columns, "prediction": columns["risk"]}
    return {"prediction": np.asarray(original).tolist()}


def _compare(expected: dict[str, list[Any]], served: dict[str, list[Any]]) -> None:
    for name, values in expected.items():
        if name not in served:
            raise DifferenceError(f"the columns are {list(served)}, expected {list(expected)}")
        for row, (actual, original) in enumerate(zip(served[name], values, strict=True)):
            if not _is_equal(actual, original):
                raise DifferenceError(f"`{name}` of row {row} is {actual!r}, expected {original!r}")


def _is_equal(actual: Any, original: Any) -> bool:
    if type(actual) is not type(original):
        return False
    if isinstance(original, list):
        return len(actual) == len(original) and all(map(_is_equal, actual, original))
    return bool(abs(actual - original) <= TOLERANCE if isinstance(original, float) else actual == original)

"""Models as their owners write them. Each depends on the dtypes of its inputs.

MLflow pickles this module by value, so it imports nothing from the tests.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
import pandas as pd
from sklearn.compose import ColumnTransformer
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder, StandardScaler


def _each(function: Callable[[Any], Any]) -> Callable[[Any], Any]:
    return lambda column: [np.nan if pd.isna(value) else function(value) for value in column]


# How a model reads a column. `encode` and `number` need no code of the owner.
USES: dict[str, Callable[[Any], Any]] = {
    "length": lambda column: column.str.len(),
    "codes": lambda column: column.cat.codes,
    "overflow": lambda column: (column * 3) >> 1 if column.dtype.kind == "f" else column * 3,
    "bits": lambda column: column & 3,
    "invert": lambda column: ~column,
    "cents": _each(lambda value: value.as_tuple().digits[-1]),
    "ticks": lambda column: (column.to_numpy().view("int64") % 11) + column.dt.hour,
    "hour": lambda column: column.dt.hour,
    "weekday": _each(lambda value: value.weekday() + len(value.isoformat())),
}
_FIRST_ID = 2**62 + 1
# What a wrapper makes of the probabilities of both classes.
OUTPUTS: dict[str, Callable[[Any], Any]] = {
    "probabilities": lambda it: it,
    "probability": lambda it: it[:, 1],
    "labels": lambda it: np.where(it[:, 1] > 0.5, "fraud", "ok"),
    "postcodes": lambda it: [f"{int(each * 2_000):05d}" for each in it[:, 1]],
    "ids": lambda it: _FIRST_ID + (it[:, 1] * 100).astype("int64"),
    "id lists": lambda it: _FIRST_ID + (it[:, 1:] * [10, 100, 1_000]).astype("int64"),
    "table": lambda it: pd.DataFrame(
        {"decision": OUTPUTS["labels"](it), "item": OUTPUTS["ids"](it), "risk": it[:, 1]}
    ),
    "tensors": lambda it: {
        "risk": it[:, 1],
        "grid": (it[:, :, None] * [1, 2, 3]).astype("float32"),
    },
}


def fit(uses: Mapping[str, str], rows: pd.DataFrame, labels: Any) -> Any:
    """Fits a pipeline. `uses` says how it reads each column."""
    steps = [(name, _transformer(use), [name]) for name, use in uses.items()]
    return make_pipeline(ColumnTransformer(steps), LogisticRegression()).fit(rows, labels)


def _transformer(use: str) -> Any:
    if use == "encode":
        return OneHotEncoder(handle_unknown="ignore", sparse_output=False)

    def read(frame: pd.DataFrame) -> Any:
        return pd.DataFrame({"value": pd.Series(USES[use](frame.iloc[:, 0])).astype("float64")})

    own = [FunctionTransformer(read)] if use in USES else []
    return make_pipeline(*own, SimpleImputer(add_indicator=True), StandardScaler())


def as_function(pipeline: Any, output: str) -> Any:
    def predict(model_input: Any) -> Any:
        return OUTPUTS[output](pipeline.predict_proba(model_input))

    return predict


def as_object(pipeline: Any, output: str) -> Any:
    class Scorer:
        def predict(self, rows: Any) -> Any:
            return OUTPUTS[output](pipeline.predict_proba(rows))

    return Scorer()


def as_python_model(pipeline: Any, output: str) -> Any:
    def predict(self: object, context: Any, model_input: Any) -> Any:  # noqa: ARG001 (MLflow API)
        return OUTPUTS[output](pipeline.predict_proba(model_input))

    # MLflow would enforce type hints.
    predict.__annotations__ = {}
    return type("Scorer", (importlib.import_module("mlflow.pyfunc").PythonModel,), {"predict": predict})()

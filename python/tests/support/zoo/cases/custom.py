"""User code and ONNX graphs. Local definitions are pickled by value, like those of a notebook."""

from __future__ import annotations

import importlib
from typing import Any

import numpy as np
import pandas as pd
import xgboost
from sklearn.neural_network import MLPRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, StandardScaler

from ..case import Case
from .boosting import lgb_classifier, lgb_regressor


def _rule(_x: Any, _y: Any) -> Any:
    return lambda rows: np.where(rows.city.isna() | (rows.plan == "pro"), rows.age // 10, rows.income / 1e4)


def _interval(x: Any, y: Any) -> Any:
    low, high = (lgb_regressor(objective="quantile", alpha=alpha).fit(x, y) for alpha in (0.1, 0.9))
    return lambda rows: pd.DataFrame({"low": low.predict(rows), "high": high.predict(rows)})


def _subclass(x: Any, y: Any) -> Any:
    class Clipped(xgboost.XGBRegressor):
        def predict(self, *arguments: Any, **options: Any) -> Any:
            return np.clip(super().predict(*arguments, **options), -0.8, 0.8)

    return Clipped(n_estimators=8, max_depth=3, n_jobs=1).fit(x, y)


def _derived_column(x: Any, y: Any) -> Any:
    derive = FunctionTransformer(lambda rows: rows.assign(debt=rows.income * rows.ratio))
    return make_pipeline(derive, lgb_classifier()).fit(x, y)


def _network(x: Any, y: Any) -> Any:
    from skl2onnx import to_onnx

    rows = x.astype("float32")
    model = make_pipeline(StandardScaler(), MLPRegressor(hidden_layer_sizes=(8,), tol=0.1, random_state=0))
    return to_onnx(model.fit(rows, y), rows[:1])


def _run_onnx(graph: Any, x: Any) -> Any:
    runtime = importlib.import_module("onnxruntime")
    session = runtime.InferenceSession(graph.SerializeToString(), providers=["CPUExecutionProvider"])
    return session.run(None, {"X": x.astype("float32")})[0]


CUSTOM = {
    "function-rule": Case(_rule, "mixed gaps", "none", call=lambda function, x: function(x)),
    "function-interval": Case(_interval, "gaps", "price", call=lambda function, x: function(x)),
    "overridden-predict": Case(_subclass, "numbers", "number"),
    "derived-column": Case(_derived_column, "gaps", "grades"),
    "onnx-network": Case(_network, "array", "number", call=_run_onnx),
}

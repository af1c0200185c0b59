"""Converts scikit-learn's linear and generalized linear models."""

from __future__ import annotations

from typing import Any

from . import links
from .conversion import sklearn_class
from .graph import Column, Table

_SOFTMAX = ("LogisticRegression", "LogisticRegressionCV", "LinearDiscriminantAnalysis")
_GENERALIZED = ("PoissonRegressor", "GammaRegressor", "TweedieRegressor")
_BASES = {"LinearModel", "LinearClassifierMixin", "BaseSGDRegressor", *_GENERALIZED}


def is_linear(model: Any) -> bool:
    """Whether the model's scores are `X @ coef_.T + intercept_`."""
    return bool(sklearn_class(model)) and any(base.__name__ in _BASES for base in type(model).__mro__)


def score(model: Any, table: Table, method: str) -> list[Column]:
    """Records the steps of a prediction method."""
    scores = table.graph.linear(table.validated(), model.coef_, model.intercept_)
    if sklearn_class(model) in _GENERALIZED:
        return links.inverse(model._base_loss.link, scores)  # noqa: SLF001
    if method == "predict_proba":
        return _probabilities(model, scores)
    return links.label(scores) if method == "predict" and hasattr(model, "classes_") else scores


def _probabilities(model: Any, scores: list[Column]) -> list[Column]:
    strategy = getattr(model, "multi_class", None)
    if sklearn_class(model) in _SOFTMAX and strategy != "ovr" and model.solver != "liblinear":
        return links.softmax([scores[0] * 2] if strategy == "multinomial" and len(scores) == 1 else scores)
    if getattr(model, "loss", None) == "modified_huber":
        columns = [(each.clip(-1, 1) + 1) / 2 for each in scores]
    else:
        columns = [each.apply("logistic") for each in scores]
    return links.both_classes(columns[0]) if len(columns) == 1 else links.normalize(columns)

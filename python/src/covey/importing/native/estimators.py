"""Selects the converter for an estimator, and converts the meta-estimators that wrap others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from . import boosters, kernels, linear, links, transformers, trees
from .conversion import sklearn_class, unsupported
from .graph import Column, Table

_METHODS = ("predict", "predict_proba", "decision_function", "score_samples")
_SEARCHES = ("GridSearchCV", "RandomizedSearchCV", "HalvingGridSearchCV", "HalvingRandomSearchCV")


def score(model: Any, table: Table, method: str) -> list[Column]:
    """Records the steps of a prediction method. A classifier's `predict` has one column per class."""
    convert = _CONVERTERS.get(sklearn_class(model))
    if boosters.library(model) is not None:
        convert = boosters.score
    elif linear.is_linear(model):
        convert = linear.score
    if convert is None:
        raise unsupported(model)
    if method not in _METHODS:
        raise unsupported(model, f"method={method!r}")
    return convert(model, table, method)


def _pipeline(model: Any, table: Table, method: str) -> list[Column]:
    return score(model.steps[-1][1], transformers.chain(model.steps[:-1], table), method)


def _calibrated(model: Any, table: Table, method: str) -> list[Column]:
    probabilities = _average([_calibrate(member, table) for member in model.calibrated_classifiers_])
    return links.label(probabilities) if method == "predict" else probabilities


def _calibrate(member: Any, table: Table) -> list[Column]:
    if len(member.estimator.classes_) != len(member.classes):
        raise unsupported(member.estimator, "a calibration fold that lacks a class")
    method = "decision_function" if hasattr(member.estimator, "decision_function") else "predict_proba"
    scores = score(member.estimator, table, method)
    if member.method == "temperature":
        if method == "predict_proba":
            scores = [(each + 1e-12).apply("log") for each in scores]
        elif len(scores) == 1:
            scores = [scores[0] * -1, scores[0]]
        return links.softmax([each * member.calibrators[0].beta_ for each in scores])
    if len(member.classes) == 2:
        return links.both_classes(_apply_calibrator(member.calibrators[0], scores[-1]))
    return links.normalize(
        [_apply_calibrator(*pair) for pair in zip(member.calibrators, scores, strict=True)]
    )


def _apply_calibrator(calibrator: Any, column: Column) -> Column:
    if sklearn_class(calibrator) != "IsotonicRegression":
        margin: Column = column * -calibrator.a_ - calibrator.b_
        return margin.apply("logistic").astype("float64")
    dtype = calibrator.X_thresholds_.dtype.name
    points = np.column_stack([calibrator.X_thresholds_, calibrator.y_thresholds_]).tolist()
    curve = column.graph.add("interpolate", {"column": column.astype(dtype).number, "points": points})
    return curve.astype(dtype).astype("float64")


def _thresholded(model: Any, table: Table, method: str) -> list[Column]:
    inner = getattr(model, "estimator_", model.estimator)
    if method != "predict":
        return score(inner, table, method)
    response = model.response_method
    if response == "auto":
        response = "predict_proba" if hasattr(inner, "predict_proba") else "decision_function"
    if sklearn_class(model) == "FixedThresholdClassifier":
        threshold, positive = model.threshold, model.pos_label
    else:
        threshold, positive = model.best_threshold_, model._curve_scorer._get_pos_label()  # noqa: SLF001
    if threshold == "auto":
        threshold = 0.5 if response == "predict_proba" else 0.0
    scores = score(inner, table, response)
    table.graph.require_finite(scores)
    if positive is None or positive == inner.classes_[1]:
        return links.both_classes(scores[-1].at_least(threshold))
    first = scores[0] if response == "predict_proba" else scores[0] * -1
    return links.both_classes(first.at_least(threshold))[::-1]


def _voting(model: Any, table: Table, method: str) -> list[Column]:
    response = "predict_proba" if getattr(model, "voting", None) == "soft" else "predict"
    members = [score(member, table, response) for member in model.estimators_]
    scores = _average(members, model._weights_not_none)  # noqa: SLF001
    return links.label(scores) if method == "predict" and hasattr(model, "classes_") else scores


def _bagging(model: Any, table: Table, method: str) -> list[Column]:
    classes = len(getattr(model, "classes_", ()))
    response = "predict_proba" if hasattr(model.estimator_, "predict_proba") else "predict"
    if method == "decision_function":
        response = method
    if any(len(getattr(member, "classes_", ())) != classes for member in model.estimators_):
        raise unsupported(model, "a sample that lacks a class")
    pairs = zip(model.estimators_, model.estimators_features_, strict=True)
    if sklearn_class(model.estimator_) and hasattr(model.estimators_[0], "tree_"):
        return trees.averaged(model, table, method)
    columns = table.as_array().columns
    scores = _average(
        [
            score(member, Table([columns[each] for each in features], table.is_sparse), response)
            for member, features in pairs
        ]
    )
    return links.label(scores) if classes and method == "predict" else scores


def _stacking(model: Any, table: Table, method: str) -> list[Column]:
    table.graph.is_ensemble = True
    columns = []
    for member, response in zip(model.estimators_, model.stack_method_, strict=True):
        if response == "predict" and hasattr(model, "classes_"):
            raise unsupported(model, "stack_method='predict'")
        scores = score(member, table, response)
        columns += scores[1:] if response == "predict_proba" and len(scores) == 2 else scores
    stacked = Table([*columns, *table.columns], table.is_sparse) if model.passthrough else Table(columns)
    return score(model.final_estimator_, stacked.as_array(), method)


def _multi_output(model: Any, table: Table, method: str) -> list[Column]:
    return [column for member in model.estimators_ for column in score(member, table, method)]


def _transformed_target(model: Any, table: Table, method: str) -> list[Column]:
    scores, transformer = Table(score(model.regressor_, table, method)), model.transformer_
    if sklearn_class(transformer) != "FunctionTransformer":
        raise unsupported(model, f"transformer={type(transformer).__name__}")
    return list(
        transformers.apply_function(transformer.inverse_func, transformer.inv_kw_args, scores).columns
    )


def _average(members: list[list[Column]], weights: Sequence[float] | None = None) -> list[Column]:
    if len(members) == 1:
        return members[0]
    members[0][0].graph.is_ensemble = True
    if weights is not None:
        pairs = zip(members, weights, strict=True)
        members = [[each.astype("float64") * weight for each in member] for member, weight in pairs]
    divisor = len(members) if weights is None else sum(weights)
    return [links.total(Table(each).as_array().columns) / divisor for each in zip(*members, strict=True)]


_Converter = Callable[[Any, Table, str], list[Column]]
# Each of these has a classifier and a regressor.
_FAMILIES: dict[str, _Converter] = {
    "DecisionTree": trees.averaged,
    "ExtraTree": trees.averaged,
    "RandomForest": trees.averaged,
    "ExtraTrees": trees.averaged,
    "GradientBoosting": trees.gradient_boosting,
    "HistGradientBoosting": trees.histogram_boosting,
    "Bagging": _bagging,
    "Voting": _voting,
    "Stacking": _stacking,
}
_CONVERTERS: dict[str, _Converter] = {
    **{name + task: convert for name, convert in _FAMILIES.items() for task in ("Classifier", "Regressor")},
    **dict.fromkeys(_SEARCHES, lambda model, table, method: score(model.best_estimator_, table, method)),
    "FrozenEstimator": lambda model, table, method: score(model.estimator, table, method),
    "IsolationForest": trees.isolation_forest,
    **dict.fromkeys(("SVC", "NuSVC"), kernels.support_vectors),
    **dict.fromkeys(("KMeans", "MiniBatchKMeans"), kernels.nearest_center),
    "Pipeline": _pipeline,
    "CalibratedClassifierCV": _calibrated,
    "FixedThresholdClassifier": _thresholded,
    "TunedThresholdClassifierCV": _thresholded,
    "MultiOutputRegressor": _multi_output,
    "TransformedTargetRegressor": _transformed_target,
}

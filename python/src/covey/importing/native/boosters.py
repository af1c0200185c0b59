"""Converts XGBoost, LightGBM and CatBoost models: to their own file if it suffices, otherwise to a step."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ..signature import Signature
from . import catboost, lightgbm, links, xgboost
from .conversion import Conversion, unsupported
from .graph import Column, Table

_FILES = {"xgboost": "model.ubj", "lightgbm": "model.txt", "catboost": "model.json"}


def library(model: Any) -> str | None:
    """Returns the boosting library of a model, unless a subclass overrides how it predicts."""
    for base in type(model).__mro__:
        package = base.__module__.partition(".")[0]
        if package in _FILES:
            return package
        if {"predict", "predict_proba", "decision_function"} & vars(base).keys():
            break
    return None


def library_file(model: Any, signature: Signature) -> Conversion | None:
    """Returns the library's own file, if it has all the settings and class names of the model."""
    name, is_classifier = library(model), hasattr(model, "predict_proba")
    if name is None or signature.method != ("predict_proba" if is_classifier else "predict"):
        return None
    classes = list(model.classes_) if is_classifier and signature.answer == "classes" else []
    if classes != list(range(len(classes))) and not (name == "catboost" and len(classes) > 2):
        return None
    if name == "xgboost":
        data = xgboost.serialize(model)
    elif name == "lightgbm":
        data = lightgbm.serialize(model, signature.inputs)
    else:
        data = catboost.serialize(model, [each.is_text for each in signature.inputs])
    return None if data is None else Conversion(_FILES[name], data)


def score(model: Any, table: Table, method: str) -> list[Column]:
    """Records the steps of a prediction method."""
    name, is_raw = library(model), method == "decision_function"
    if name == "lightgbm":
        scores = lightgbm.embed(model, table, is_raw=is_raw)
    elif is_raw:
        raise unsupported(model, f"method={method!r}")
    else:
        scores = xgboost.embed(model, table) if name == "xgboost" else _embed_catboost(model, table)
    if is_raw or not hasattr(model, "predict_proba"):
        return scores
    if len(scores) > 1:
        return links.label(scores) if method == "predict" else scores
    if method == "predict":
        threshold = model.get_probability_threshold() if name == "catboost" else 0.5
        return links.both_classes(scores[0].combine("greater", threshold))
    return links.both_classes(scores[0])


def _embed_catboost(model: Any, table: Table) -> list[Column]:
    columns = table.columns
    data = catboost.serialize(model, [column.is_text for column in columns])
    fill = {position: column.fill for position, column in enumerate(columns) if column.fill is not None}
    if any(table.graph.inputs[columns[position].index].categories is not None for position in fill):
        raise unsupported(model, "an imputed pandas categorical")

    def splits() -> Iterator[tuple[int, float]]:
        for position, thresholds in catboost.thresholds(model).items():
            yield from ((position, threshold) for threshold in thresholds)

    width = len(model.get_leaf_values()) // int(model.get_tree_leaf_counts().sum())
    return table.graph.embed(data, {"width": width, "fill": fill}, columns, splits)

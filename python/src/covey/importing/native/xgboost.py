"""Exports XGBoost models with the settings of their scikit-learn wrappers."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any

from ..signature import Category
from . import links
from .graph import Column, Table


def serialize(model: Any) -> bytes | None:
    """Returns the model's UBJSON file, or `None` if the file lacks one of its settings."""
    if _sentinel(model) is not None or _needs_softmax(model):
        return None
    return bytes(_booster(model).save_raw("ubj"))


def embed(model: Any, table: Table) -> list[Column]:
    """Records a `model` step that receives category codes, and NaN for every kind of missing value."""
    file = json.loads(_booster(model).save_raw("json"))
    forest, parameters = _forest(file), file["learner"]["learner_model_param"]
    encodings = dict(enumerate(forest.pop("cats", {}).get("enc", ())))
    columns = []
    for position, column in enumerate(table.columns):
        if column.categories is not None:
            column = column.codes(_categories(encodings.get(position, {})) or column.categories)
        if table.is_sparse:
            column = column.combine("missing_if", 0)
        if (sentinel := _sentinel(model)) is not None:
            column = column.astype("float32").combine("missing_if", sentinel)
        columns.append(column.astype("float64"))

    def splits() -> Iterator[tuple[int, float]]:
        for tree in forest.get("trees", ()):
            nodes = zip(tree["left_children"], tree["split_indices"], tree["split_conditions"], strict=True)
            yield from ((feature, threshold) for left, feature, threshold in nodes if left > 0)

    data = json.dumps(file, separators=(",", ":"), ensure_ascii=False).encode()
    width = max(int(parameters["num_class"]), int(parameters.get("num_target", 1)))
    results = table.graph.embed(data, {"width": width, "raw": _needs_softmax(model)}, columns, splits)
    results = [replace(result, dtype="float32") for result in results]
    return links.softmax(results) if _needs_softmax(model) else results


def _booster(model: Any) -> Any:
    """Returns a copy with the trees that `model.predict` uses. Only wrappers stop at the best iteration."""
    is_wrapper = hasattr(model, "get_booster")
    booster = model.get_booster() if is_wrapper else model
    best = booster.attr("best_iteration") if is_wrapper and model.booster != "gblinear" else None
    booster = booster.copy() if best is None else _truncate(booster, int(best) + 1)
    booster.set_attr(scikit_learn=None)
    return booster


def _truncate(booster: Any, rounds: int) -> Any:
    """Returns the first rounds with the training categories, which slicing drops."""
    sliced = booster[:rounds]
    if "c" in (booster.feature_types or ()):
        whole, file = (json.loads(each.save_raw("json")) for each in (booster, sliced))
        if "cats" in _forest(whole):
            _forest(file)["cats"] = _forest(whole)["cats"]
            sliced.load_model(bytearray(json.dumps(file, ensure_ascii=False).encode()))
    return sliced


def _forest(file: dict[str, Any]) -> Any:
    booster = file["learner"]["gradient_booster"]
    return booster.get("gbtree", booster)["model"]


def _sentinel(model: Any) -> float | None:
    missing = getattr(model, "missing", None)
    return None if missing is None or math.isnan(missing) else float(missing)


def _needs_softmax(model: Any) -> bool:
    """Whether the file predicts classes although the wrapper has probabilities."""
    return hasattr(model, "predict_proba") and model.objective == "multi:softmax"


def _categories(encoding: dict[str, Any]) -> Sequence[Category]:
    """Returns the training categories. Empty if unknown, or not ASCII, which older versions truncate."""
    values: list[int] = encoding.get("values", [])
    if "offsets" not in encoding:
        return values
    if not all(0 <= value < 128 for value in values):
        return ()
    return [bytes(values[start:end]).decode() for start, end in pairwise(encoding["offsets"])]

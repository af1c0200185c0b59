"""Reads the names and types of its inputs from a fitted model."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from .. import _moved
from .predictor import is_from
from .signature import Category, DType, Input
from .text import Encoder


def names(model: Any) -> tuple[list[str], bool]:
    """Returns the input names, if their number is known, and whether the model was trained with names."""
    first = _first_step(model)
    if is_from(first, "xgboost"):
        booster = first.get_booster() if hasattr(first, "get_booster") else first
        found, count, prefix = booster.feature_names, booster.num_features(), "f"
    elif is_from(first, "lightgbm"):
        found = (first.booster_ if hasattr(first, "fit") else first).feature_name()
        count, prefix = len(found), "Column_"
    elif is_from(first, "catboost"):
        found = first.feature_names_
        count, prefix = len(found), ""
    else:
        found = getattr(model, "feature_names_in_", None)
        if found is not None:
            return [str(name) for name in found], True
        count, prefix = 1 if takes_documents(model) else getattr(model, "n_features_in_", 0), "x"
    default = [f"{prefix}{index}" for index in range(count)]
    return list(found or default), bool(found) and (found != default or prefix == "f")


def takes_documents(model: Any) -> bool:
    """Whether the model takes a list of strings."""
    return isinstance(model, Encoder) or hasattr(_first_step(model), "build_analyzer")


def with_types(model: Any, inputs: Sequence[Input], typed: set[int]) -> list[Input]:
    """Completes inputs with the model's own categories, and with types for the positions not in `typed`."""
    first, result = _first_step(model), list(inputs)
    for position in _text_positions(first, [each.name for each in inputs]):
        if position not in typed:
            result[position] = replace(result[position], dtype="string")
    if is_from(first, "catboost"):
        for position in first.get_cat_feature_indices():
            if result[position].dtype.startswith("float"):
                result[position] = replace(result[position], dtype="int64")
    for position, values in categories(first, inputs).items():
        result[position] = replace(
            result[position], dtype=_dtype(values), categories=tuple(values), unknown="missing"
        )
    return result


def missing_styles(estimators: Sequence[Any]) -> tuple[dict[str, str], str | None]:
    """How strings were missing in training (`none`, `nan` or `na`), by column name and overall."""
    by_name: dict[str, str] = {}
    learned, imputed = set(), set()
    for estimator in (it for it in estimators if is_from(it, "sklearn") and not hasattr(it, "steps")):
        columns = vars(estimator).get("feature_names_in_", ())
        for position, values in enumerate(vars(estimator).get("categories_", ())):
            styles = (
                {style for value in values[-2:] if (style := _missing_style(value))}
                if values.dtype == object
                else set()
            )
            if len(styles) == 1 and len(columns):
                by_name[str(columns[position])] = min(styles)
            learned |= styles
        if getattr(vars(estimator).get("statistics_"), "dtype", None) == np.dtype(object):
            imputed.add(_missing_style(estimator.missing_values))
    # An imputer that looks for NaN lets None through, to the encoder that has learned it.
    overall = learned or imputed
    return by_name, next(iter(overall)) if len(overall) == 1 else None


def _missing_style(value: object) -> str | None:
    if isinstance(value, float):
        return "nan" if np.isnan(value) else None
    return {"NoneType": "none", "NAType": "na"}.get(type(value).__name__)


def needs_categories(model: Any) -> bool:
    """Whether the model reads the codes of pandas categoricals."""
    return any(is_from(_first_step(model), package) for package in ("xgboost", "lightgbm"))


def _dtype(categories: Sequence[Category]) -> DType:
    kinds: dict[str, DType] = {"U": "string", "i": "int64", "b": "bool"}
    return kinds.get(np.array(categories).dtype.kind, "float64")


def _first_step(model: Any) -> Any:
    """The estimator that receives a wrapper's inputs."""
    if hasattr(model, "steps"):
        return _first_step(next(step for _, step in model.steps if step not in (None, "passthrough")))
    if hasattr(model, "calibrated_classifiers_"):
        return _first_step(model.calibrated_classifiers_[0].estimator)
    kind = type(model).__name__
    if kind == "FrozenEstimator" or "ThresholdClassifier" in kind:
        return _first_step(model.estimator if kind == "FrozenEstimator" else model.estimator_)
    return _first_step(model.best_estimator_) if hasattr(model, "best_estimator_") else model


def _text_positions(step: Any, columns: Sequence[str]) -> Iterator[int]:
    if is_from(step, "catboost"):
        yield from (*step.get_cat_feature_indices(), *step.get_text_feature_indices())
    elif hasattr(step, "build_analyzer"):
        yield 0
    elif hasattr(step, "transformers_"):
        for name, transformer, _ in step.transformers_:
            positions = getattr(step, "_transformer_to_input_indices", {}).get(name, [])
            inner = _text_positions(_first_step(transformer), [columns[each] for each in positions])
            yield from (positions[each] for each in inner if positions)
    elif getattr(step, "_preprocessor", None) is not None:
        yield from _text_positions(step._preprocessor, columns)  # noqa: SLF001 (its encoder has no public name)
    else:
        for position, values in enumerate(getattr(step, "categories_", getattr(step, "statistics_", ()))):
            if any(isinstance(value, str) for value in np.atleast_1d(values)):
                yield position


def categories(model: Any, inputs: Sequence[Input]) -> dict[int, list[Category]]:
    """The pandas categories that an XGBoost or LightGBM model was trained on, by input position."""
    if is_from(model, "xgboost"):
        booster = model.get_booster() if hasattr(model, "get_booster") else model
        if "c" not in (booster.feature_types or ()) or not hasattr(booster, "get_categories"):
            return {}
        known = booster.get_categories(export_to_arrow=True)
        columns = [] if known.empty() else known.to_arrow()
        stored = {index: values for index, (_, values) in enumerate(columns) if values is not None}
        return {index: _xgboost_categories(values, inputs[index]) for index, values in stored.items()}
    if not is_from(model, "lightgbm"):
        return {}
    booster = getattr(model, "booster_", model)
    lists = [np.array(each).tolist() for each in booster.pandas_categorical or ()]
    # LightGBM does not record which columns the lists belong to.
    positions = [index for index, each in enumerate(inputs) if each.categories is not None or each.is_text]
    if lists and len(positions) != len(lists):
        line = booster.model_to_string(num_iteration=1).partition("[categorical_feature: ")[2]
        positions = [int(each) for each in line.partition("]")[0].split(",") if each.isdigit()]
        if len(positions) != len(lists):
            raise ValueError("its categorical columns are unknown without an example that has their dtypes")
    return dict(zip(positions, lists, strict=False))


def _xgboost_categories(stored: pa.Array, spec: Input) -> list[Category]:
    """XGBoost splits non-ASCII names at the wrong offsets, so those must come from the example."""
    if spec.categories is not None and len(spec.categories) == len(stored):
        return list(spec.categories)
    if pa.types.is_string(stored.type) and not stored.buffers()[2].to_pybytes().isascii():
        raise ValueError(f"`{spec.name}` has non-ASCII categories; the example must have its training dtype")
    return list(stored.to_pylist())


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

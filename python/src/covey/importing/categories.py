"""Finds the categories of the fitted estimators within a model, and the inputs that they may belong to.

Earlier steps may rename or change a column, so a match is only a candidate to try or to probe.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from . import trained_inputs
from .arguments import Columns
from .predictor import is_from
from .signature import Category, Input


@dataclass(frozen=True)
class Fitted:
    """The categories of one feature of an estimator."""

    # Empty if the estimator does not record it.
    feature: str
    values: tuple[Category, ...]
    # Whether they were those of a pandas categorical, in that order.
    is_dtype: bool

    def is_named_after(self, spec: Input) -> bool:
        """Whether its feature has the name of this input."""
        return _is_named_after(self.feature, spec)

    def fits(self, spec: Input) -> bool:
        """Whether the input can hold these values."""
        return not spec.is_wide and all(isinstance(each, str) == spec.is_text for each in self.values)


def find(estimators: Sequence[Any], inputs: Sequence[Input]) -> list[Fitted]:
    """The categories of all boosted trees and encoders."""
    found: list[Fitted] = []
    for estimator in estimators:
        # An unfitted template has none.
        with suppress(Exception):
            if is_from(estimator, "xgboost") or is_from(estimator, "lightgbm"):
                found.extend(_of_booster(estimator, inputs))
            elif is_from(estimator, "sklearn"):
                found.extend(_of_encoder(estimator))
    return [each for each in dict.fromkeys(found) if each.values]


def candidates(fitted: Sequence[Fitted], spec: Input, seen: Collection[Category]) -> list[Fitted]:
    """Those with the input's name, and then those with one of the values `seen`, longest first."""
    values = set(seen)
    related = (it for it in fitted if it.is_named_after(spec) or not values.isdisjoint(it.values))
    return sorted(
        (it for it in related if it.fits(spec)), key=lambda it: (not it.is_named_after(spec), -len(it.values))
    )


def to_probe(fitted: Sequence[Fitted], inputs: Sequence[Input], rows: Columns) -> list[list[Category]]:
    """The categories that the model may know, for each input."""
    found = []
    for spec, column in zip(inputs, rows, strict=True):
        seen = spec.categories or (column.tolist() if spec.is_text else ())
        values = (value for each in candidates(fitted, spec, seen) for value in each.values)
        found.append(list(dict.fromkeys(values)))
    return found


def as_trained(fitted: Sequence[Fitted], spec: Input) -> Input:
    """Makes a plain input a categorical, if an estimator was trained on one with its name."""
    named = [each for each in fitted if each.is_dtype and each.is_named_after(spec) and each.fits(spec)]
    if spec.categories is not None or not named:
        return spec
    return replace(spec, categories=named[0].values, unknown="kept")


def _is_named_after(feature: str, spec: Input) -> bool:
    """A `ColumnTransformer` adds a prefix, and LightGBM replaces spaces."""
    return f"__{feature}".replace(" ", "_").endswith(f"__{spec.name}".replace(" ", "_"))


def _of_booster(booster: Any, inputs: Sequence[Input]) -> Iterator[Fitted]:
    names, _ = trained_inputs.names(booster)
    categorical = [each for each in inputs if each.categories is not None or each.is_text]
    features = [next((it for it in categorical if _is_named_after(name, it)), Input(name)) for name in names]
    try:
        by_position = trained_inputs.categories(booster, features)
    except ValueError:
        # LightGBM may not show which columns are categorical.
        lists = getattr(getattr(booster, "booster_", booster), "pandas_categorical", ())
        yield from (Fitted("", tuple(np.array(each).tolist()), is_dtype=True) for each in lists)
    else:
        yield from (Fitted(names[at], tuple(values), is_dtype=True) for at, values in by_position.items())


def _of_encoder(encoder: Any) -> Iterator[Fitted]:
    names = vars(encoder).get("feature_names_in_", ())
    for position, values in enumerate(vars(encoder).get("categories_", ())):
        present = tuple(each for each in values.tolist() if _is_category(each))
        yield Fitted(str(names[position]) if len(names) else "", present, is_dtype=False)


def _is_category(value: object) -> bool:
    return isinstance(value, (str, int)) or (isinstance(value, float) and bool(np.isfinite(value)))

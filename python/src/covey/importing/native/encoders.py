"""Converts scikit-learn's category encoders to lookups."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import numpy as np

from .graph import Column, Table


def one_hot(encoder: Any, table: Table) -> Table:
    """Converts a OneHotEncoder."""
    columns: list[Column] = []
    dtype = np.dtype(encoder.dtype).name
    for feature, (column, categories) in enumerate(zip(table.columns, encoder.categories_, strict=True)):
        codes, infrequent = _grouped_codes(encoder, feature)
        unknown = math.nan if encoder.handle_unknown == "error" else -1
        if encoder.handle_unknown in ("infrequent_if_exist", "warn") and infrequent is not None:
            unknown = infrequent
        encoded = _encode(column, categories, codes, unknown)
        if encoder.handle_unknown == "error":
            table.graph.require_finite([encoded])
        kept = set(codes)
        if encoder.drop_idx_ is not None and encoder.drop_idx_[feature] is not None:
            kept.remove(codes[encoder.drop_idx_[feature]])
        columns.extend(replace(encoded.combine("equal", code), dtype=dtype) for code in sorted(kept))
    return Table(columns, encoder.sparse_output)


def ordinal(encoder: Any, table: Table) -> Table:
    """Converts an OrdinalEncoder."""
    columns = []
    dtype = np.dtype(encoder.dtype).name
    for feature, (column, categories) in enumerate(zip(table.columns, encoder.categories_, strict=True)):
        codes, _ = _grouped_codes(encoder, feature)
        if is_nan(categories[-1]):
            codes[len(categories) - 1 :] = [encoder.encoded_missing_value]
        is_strict = encoder.handle_unknown == "error"
        if is_strict:
            table.graph.require_finite([_encode(column, categories, [0] * len(codes), math.nan)])
        encoded = _encode(column, categories, codes, math.nan if is_strict else encoder.unknown_value)
        columns.append(replace(encoded, dtype=dtype))
    return Table(columns)


def target(encoder: Any, table: Table) -> Table:
    """Converts a TargetEncoder, which has one column per class for a multiclass target."""
    means = np.atleast_1d(encoder.target_mean_)
    columns = []
    for index, encoding in enumerate(encoder.encodings_):
        feature, output = divmod(index, len(means))
        columns.append(_encode(table.columns[feature], encoder.categories_[feature], encoding, means[output]))
    return Table(columns)


def _grouped_codes(encoder: Any, feature: int) -> tuple[list[int], int | None]:
    """Returns each category's code, and the code that infrequent categories share."""
    mappings = getattr(encoder, "_default_to_infrequent_mappings", None)
    if not encoder._infrequent_enabled or mappings is None or mappings[feature] is None:  # noqa: SLF001
        return list(range(len(encoder.categories_[feature]))), None
    return mappings[feature].tolist(), int(mappings[feature].max())


def _encode(column: Column, categories: Any, values: Iterable[float], unknown: float) -> Column:
    entries, missing = {}, unknown
    for category, value in zip(categories.tolist(), values, strict=True):
        if category is not None and not is_nan(category):
            entries[category] = value
        elif (category is None) == column.missing_as_none:
            missing = value
    if not column.is_text and categories.dtype != object:
        Table([column]).validated(allow_nan=True)
    return column.lookup(entries, missing, unknown)


def is_nan(value: Any) -> bool:
    """Whether a value of any type is NaN."""
    return isinstance(value, float | np.floating) and math.isnan(value)

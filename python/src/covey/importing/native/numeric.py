"""Converts scikit-learn's imputers and numeric transformers.

The operations have the same order and precision as in scikit-learn, because a tree may split on the last bit.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import numpy as np

from . import encoders, links
from .conversion import unsupported
from .graph import Column, Table


def impute(imputer: Any, table: Table) -> Table:
    """Converts a SimpleImputer."""
    sources = _imputer_inputs(imputer, table)
    columns = []
    for column, statistic in zip(sources, imputer.statistics_, strict=True):
        if encoders.is_nan(statistic) and not imputer.keep_empty_features:
            continue
        if column.is_text != isinstance(statistic, str):
            raise unsupported(imputer, f"the fill value {statistic!r} for a {column.dtype} column")
        if column.is_text:
            is_filled = column.fill is None and _detects_missing(imputer, column)
            columns.append(replace(column, fill=statistic) if is_filled else column)
        else:
            value = np.asarray(statistic).astype(getattr(imputer, "_fill_dtype", float))
            columns.append(column.combine("coalesce", float(value)))
    if imputer.add_indicator:
        columns += [_is_missing(imputer, sources[feature]) for feature in imputer.indicator_.features_]
    return Table(columns).as_array()


def indicate_missing(indicator: Any, table: Table) -> Table:
    """Converts a MissingIndicator."""
    masks = [_is_missing(indicator, column) for column in _imputer_inputs(indicator, table)]
    if indicator.error_on_new:
        others = (mask for feature, mask in enumerate(masks) if feature not in indicator.features_)
        table.graph.require_finite(mask.combine("missing_if", 1) for mask in others)
    return Table([masks[feature] for feature in indicator.features_], indicator.sparse is True)


def standard_scale(scaler: Any, table: Table) -> Table:
    """Converts a StandardScaler."""
    centers, scales = scaler.mean_ if scaler.with_mean else None, scaler.scale_
    if not table.is_sparse and _rounds_statistics(type(scaler)):
        centers, scales = (None if each is None else each.tolist() for each in (centers, scales))
    return _scale(table, centers, scales)


def robust_scale(scaler: Any, table: Table) -> Table:
    """Converts a RobustScaler."""
    return _scale(table, None if table.is_sparse else scaler.center_, scaler.scale_)


def max_abs_scale(scaler: Any, table: Table) -> Table:
    """Converts a MaxAbsScaler."""
    scaled = _scale(table, None, scaler.scale_)
    if getattr(scaler, "clip", False):
        return replace(scaled, columns=[column.clip(-1, 1) for column in scaled.columns])
    return scaled


def min_max_scale(scaler: Any, table: Table) -> Table:
    """Converts a MinMaxScaler."""
    columns = _in_place(table.validated(allow_nan=True), "multiply", scaler.scale_)
    columns = _in_place(columns, "add", scaler.min_)
    return Table([column.clip(*scaler.feature_range) for column in columns] if scaler.clip else columns)


def binarize(binarizer: Any, table: Table) -> Table:
    """Converts a Binarizer."""
    columns = [each.combine("greater", binarizer.threshold).astype(each.dtype) for each in table.validated()]
    return Table(columns, table.is_sparse)


def discretize(discretizer: Any, table: Table) -> Table:
    """Converts a KBinsDiscretizer."""
    sources = table.validated("" if discretizer.dtype is None else np.dtype(discretizer.dtype).name)
    columns = []
    for column, edges in zip(sources, discretizer.bin_edges_, strict=True):
        code = sum((column.at_least(edge) for edge in edges[1:-1]), table.graph.constant(0))
        if discretizer.encode == "ordinal":
            columns.append(code)
        else:
            columns.extend(code.combine("equal", index) for index in range(len(edges) - 1))
    return Table([each.astype(sources[0].dtype) for each in columns], discretizer.encode == "onehot")


def polynomial(features: Any, table: Table) -> Table:
    """Converts PolynomialFeatures."""
    sources = table.validated()
    one = table.graph.constant(1, sources[0].dtype)
    columns = []
    for powers in features.powers_:
        product = one
        for feature in np.repeat(np.arange(len(sources)), powers)[::-1]:
            product = sources[feature] if product is one else product * sources[feature]
        columns.append(product)
    return Table(columns, table.is_sparse)


def normalize(normalizer: Any, table: Table) -> Table:
    """Converts a Normalizer."""
    columns = table.validated()
    if normalizer.norm == "l2":
        norm = links.total([column * column for column in columns]).apply("sqrt")
    else:
        sizes = [column.apply("abs") for column in columns]
        norm = links.total(sizes) if normalizer.norm == "l1" else links.largest(sizes)
    is_scaled = norm if table.is_sparse else norm.at_least(10 * float(np.finfo(norm.dtype).eps))
    return Table([is_scaled.select(column / norm, column) for column in columns], table.is_sparse)


def project(projection: Any, table: Table) -> Table:
    """Converts a PCA or TruncatedSVD."""
    weights = projection.components_
    offsets = -(projection.mean_ @ weights.T) if hasattr(projection, "mean_") else 0
    columns = table.graph.linear(table.validated(), weights, offsets)
    if getattr(projection, "whiten", False):
        scales = np.sqrt(projection.explained_variance_)
        columns = _in_place(columns, "divide", np.maximum(scales, np.finfo(scales.dtype).eps))
    return Table(columns)


def _imputer_inputs(imputer: Any, table: Table) -> list[Column]:
    """Returns the validated columns, with NaN in place of `missing_values`."""
    if table.is_sparse:
        raise unsupported(imputer, "sparse input")
    sentinel, columns = imputer.missing_values, list(table.as_array().columns)
    has_text = any(column.is_text for column in columns)
    if encoders.is_nan(sentinel) or type(sentinel).__name__ == "NAType":
        return columns if has_text else table.validated(allow_nan=True)
    if sentinel is None and all(column.is_text for column in columns):
        return columns
    if has_text or sentinel is None:
        raise unsupported(imputer, f"missing_values={sentinel!r}")
    return [column.combine("missing_if", sentinel) for column in table.validated()]


def _detects_missing(imputer: Any, column: Column) -> bool:
    """Whether `missing_values` matches the column's missing values. `pandas.NA` matches NaN and `None`."""
    sentinel = imputer.missing_values
    return type(sentinel).__name__ == "NAType" or (sentinel is None) == column.missing_as_none


def _is_missing(imputer: Any, column: Column) -> Column:
    missing = float(_detects_missing(imputer, column))
    mask = column.lookup({}, missing, unknown=0) if column.is_text else column.apply("is_missing")
    return replace(mask, dtype="bool")


def _scale(table: Table, centers: Any, scales: Any) -> Table:
    columns = table.validated(allow_nan=True)
    if centers is not None:
        columns = _in_place(columns, "subtract", centers)
    if scales is not None:
        function, operands = ("multiply", 1 / scales) if table.is_sparse else ("divide", scales)
        columns = _in_place(columns, function, operands)
    return Table(columns, table.is_sparse)


def _in_place(columns: list[Column], function: str, operands: Any) -> list[Column]:
    pairs = zip(columns, operands, strict=True)
    return [column.combine(function, operand).astype(column.dtype) for column, operand in pairs]


def _rounds_statistics(scaler_class: Any) -> bool:
    """Whether the installed StandardScaler rounds its statistics to the type of its input."""
    scaler = scaler_class(with_std=False).fit([[math.pi]])
    return not np.asarray(scaler.transform(np.array([[math.pi]], dtype="float32"))).any()

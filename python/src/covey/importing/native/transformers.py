"""Converts scikit-learn transformers and their compositions."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from . import encoders, numeric
from .conversion import UnsupportedError, sklearn_class, unsupported
from .graph import Table

_FUNCTIONS = ("abs", "sqrt", "exp", "expm1", "log", "log1p")
_SELECTORS = (
    "GenericUnivariateSelect",
    "RFE",
    "RFECV",
    "SelectFdr",
    "SelectFpr",
    "SelectFromModel",
    "SelectFwe",
    "SelectKBest",
    "SelectPercentile",
    "SequentialFeatureSelector",
    "VarianceThreshold",
)


def transform(transformer: Any, table: Table) -> Table:
    """Records the steps of `transformer.transform`."""
    if transformer is None or transformer == "passthrough":
        return table
    convert = _CONVERTERS.get(sklearn_class(transformer))
    if convert is None:
        raise unsupported(transformer)
    return convert(transformer, table)


def chain(steps: Sequence[tuple[str, Any]], table: Table) -> Table:
    """Applies the named steps of a Pipeline in order."""
    for _, step in steps:
        table = transform(step, table)
    return table


def apply_function(function: Any, arguments: Any, table: Table) -> Table:
    """Applies the function of a FunctionTransformer."""
    if function is None:
        return table
    name = next((name for name in _FUNCTIONS if function is getattr(np, name)), None)
    if name is None or arguments or table.is_sparse:
        name = getattr(function, "__name__", type(function).__name__)
        raise UnsupportedError(f"FunctionTransformer with the function `{name}` has no native implementation")
    return Table([column.apply(name) for column in table.columns], names=table.names)


def allows_nan(estimator: Any) -> bool:
    """Whether an estimator accepts missing values in the installed scikit-learn version."""
    if hasattr(estimator, "__sklearn_tags__"):
        return bool(estimator.__sklearn_tags__().input_tags.allow_nan)
    return bool(estimator._get_tags()["allow_nan"])  # noqa: SLF001


def _function(transformer: Any, table: Table) -> Table:
    if transformer.validate:
        table = Table(table.validated(), table.is_sparse)
    return apply_function(transformer.func, transformer.kw_args, table)


def _by_column(transformer: Any, table: Table) -> Table:
    fitted_names = getattr(transformer, "feature_names_in_", ())
    by_name = dict(zip(table.names, table.columns, strict=False))
    is_named = any(name in by_name for name in fitted_names)
    parts = {}
    for name, part, _ in transformer.transformers_:
        positions = transformer._transformer_to_input_indices[name]  # noqa: SLF001
        if part != "drop" and len(positions):
            columns = [by_name[fitted_names[each]] if is_named else table.columns[each] for each in positions]
            parts[name] = transform(part, Table(columns, table.is_sparse))
    return _concatenate(transformer, parts, is_sparse=transformer.sparse_output_)


def _union(union: Any, table: Table) -> Table:
    parts = {name: transform(part, table) for name, part in union.transformer_list if part != "drop"}
    return _concatenate(union, parts, is_sparse=any(part.is_sparse for part in parts.values()))


def _concatenate(transformer: Any, parts: dict[str, Table], *, is_sparse: bool) -> Table:
    weights = transformer.transformer_weights or {}
    if is_sparse and 0 in weights.values():
        # The matrix would store zeros, which XGBoost distinguishes from absent entries.
        raise unsupported(transformer, "sparse output and a weight of 0")
    columns = [
        column * weights[name] if name in weights else column
        for name, part in parts.items()
        for column in part.columns
    ]
    table = Table(columns, is_sparse)
    return table if _returns_frame(transformer) else table.as_array()


def _select(selector: Any, table: Table) -> Table:
    columns = table.columns if _returns_frame(selector) or allows_nan(selector) else table.validated()
    if not _returns_frame(selector):
        columns = Table(columns).as_array().columns
    return Table([columns[index] for index in selector.get_support(indices=True)], table.is_sparse)


def _returns_frame(transformer: Any) -> bool:
    from sklearn import get_config

    settings = getattr(transformer, "_sklearn_output_config", {})
    return bool(settings.get("transform", get_config()["transform_output"]) != "default")


_CONVERTERS: dict[str, Callable[[Any, Table], Table]] = {
    "Pipeline": lambda pipeline, table: chain(pipeline.steps, table),
    "FrozenEstimator": lambda frozen, table: transform(frozen.estimator, table),
    "ColumnTransformer": _by_column,
    "FeatureUnion": _union,
    "FunctionTransformer": _function,
    "OneHotEncoder": encoders.one_hot,
    "OrdinalEncoder": encoders.ordinal,
    "TargetEncoder": encoders.target,
    "SimpleImputer": numeric.impute,
    "MissingIndicator": numeric.indicate_missing,
    "StandardScaler": numeric.standard_scale,
    "RobustScaler": numeric.robust_scale,
    "MaxAbsScaler": numeric.max_abs_scale,
    "MinMaxScaler": numeric.min_max_scale,
    "Binarizer": numeric.binarize,
    "KBinsDiscretizer": numeric.discretize,
    "PolynomialFeatures": numeric.polynomial,
    "Normalizer": numeric.normalize,
    "PCA": numeric.project,
    "TruncatedSVD": numeric.project,
    **dict.fromkeys(_SELECTORS, _select),
}

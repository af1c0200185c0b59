"""Translates an on-demand view to the parts of a feature service."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ..expressions.expression import INTEGERS, Expression, Variable, walk
from .checking import Checker, to_sql
from .functions import UntranslatableError, read_function
from .operations import hides_infinity
from .values import data_type, is_native


@dataclass(frozen=True)
class Input:
    """A value that the function can read."""

    variable: Variable
    # The projection that selects it, or None for a request feature.
    projection: Any = None


@dataclass(frozen=True)
class OnDemandFeature:
    """A transformation, and the inputs that it reads."""

    sql: str
    inputs: list[Input]


def translate_view(
    view: Any, columns: Mapping[str, Mapping[str, str]], checker: Checker
) -> dict[str, OnDemandFeature]:
    """The features of an on-demand view. `columns` has the types of the translated views' features."""
    if getattr(view, "write_to_online_store", False):
        raise UntranslatableError("it transforms rows when they are written; transform them before a push")
    if getattr(view, "aggregations", None):
        raise UntranslatableError("it aggregates across the rows of a request")
    if view.mode not in ("pandas", "python"):
        raise UntranslatableError(f"its mode is `{view.mode}`")
    inputs = _inputs(view, columns)
    variables = {name: it.variable for name, it in inputs.items()}
    full_names = {
        f"{it.projection.name}__{name}": it.variable for name, it in inputs.items() if it.projection
    }
    has_lists = view.mode == "python" and not view.singleton
    results = read_function(view.feature_transformation.udf, variables | full_names, has_lists=has_lists)
    outputs = {it.name: _as_declared(it, results) for it in view.features}
    checker.check(view, variables, outputs)
    # Sample rows may miss the value that makes a divisor zero. Python's own numbers raise an exception there.
    for name in (name for name, it in outputs.items() if view.mode == "pandas" and hides_infinity(it)):
        raise UntranslatableError(f"`{name}` tests or limits a quotient or logarithm, which may be infinite")
    features = {}
    for name, node in outputs.items():
        read = dict.fromkeys(it.name for it in walk(node) if isinstance(it, Variable))
        features[name] = OnDemandFeature(to_sql(node), [inputs[it] for it in read])
    return features


def _inputs(view: Any, columns: Mapping[str, Mapping[str, str]]) -> dict[str, Input]:
    """The inputs that Covey has, by their names in the function."""
    found = []
    for projection in view.source_feature_view_projections.values():
        if projection.name not in columns:
            raise UntranslatableError(f"its source `{projection.name}` is not translated")
        types = columns[projection.name]
        selected = [it.name for it in projection.features] or projection.desired_features or types
        prefix = "__".join(filter(None, (projection.name_alias, projection.name)))
        variables = (Variable(it, types[it], it, f"{prefix}__{it}") for it in selected if it in types)
        found += [Input(it, projection) for it in variables]
    for source in view.source_request_sources.values():
        for each in (it for it in source.schema if is_native(it.dtype.to_value_type())):
            kind = data_type(each.dtype.to_value_type())
            found.append(Input(Variable(each.name, kind, each.name, each.name)))
    inputs: dict[str, Input] = {}
    for each in found:
        if inputs.setdefault(each.variable.name, each).variable.column != each.variable.column:
            raise UntranslatableError(f"two of its sources have a feature `{each.variable.name}`")
    return inputs


def _as_declared(feature: Any, results: Mapping[str, Expression]) -> Expression:
    """A result with the type that the view declares."""
    kind = feature.dtype.to_value_type()
    if not is_native(kind):
        raise UntranslatableError(f"Covey has no type for {feature.dtype} of `{feature.name}`")
    if feature.name not in results:
        raise UntranslatableError(f"its function does not return `{feature.name}`")
    result = results[feature.name]
    declared = data_type(kind)
    if result.type == declared:
        return result
    if declared in ("int64", "float64") and result.type in (*INTEGERS, "float64", "bool"):
        return result.cast(declared)
    raise UntranslatableError(f"`{feature.name}` is declared as {declared}, but is {result.type}")

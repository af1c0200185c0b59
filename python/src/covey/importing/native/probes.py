"""Finds the input values at which a pipeline's behavior changes, by inverting its steps."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from typing import Any

import numpy as np

from .graph import Graph

# Maximum thresholds per column of a tree model.
_THRESHOLDS_MAX = 64
# Larger thresholds only separate missing values, and overflow float32.
_MAGNITUDE_MAX = 1e37
_INVERSES: dict[str, Any] = {
    "add": np.subtract,
    "subtract": np.add,
    "multiply": np.divide,
    "divide": np.multiply,
    "sqrt": np.square,
    "exp": np.log,
    "expm1": np.log1p,
    "log": np.exp,
    "log1p": np.expm1,
}


def trace(graph: Graph) -> dict[int, list[float | str]]:
    """Returns the sentinels, categories and thresholds of each input."""
    values = _thresholds(graph)
    constants = {
        index: value for index, kind, value in graph.steps if kind == "constant" and value is not None
    }
    with np.errstate(all="ignore"):
        for index, kind, arguments in reversed(graph.steps):
            results = values.pop(index, [])
            if kind == "lookup":
                entries = arguments.get("strings") or arguments.get("numbers", ())
                values[arguments["column"]][:0] = [category for category, _ in entries]
            elif kind == "unary" or (kind == "binary" and arguments[2] in constants):
                function, source, *operands = arguments
                values[source][:0] = _invert(function, results, [constants[each] for each in operands])
    return {
        index: [each for each in dict.fromkeys(found) if isinstance(each, str) or abs(each) < _MAGNITUDE_MAX]
        for index, found in values.items()
        if index < len(graph.inputs) and found
    }


def _thresholds(graph: Graph) -> defaultdict[int, list[Any]]:
    found = defaultdict(set)
    for columns, splits in graph.splits:
        # Verification does not depend on thresholds being available.
        with suppress(Exception):
            for position, threshold in splits():
                if abs(threshold) < _MAGNITUDE_MAX:
                    found[columns[position].index].add(float(threshold))
    sampled = {index: sorted(each)[:: len(each) // _THRESHOLDS_MAX + 1] for index, each in found.items()}
    return defaultdict(list, sampled)


def _invert(function: str, results: list[float], operands: list[float]) -> list[float]:
    if function in _INVERSES:
        return list(_INVERSES[function](results, *operands).tolist())
    if function in ("equal", "greater", "is_missing", "power", "logistic"):
        return operands
    return operands + results if function == "missing_if" else results

"""Tests whether a random model returns its outputs in the order of its rows.

The same rows are scored several times, alternating between two orders. If outputs stay with their rows,
the calls cannot be told apart by their order, whatever the noise or the clock adds.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pyarrow as pa

from ..values.columns import is_list
from .arguments import Columns, take
from .predictor import Predictor
from .recorded import magnitude
from .results import Outputs

# Calls in each order. With this many, they rarely separate by chance.
_CALLS = 10
# The number of outputs that are compared, among those of a wide model.
_NUMBERS_MAX = 16
# Ranks that differ by less than this share of the rows may be due to rounding.
_SHIFT_MIN = 0.01
# The decimal places that count, relative to the usual difference between two rows.
_DIGITS = 3


def is_kept(predictor: Predictor, rows: Columns, count: int) -> bool:
    """Whether the outputs of `count` of these rows are independent of their order."""
    random = np.random.default_rng(0)
    sample = np.resize(random.permutation(len(rows[0])), count)
    orders = [random.permutation(count), random.permutation(count)]
    calls = []
    for order in orders * _CALLS:
        try:
            outputs = predictor.predict(take(rows, sample[order]))
        except Exception:
            # A model may reject unsorted or repeated rows, which a call with one row never has.
            return False
        calls.append([_ranks(each) for each in _values(outputs.take(np.argsort(order)))])
    return not any(_separates(np.array(output)) for output in zip(*calls, strict=True))


def _values(outputs: Outputs) -> Iterator[Any]:
    """One sortable value per row, for each output."""
    width = outputs.numbers.shape[1]
    yield from outputs.numbers.T[:: width // _NUMBERS_MAX + 1]
    for column in outputs.columns:
        values = column.to_pylist()
        kind = column.type
        if is_list(kind):
            values = [each[0] if each else None for each in values]
            kind = kind.value_type
        is_number = pa.types.is_floating(kind) or pa.types.is_integer(kind)
        yield np.array(values, dtype=float) if is_number else np.array([repr(each) for each in values])


def _ranks(values: Any) -> Any:
    """Ranks from 0 to 1, which outliers and a shift of all values do not change."""
    if values.dtype == float:
        # The last bits of a sum may depend on the position of its row.
        values = np.round(values / (magnitude(np.diff(values)) or 1.0), _DIGITS)
    return np.searchsorted(np.sort(values), values) / len(values)


def _separates(calls: Any) -> bool:
    """Whether every call is closer to those with its own order than to the others."""
    distances = ((calls[:, None] - calls[None]) ** 2).mean(axis=2)
    orders = np.arange(len(calls)) % 2
    is_same = orders[:, None] == orders[None]
    own = (distances * is_same).sum(axis=1) / (_CALLS - 1)
    other = (distances * ~is_same).sum(axis=1) / _CALLS
    return bool((other > own + _SHIFT_MIN**2).all())

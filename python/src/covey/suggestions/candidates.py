"""Candidate features. Each has local values, and an expression for which a node serves the same values."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypeAlias

import numpy as np
import pyarrow as pa

from .arrays import Floats, Integers
from .history import History
from .windows import DAY, HOUR, NotReproducibleError, Windows, can_aggregate

if TYPE_CHECKING:
    from ..expressions.events import Events
    from ..expressions.expression import Expression

# 1 January 1970 was a Thursday, and Sunday is 0.
_FIRST_WEEKDAY = 4
_CACHED_AGGREGATES = 128
_EXACT_INTEGERS = 2.0**53


@dataclass(frozen=True)
class Own:
    """A column of the event itself."""

    column: str


@dataclass(frozen=True)
class Calendar:
    """A field of the event's time, in UTC."""

    field: Literal["hour", "weekday"]


@dataclass(frozen=True)
class Window:
    """An aggregate of earlier events: of all, of a column, or of those whose column equals a value."""

    keys: tuple[str, ...]
    function: str
    window: str
    column: str | None = None
    equals: str | int | None = None
    # A second column that multiplies the first.
    factor: str | None = None
    # If set, the function is `mean`, of only this many of the latest values.
    last: int | None = None


@dataclass(frozen=True)
class Contrast:
    """A ratio or a difference."""

    left: Own | Window
    operator: Literal["/", "-"]
    right: Own | Window


Candidate: TypeAlias = Own | Calendar | Window | Contrast


def keys_of(candidate: Candidate) -> tuple[str, ...]:
    """The keys of the view that a candidate needs; empty if it needs none."""
    if isinstance(candidate, Contrast):
        return keys_of(candidate.right)
    return candidate.keys if isinstance(candidate, Window) else ()


def to_expression(candidate: Candidate, events: Events) -> Expression:
    """The expression that a user would write."""
    if isinstance(candidate, Own):
        return events[candidate.column]
    if isinstance(candidate, Calendar):
        return events[events.time].hour() if candidate.field == "hour" else events[events.time].weekday()
    if isinstance(candidate, Contrast):
        left, right = to_expression(candidate.left, events), to_expression(candidate.right, events)
        return left / right if candidate.operator == "/" else left - right
    group, column, equals = events.by(*candidate.keys), candidate.column, candidate.equals
    source: object = group
    if candidate.factor is not None:
        source = group[events[column] * events[candidate.factor]]
    elif column is not None:
        source = group[column] if equals is None else group.where(events[column] == equals)
    aggregate: Expression = getattr(source, candidate.function)(candidate.last or candidate.window)
    return aggregate


class Evaluator:
    """Computes candidates for some rows of a history."""

    def __init__(self, history: History, rows: Integers) -> None:
        self._history, self._rows = history, rows
        self._windows: dict[tuple[str, ...], Windows] = {}
        # The operands of a ratio are usually candidates themselves.
        self._recent: dict[Window, Floats] = {}

    def is_categorical(self, candidate: Candidate) -> bool:
        """Whether its values are the codes of strings."""
        return isinstance(candidate, Own) and pa.types.is_string(self._history.table[candidate.column].type)

    def values(self, candidate: Candidate) -> Floats:
        """The value for each row. May raise `NotReproducibleError`."""
        if isinstance(candidate, Own):
            return self._column(candidate.column)[self._rows]
        if isinstance(candidate, Calendar):
            times = self._history.time[self._rows]
            fields = times // HOUR % 24 if candidate.field == "hour" else (times // DAY + _FIRST_WEEKDAY) % 7
            return fields.astype(np.float64)
        if isinstance(candidate, Contrast):
            left, right = self.values(candidate.left), self.values(candidate.right)
            with np.errstate(all="ignore"):
                values = left / right if candidate.operator == "/" else left - right
            return np.where(np.isfinite(values), values, np.nan)
        if candidate not in self._recent:
            if len(self._recent) == _CACHED_AGGREGATES:
                del self._recent[next(iter(self._recent))]
            self._recent[candidate] = self._aggregate(candidate)
        return self._recent[candidate]

    def _aggregate(self, candidate: Window) -> Floats:
        if candidate.keys not in self._windows:
            self._windows[candidate.keys] = Windows(self._history, candidate.keys, self._rows)
        windows = self._windows[candidate.keys]
        inputs = self._inputs(candidate)
        if candidate.last and inputs is not None:
            return windows.mean_of_latest(candidate.last, inputs)
        return windows.aggregate(candidate.function, candidate.window, inputs)

    def _inputs(self, window: Window) -> Floats | None:
        if window.column is None:
            return None
        if window.factor is not None:
            return self._product(window.column, window.factor)
        if window.equals is not None:
            code = self._history.categories(window.column).index(window.equals)
            return np.where(self._history.codes(window.column) == code, 1.0, np.nan)
        return self._codes(window.column) if window.function == "n_unique" else self._column(window.column)

    def _product(self, first: str, second: str) -> Floats:
        with np.errstate(all="ignore"):
            values = self._column(first) * self._column(second)
        are_integers = all(pa.types.is_integer(self._history.table[it].type) for it in (first, second))
        if not can_aggregate(values) or (are_integers and (np.abs(values) >= _EXACT_INTEGERS).any()):
            raise NotReproducibleError
        return values

    def _column(self, name: str) -> Floats:
        return self._codes(name) if self.is_categorical(Own(name)) else self._history.numbers(name)

    def _codes(self, name: str) -> Floats:
        codes = self._history.codes(name)
        return np.where(codes < 0, np.nan, codes)

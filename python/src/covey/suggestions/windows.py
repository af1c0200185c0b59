"""Computes window aggregates for many examples at once, with the values that a node serves.

With the examples ordered by entity and time, those that see one version of an event are a contiguous range.
Late arrivals, corrections and deletions only move its ends. An aggregate combines the ranges that cover an
example.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from ..values.durations import duration_micros
from .arrays import Floats, Integers, Mask
from .history import History

LIFETIME = "lifetime"
SECOND = 1_000_000
HOUR = 3_600 * SECOND
DAY = 24 * HOUR
# Above this, a node only estimates the number of distinct values.
_DISTINCT_MAX = 1_024
# A view rejects larger values in an aggregated column.
_MAGNITUDE_MAX = 1e290
# The versions to look through for an example's latest values. Late and replaced ones are passed over.
_LOOKBACK_MAX = 200


class NotReproducibleError(Exception):
    """A node's value does not follow from the versions of the events, so the candidate is not used."""


class _Ranges(NamedTuple):
    """Versions, each with the examples from `start` to before `end` that see it."""

    rows: Integers
    start: Integers
    end: Integers


class Windows:
    """The aggregates of one set of keys, as of the examples' times. A null key gives null."""

    def __init__(self, history: History, keys: tuple[str, ...], examples: Integers) -> None:
        self._history, self._size = history, len(examples)
        entities = history.entities(keys)
        self._example_times = history.time[examples]
        self._times, ranks = np.unique(self._example_times, return_inverse=True)
        stride = len(self._times) + 1
        places = entities[examples] * stride + ranks
        order = np.argsort(places)
        self._places = places[order]
        self._positions = np.where(entities[examples] < 0, self._size, np.argsort(order))
        rows = np.flatnonzero(history.exists & (entities >= 0))
        rows = rows[np.lexsort((history.created[rows], history.time[rows], entities[rows]))]
        self._bases = entities * stride
        start = self._first_after(rows, np.maximum(history.time[rows], history.created[rows]))
        self._lifetime = _nonempty(rows, start, self._first_after(rows, history.replaced[rows]))
        self._cached = {LIFETIME: self._lifetime}

    def aggregate(self, function: str, window: str, values: Floats | None) -> Floats:
        """Applies a function to the non-null `values` of the versions, or to all versions."""
        ranges = self._ranges(window)
        if values is not None:
            ranges, values = _with_values(ranges, values)
        if function in ("time_since_last", "time_since_first"):
            sign = 1.0 if function == "time_since_last" else -1.0
            times = sign * self._max(ranges, sign * self._history.time[ranges.rows])
            return (self._example_times - times) / SECOND
        if function == "count" or values is None:
            return self._total(ranges)
        return self._of_values(function, ranges, values)

    def mean_of_latest(self, count: int, values: Floats) -> Floats:
        """The mean of the latest non-null values. All examples step back through the versions together."""
        ranges, values = _with_values(self._lifetime, values)
        may_split_tie = self._ties(ranges, values)
        # The newest version before each example, and the oldest version of its entity.
        occurred = self._first_after(ranges.rows, self._history.time[ranges.rows])
        positions = np.arange(self._size)
        cursors = np.searchsorted(occurred, positions, "right") - 1
        bases = self._places - self._places % (len(self._times) + 1)
        oldest = np.searchsorted(self._bases[ranges.rows], bases)
        sums, counts = np.zeros(self._size + 1), np.zeros(self._size + 1)
        for _ in range(_LOOKBACK_MAX):
            positions = positions[(cursors[positions] >= oldest[positions]) & (counts[positions] < count)]
            if not len(positions):
                return self._by_example(sums / np.where(counts > 0, counts, np.nan))
            versions = cursors[positions]
            is_seen = (ranges.start[versions] <= positions) & (positions < ranges.end[versions])
            sums[positions] += np.where(is_seen, values[versions], 0)
            counts[positions] += is_seen
            if may_split_tie[versions[counts[positions] == count]].any():
                break
            cursors[positions] -= 1
        raise NotReproducibleError

    def _ties(self, ranges: _Ranges, values: Floats) -> Mask:
        """Marks the versions of an entity that share both their times, but not their value."""
        is_tied = np.ones(max(len(values) - 1, 0), bool)
        for each in (self._bases, self._history.time, self._history.created):
            is_tied &= np.diff(each[ranges.rows]) == 0
        ties = np.append(0, np.cumsum(~is_tied))
        # A node orders such versions by a hash of their event IDs.
        return np.isin(ties, ties[1:][is_tied & (values[1:] != values[:-1])])

    def _of_values(self, function: str, ranges: _Ranges, values: Floats) -> Floats:
        if function == "mean":
            counts = self._total(ranges)
            return self._sum(ranges, values) / np.where(counts > 0, counts, np.nan)
        if function == "min":
            return -self._max(ranges, -values)
        methods = {"sum": self._sum, "max": self._max, "last": self._last, "n_unique": self._distinct}
        return methods[function](ranges, values)

    def _first_after(self, rows: Integers, times: Integers) -> Integers:
        return np.searchsorted(self._places, self._bases[rows] + np.searchsorted(self._times, times, "right"))

    def _ranges(self, window: str) -> _Ranges:
        if window not in self._cached:
            rows, start, end = self._lifetime
            length = duration_micros("window", window)
            step = DAY if length >= 12 * DAY else HOUR if length >= 12 * HOUR else 300 * SECOND
            # A window's start is rounded down, so an event leaves it with the end of its step.
            last_seen = (self._history.time[rows] // step + 1) * step + length - 1
            self._cached[window] = _nonempty(rows, start, np.minimum(end, self._first_after(rows, last_seen)))
        return self._cached[window]

    def _by_example(self, results: Floats) -> Floats:
        results[self._size] = np.nan
        return results.take(self._positions)

    def _total(self, ranges: _Ranges, values: Floats | None = None) -> Floats:
        size = self._size + 1
        changes = np.bincount(ranges.start, values, size) - np.bincount(ranges.end, values, size)
        return self._by_example(changes.cumsum().astype(np.float64, copy=False))

    def _sum(self, ranges: _Ranges, values: Floats) -> Floats:
        """Adds as many leading bits at a time as sum exactly, so an outlier leaves no error behind."""
        bits, total = 52 - len(values).bit_length(), np.zeros(self._size)
        while True:
            unit = np.ldexp(1.0, max(np.frexp(np.abs(values).max(initial=0))[1] - bits, -1074))
            leading = np.trunc(values / unit) * unit
            total += self._total(ranges, leading)
            values = values - leading
            if not values.any():
                return total

    def _max(self, ranges: _Ranges, values: Floats) -> Floats:
        """Covers each range with two blocks of 2^level examples, and halves them level by level."""
        levels = np.frexp(ranges.end - ranges.start)[1].astype(np.int64) - 1
        blocks = np.full((levels.max(initial=0) + 1, self._size + 1), -np.inf)
        for start in (ranges.start, ranges.end - (1 << levels)):
            np.maximum.at(blocks.reshape(-1), levels * (self._size + 1) + start, values)
        for level in range(len(blocks) - 1, 0, -1):
            half, lower = 1 << (level - 1), blocks[level - 1]
            np.maximum(lower, blocks[level], out=lower)
            np.maximum(lower[half:], blocks[level, :-half], out=lower[half:])
        return self._by_example(np.where(np.isinf(blocks[0]), np.nan, blocks[0]))

    def _last(self, ranges: _Ranges, values: Floats) -> Floats:
        if self._ties(ranges, values).any():
            raise NotReproducibleError
        newest = self._max(ranges, np.arange(len(values), dtype=np.float64))
        return np.append(values, np.nan)[np.nan_to_num(newest, nan=-1).astype(np.int64)]

    def _distinct(self, ranges: _Ranges, codes: Floats) -> Floats:
        """Trims the ranges of each value so that they do not overlap, and counts them."""
        shift = codes.astype(np.int64) * (self._size + 1)
        order = np.argsort(shift + ranges.start)
        shift, start, end = shift[order], ranges.start[order], ranges.end[order]
        covered = np.maximum.accumulate(np.append(0, shift + end))[:-1] - shift
        counts = self._total(_nonempty(ranges.rows[order], np.maximum(start, covered), end))
        if (counts > _DISTINCT_MAX).any():
            raise NotReproducibleError
        return counts


def can_aggregate(values: Floats) -> bool:
    """Whether a view accepts these values in an aggregated column."""
    return not (np.abs(values) > _MAGNITUDE_MAX).any()


def _with_values(ranges: _Ranges, values: Floats) -> tuple[_Ranges, Floats]:
    """The ranges of the versions whose value is not null, and those values."""
    values = values.take(ranges.rows)
    present = np.flatnonzero(~np.isnan(values))
    if len(present) == len(values):
        return ranges, values
    return _Ranges(*(each.take(present) for each in ranges)), values.take(present)


def _nonempty(rows: Integers, start: Integers, end: Integers) -> _Ranges:
    kept = np.flatnonzero(start < end)
    return _Ranges(rows[kept], start[kept], end[kept])

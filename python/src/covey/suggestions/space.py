"""The candidates of a search: a coarse grid of seeds, and the variants of those that look promising."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations, islice, zip_longest

import numpy as np

from ..values.durations import duration_micros
from .candidates import Calendar, Candidate, Contrast, Evaluator, Own, Window
from .roles import Roles
from .windows import LIFETIME

WINDOWS = ("5m", "15m", "1h", "3h", "12h", "1d", "3d", "7d", "14d", "30d", "90d", "365d")
_FUNCTIONS = ("mean", "sum", "max", "min", "last")
_COLUMN_PAIRS_MAX = 100
_ROW_COUNTS = (3, 5, 10, 20)
_PRODUCTS_MAX = 6


def window_lengths(span_micros: int, longest: str) -> list[str]:
    """The windows that are full for most of the events, and then the longest allowed one."""
    limit = span_micros // 3
    if longest != LIFETIME:
        allowed = [
            it for it in WINDOWS if duration_micros("window", it) <= duration_micros("window", longest)
        ]
        longest = allowed[-1]
        limit = min(limit, duration_micros("window", longest) - 1)
    return [*(it for it in WINDOWS if duration_micros("window", it) <= limit), longest]


class Space:
    """Proposes candidates over the columns' roles."""

    def __init__(
        self, roles: Roles, windows: list[str], evaluator: Evaluator, *, has_computed_features: bool = True
    ) -> None:
        self._roles, self._windows, self._evaluator = roles, windows, evaluator
        self._products = list(islice(combinations(roles.amounts, 2), _PRODUCTS_MAX * has_computed_features))
        # The latest values may be of any age.
        self._row_counts = _ROW_COUNTS if has_computed_features and windows[-1] == LIFETIME else ()

    def seeds(self) -> Iterator[Candidate]:
        """The first candidates. The most common kinds come first, in case the time runs out."""
        roles = self._roles
        yield from map(Own, roles.own)
        yield from (Calendar("hour"), Calendar("weekday"))
        for row in zip_longest(*map(self._seeds_of, roles.groupings)):
            yield from filter(None, row)
        pairs = combinations(map(Own, roles.amounts), 2)
        yield from (Contrast(left, "/", right) for left, right in islice(pairs, _COLUMN_PAIRS_MAX))

    def variants(self, candidate: Candidate) -> Iterator[Candidate]:
        """The candidate with another window, function or operator."""
        if isinstance(candidate, Window) and not candidate.function.startswith("time_since"):
            yield from self._window_variants(candidate)
            longest = replace(candidate, window=self._windows[-1], last=None)
            if candidate != longest and candidate.function in ("count", "sum", "mean"):
                yield Contrast(candidate, "/", longest)
        elif isinstance(candidate, Contrast):
            left, right = candidate.left, candidate.right
            yield from (left, right, Contrast(left, "-" if candidate.operator == "/" else "/", right))
            if isinstance(left, Window) and isinstance(right, Window):
                for window in self._windows:
                    is_same_span = (left.window, left.last) == (right.window, right.last)
                    other = replace(right, window=window) if is_same_span else right
                    yield replace(candidate, left=replace(left, window=window, last=None), right=other)
            elif isinstance(right, Window):
                yield from (replace(candidate, right=it) for it in self._window_variants(right))

    def _window_variants(self, seed: Window) -> Iterator[Window]:
        yield from (replace(seed, window=it, last=None) for it in self._windows)
        if seed.function in _FUNCTIONS:
            yield from (replace(seed, function=it, last=None) for it in _FUNCTIONS)
            yield from (replace(seed, function="mean", window=LIFETIME, last=it) for it in self._row_counts)

    def _seeds_of(self, keys: tuple[str, ...]) -> Iterator[Candidate]:
        roles, longest = self._roles, self._windows[-1]
        coarse = self._windows[::-2]
        yield Window(keys, "time_since_last", longest)
        yield from (Window(keys, "count", it) for it in coarse)
        for column in (it for it in roles.measures if it in roles.outcomes):
            yield from (Window(keys, "mean", it, column) for it in coarse)
        recent = self._recent(keys)
        for column in roles.awaited:
            yield Contrast(Window(keys, "count", recent), "-", Window(keys, "count", recent, column))
        yield Window(keys, "time_since_first", longest)
        is_main = len(keys) == 1 or not all((it,) in roles.groupings for it in keys)
        if is_main:
            yield from self._column_seeds(keys, recent)
        for column, values in roles.filters.items():
            if column not in keys and (is_main or column in roles.outcomes):
                for value in values:
                    yield Window(keys, "count", recent, column, value)
                    total = Window(keys, "count", longest, column)
                    yield Contrast(replace(total, equals=value), "/", total)

    def _column_seeds(self, keys: tuple[str, ...], recent: str) -> Iterator[Candidate]:
        roles, longest = self._roles, self._windows[-1]
        yield Contrast(Window(keys, "count", recent), "/", Window(keys, "count", longest))
        for column in (it for it in roles.measures if it not in keys):
            usual = Window(keys, "mean", longest, column)
            if column in roles.amounts:
                yield Contrast(Own(column), "/", usual)
            yield from (usual, Window(keys, "sum", recent, column))
        yield from (Window(keys, "n_unique", recent, it) for it in roles.categories if it not in keys)
        for column, factor in self._products:
            if column not in keys and factor not in keys:
                yield Window(keys, "sum", recent, column, factor=factor)

    def _recent(self, keys: tuple[str, ...]) -> str:
        """A short window that often has several events."""
        for window in self._windows[::-2][::-1]:
            if np.mean(self._evaluator.values(Window(keys, "count", window)) >= 2) >= 0.25:
                return window
        return self._windows[-1]

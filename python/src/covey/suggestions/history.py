"""All versions of a stream's events, as arrays."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .arrays import Floats, Integers, Mask

NEVER = np.iinfo(np.int64).max


class History:
    """One row per version, by event ID and then oldest first. Times are in microseconds.

    A read as of T sees a version if `max(time, created) < T <= replaced`.
    """

    def __init__(self, versions: pa.Table, stored_names: Mapping[str, str], until: int | None = None) -> None:
        """`versions` has the event's ID first. `stored_names` finds each of the user's columns in it."""
        if until is not None:
            versions = versions.filter(_micros(versions["created_time"]) < until)
        # The sort is stable. It makes the result independent of the cluster's shards.
        table = versions.take(pc.sort_indices(versions[0]))
        self.table = pa.table({name: table[stored] for name, stored in stored_names.items()})
        self._numbers: dict[str, Floats] = {}
        self._codes: dict[str, tuple[Integers, list[Any]]] = {}
        self.time, self.created = _micros(table["event_time"]), _micros(table["created_time"])
        self.exists: Mask = ~table["deleted"].to_numpy()
        self.event: Integers = pc.index_in(table[0], pc.unique(table[0])).to_numpy()
        self.is_current: Mask = np.diff(self.event, append=-1) != 0
        self.replaced: Integers = np.where(self.is_current, NEVER, np.roll(self.created, -1))

    def numbers(self, column: str) -> Floats:
        """The values of a column of numbers, booleans or times."""
        if column not in self._numbers:
            values = self.table[column]
            if pa.types.is_temporal(values.type):
                values = values.cast(pa.timestamp("us")).cast(pa.int64())
            self._numbers[column] = values.cast(pa.float64(), safe=False).to_numpy()
        return self._numbers[column]

    def codes(self, column: str) -> Integers:
        """The position of each value in `categories`, or -1 for null."""
        return self._encoded(column)[0]

    def categories(self, column: str) -> list[Any]:
        """The distinct values of a column."""
        return self._encoded(column)[1]

    def entities(self, keys: tuple[str, ...]) -> Integers:
        """A number for each combination of keys, or -1 if one is null."""
        entities = self.codes(keys[0])
        for codes in map(self.codes, keys[1:]):
            _, combined = np.unique(entities * len(codes) + codes, return_inverse=True)
            entities = np.where((entities < 0) | (codes < 0), -1, combined)
        return entities

    def known_since(self, column: str, rows: Integers) -> Integers:
        """The time since which these versions' events have had their value in a column."""
        codes = self.codes(column)
        is_new = (np.diff(self.event, prepend=-1) != 0) | (np.diff(codes, prepend=-1) != 0)
        first = np.maximum.accumulate(np.where(is_new, np.arange(len(codes)), 0))
        return np.maximum(self.created[first[rows]], self.time[rows])

    def was_changed(self, column: str, rows: Integers) -> Mask:
        """Whether these versions got their value after the event had occurred and arrived."""
        arrived = self.created[np.searchsorted(self.event, self.event[rows])]
        return self.known_since(column, rows) > np.maximum(arrived, self.time[rows])

    def _encoded(self, column: str) -> tuple[Integers, list[Any]]:
        if column not in self._codes:
            values = self.table[column]
            if pa.types.is_timestamp(values.type):
                values = values.cast(pa.int64())
            distinct = pc.unique(values).drop_null()
            codes = pc.index_in(values, distinct).fill_null(-1).to_numpy().astype(np.int64)
            self._codes[column] = codes, distinct.to_pylist()
        return self._codes[column]


def _micros(times: pa.ChunkedArray) -> Integers:
    return np.asarray(times.cast(pa.int64()).to_numpy())

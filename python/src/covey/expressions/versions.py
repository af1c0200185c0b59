"""Writes only the values that differ from the stored ones, so that a write can be repeated and undone.

A node skips a row that repeats any earlier version, so pushing A, B and A would leave B. A row that has not
taken effect is therefore written again, one microsecond later.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import CREATED_TIME, EVENT_TIME
from ..errors import ConflictError, warn
from ..values.columns import TIMESTAMP
from .names import stored_name
from .reading import typed

if TYPE_CHECKING:
    from .source import Source

# Microseconds since 1970.
Times: TypeAlias = npt.NDArray[np.int64]
Mask: TypeAlias = npt.NDArray[np.bool_]

# The versions that a node keeps of an event, and so the microseconds over which rewrites are spread.
REWRITES_MAX = 100
_END_OF_TIME = "9999-01-01"


class Stored:
    """The stored values for the keys of some rows, by default the latest."""

    def __init__(self, source: Source, rows: pa.Table, at: Times | None = None) -> None:
        keys = as_stored(rows.select(source.keys))
        as_of = _END_OF_TIME if at is None else timestamps(at)
        self._source, self._types = source, source.types
        self._values = source.client.features(source.name, keys, as_of=as_of, consistency="linearizable")
        self._statuses = self._values.statuses.arrow
        self.found: Mask = ~np.any([np.asarray(pc.equal(it, "not found")) for it in self._statuses], axis=0)

    def __getitem__(self, column: str) -> pa.ChunkedArray:
        return typed(self._values[self._feature(column)], self._types[column])

    def differs(self, rows: pa.Table, *, if_unreadable: bool) -> Mask:
        """Which rows are missing, or have another value. Masked and expired values cannot be compared."""
        result = ~self.found
        for name in (it for it in rows.column_names if it not in self._source.keys):
            is_readable = pc.is_in(self._statuses[self._feature(name)], pa.array(["present", "null"]))
            result |= np.where(np.asarray(is_readable), ~equal(self[name], rows[name]), if_unreadable)
        return result

    def masked(self, rows: pa.Table) -> list[str]:
        """Those columns of the rows that the caller may not read."""
        names = (it for it in rows.column_names if it not in self._source.keys)
        return [it for it in names if pc.any(pc.equal(self._statuses[self._feature(it)], "masked")).as_py()]

    def _feature(self, column: str) -> str:
        return f"{self._source.name.rpartition('.')[2]}__{stored_name(column)}"


def write(source: Source, rows: pa.Table, occurred: Times, known: Times) -> Times:
    """Makes the rows' values those that reads see from their `known` times. Other columns are kept.

    Returns the `known` times of the rows that were new or different.
    """
    written = known[:0]
    for rewrite in range(REWRITES_MAX):
        if not rows.num_rows:
            return written
        stored = Stored(source, rows, known + REWRITES_MAX)
        rows = _without_masked_nulls(rows, stored.masked(rows))
        if rows.num_columns == len(source.keys):
            return written
        pending = stored.differs(rows, if_unreadable=not rewrite)
        if rewrite > 1:
            # A row that is missing even after a rewrite is suppressed, as the push has reported.
            pending &= stored.found
        rows, occurred, known = rows.filter(pending), occurred[pending], known[pending]
        written = written if rewrite else known
        present = push(source, rows, occurred, known + rewrite, partial=True)
        if present and not rewrite and (masked := stored.masked(rows)):
            warn(
                f"`{masked[0]}` is masked for you, and {present} rows repeat an earlier version; if that "
                "column was changed since, it keeps the later value"
            )
    reason = f"{rows.num_rows} rows of `{source.name}` were not changed, because other versions replace them"
    raise ConflictError(reason, "stop concurrent writers, or use `Client.push` with a later `created_time`")


def push(source: Source, rows: pa.Table, occurred: Times, known: Times, *, partial: bool = False) -> int:
    """Writes rows unconditionally. Returns how many of them repeat a stored version."""
    if not rows.num_rows:
        return 0
    table = as_stored(rows if partial else completed(source, rows))
    table = table.append_column(EVENT_TIME, timestamps(occurred))
    table = table.append_column(CREATED_TIME, timestamps(known))
    return source.client.push(source.name, table, partial=partial, strict=True).present


def _without_masked_nulls(rows: pa.Table, masked: list[str]) -> pa.Table:
    """Drops the masked columns that have only nulls, as they have in the caller's own reads."""
    empty = [it for it in masked if rows[it].null_count == rows.num_rows]
    for name in empty:
        warn(f"column `{name}` is masked for you, so its nulls do not replace stored values")
    return rows.drop_columns(empty)


def completed(source: Source, rows: pa.Table) -> pa.Table:
    """Adds the omitted columns as nulls."""
    for name, kind in source.types.items():
        if name not in rows.column_names:
            rows = rows.append_column(name, typed(pa.nulls(rows.num_rows), kind))
    return rows


def as_stored(rows: pa.Table) -> pa.Table:
    """Gives the columns the names that they have in definitions."""
    return rows.rename_columns([stored_name(it) for it in rows.column_names])


def equal(left: pa.ChunkedArray, right: pa.ChunkedArray) -> Mask:
    """Compares two columns. A null equals only a null."""
    if pa.types.is_nested(left.type):
        return np.array([a == b for a, b in zip(left.to_pylist(), right.to_pylist(), strict=True)], bool)
    return np.asarray(pc.coalesce(pc.equal(left, right), pc.and_(left.is_null(), right.is_null())), bool)


def now() -> int:
    """The current time in microseconds."""
    return time.time_ns() // 1_000


def micros(times: pa.ChunkedArray) -> Times:
    """Converts a column of timestamps that has no nulls."""
    return np.asarray(times.cast(TIMESTAMP).cast(pa.int64()), np.int64)


def timestamps(times: Times) -> pa.Array:
    """Reverses `micros`."""
    return pa.array(times, pa.int64()).cast(TIMESTAMP)

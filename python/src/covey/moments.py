"""Timestamps for point-in-time feature reads."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date
from typing import Any, TypeAlias

import numpy as np
import pyarrow as pa

from .columns import TIMESTAMP
from .errors import InvalidError
from .lengths import Timestamp, timestamp_micros
from .tables import array, cast_table, require_columns

# One timestamp for all rows, a timestamp column's name, or one timestamp per row.
AsOf: TypeAlias = Timestamp | Iterable[Any] | None


@dataclass(frozen=True)
class Timestamps:
    """A request's timestamps: one per row, one for all rows, or none for the current time."""

    per_row: pa.ChunkedArray | None = None
    shared: int | None = None

    def page(self, start: int, rows: int) -> list[int]:
        """Returns the timestamps for a page of rows."""
        if self.per_row is None:
            return [] if self.shared is None else [self.shared]
        micros: list[int] = np.asarray(self.per_row.slice(start, rows).cast(pa.int64())).tolist()
        return micros


def resolve_as_of(as_of: AsOf, table: pa.Table) -> Timestamps:
    """Resolves the `as_of` argument to timestamps."""
    if as_of is None:
        return Timestamps()
    if isinstance(as_of, str) and as_of in table.column_names:
        return _from_column(as_of, table.column(as_of))
    if isinstance(as_of, (str, date, np.datetime64)):
        return Timestamps(shared=timestamp_micros("as_of", as_of))
    values = array("as_of", as_of)
    if len(values) != table.num_rows:
        reason = f"as_of has {len(values)} timestamps for {table.num_rows} rows"
        raise InvalidError(reason, "pass one for each row, or one for all")
    return _from_column("as_of", values)


def timestamp_column(table: pa.Table, name: str) -> pa.ChunkedArray:
    """Returns the column with the time of each example."""
    require_columns(table, [name])
    return _timestamps(name, table.column(name), "fill them, or select another column with `timestamp`")


def _from_column(name: str, values: pa.Array | pa.ChunkedArray) -> Timestamps:
    next_step = "fill them, select another column with `as_of`, or drop it for current values"
    return Timestamps(per_row=_timestamps(name, values, next_step))


def _timestamps(name: str, values: pa.Array | pa.ChunkedArray, next_step: str) -> pa.ChunkedArray:
    column = cast_table(pa.table({name: values}), {name: TIMESTAMP}).column(0)
    if len(column) and (column.null_count or column.type != TIMESTAMP):
        raise InvalidError(f"column `{name}` has rows without a timestamp", next_step)
    return column

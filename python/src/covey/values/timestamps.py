"""Timestamps for point-in-time feature reads."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date
from typing import Any, TypeAlias

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError
from ..transport.effects import Plan
from . import conventions, conversion
from .casts import cast_table
from .columns import TIMESTAMP
from .durations import Timestamp, timestamp_micros
from .tables import array, require_columns

# One timestamp for all rows, a timestamp column's name, or one timestamp per row.
AsOf: TypeAlias = Timestamp | Iterable[Any] | None

_AS_OF_HINT = "fill them, select another column with `as_of`, or drop it for current values"
_NO_TIME = "it is empty; a timestamp is required"
_TIMESTAMP_HINT = "fill them, or select another column with `timestamp`"


@dataclass(frozen=True)
class Timestamps:
    """A request's timestamps: one per row, one for all rows, or none for the current time."""

    per_row: pa.ChunkedArray | None = None
    shared: int | None = None
    # If times were rejected or null, the reason in each row, or null. `per_row` omits those rows.
    reasons: pa.ChunkedArray | None = None

    def page(self, start: int, rows: int) -> list[int]:
        """Returns the timestamps for a page of rows."""
        if self.per_row is None:
            return [] if self.shared is None else [self.shared]
        micros: list[int] = np.asarray(self.per_row.slice(start, rows).cast(pa.int64())).tolist()
        return micros


def resolve_as_of(as_of: AsOf, table: pa.Table, *, row_by_row: bool = False) -> Plan[Timestamps]:
    """Resolves the `as_of` argument to timestamps. With `row_by_row`, a time may be rejected or null."""
    if as_of is None:
        return Timestamps()
    if isinstance(as_of, str) and as_of in table.column_names:
        name = as_of
    elif isinstance(as_of, (str, date, np.datetime64)):
        return Timestamps(shared=timestamp_micros("as_of", as_of))
    else:
        name, values = "as_of", array("as_of", as_of)
        if len(values) != table.num_rows:
            reason = f"as_of has {len(values)} timestamps for {table.num_rows} rows"
            raise InvalidError(reason, "pass one for each row, or one for all")
        table = conventions.annotated(pa.table({name: values}), conventions.options(table))
    converted, reasons = (yield from _converted(table, name)), None
    if row_by_row and converted.rows[name].null_count:
        reasons = pc.if_else(converted.rows[name].is_null(), _NO_TIME, pa.scalar(None, pa.string()))
        if converted.errors:
            reasons = pc.coalesce(converted.errors[name], reasons)
        reasons = pc.binary_join_element_wise(f"column `{name}`", reasons, ": ")
        converted = conversion.Converted(converted.rows.filter(reasons.is_null()), {}, converted.notes)
    return Timestamps(per_row=timestamp_column(converted.valid(), name, _AS_OF_HINT), reasons=reasons)


def converted_times(table: pa.Table, name: str) -> Plan[pa.ChunkedArray]:
    """Returns a column with the time of each row. A node converts all but timestamps and ISO 8601."""
    return timestamp_column((yield from _converted(table, name)).valid(), name)


def _converted(table: pa.Table, name: str) -> Plan[conversion.Converted]:
    require_columns(table, [name])
    times, types = table.select([name]), {name: TIMESTAMP}
    is_plain = pa.types.is_timestamp(times[name].type) or conversion.is_iso_8601(times[name])
    if is_plain and not conventions.column_options(times, name):
        cast = cast_table(times, types)
        if cast[name].type == TIMESTAMP:
            return conversion.Converted(cast, {}, [])
    return (yield from conversion.convert((yield from conversion.prepare(times, types)), types))


def timestamp_column(table: pa.Table, name: str, next_step: str = _TIMESTAMP_HINT) -> pa.ChunkedArray:
    """Like `converted_times`, without a node."""
    require_columns(table, [name])
    column = cast_table(table.select([name]), {name: TIMESTAMP}).column(0)
    if len(column) and (column.null_count or column.type != TIMESTAMP):
        raise InvalidError(f"column `{name}` has rows without a timestamp", next_step)
    return column

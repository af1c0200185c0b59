"""Timestamps for point-in-time feature reads."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import date
from typing import Any, TypeAlias

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..calls.references import column_name
from ..errors import InvalidError, warn
from ..transport import effects
from ..transport.effects import Plan
from . import conventions, conversion
from .arguments import one_spelling
from .casts import cast_table
from .columns import TIMESTAMP
from .durations import NOW, Timestamp, timestamp_micros
from .tables import array, require_columns

# One timestamp for all rows, a timestamp column's name, one timestamp per row, or "now".
AsOf: TypeAlias = Timestamp | Iterable[Any] | None

_TIMESTAMP_HINT = "fill them, or select another column with `time`"
_NO_TIME = "it is empty; a timestamp is required"
# The columns that this client has taken event times from.
_TIME_COLUMNS = "time columns"


@dataclass(slots=True)
class TimeArgument:
    """The argument `time`, under the name that the caller used for it."""

    field: str
    value: Any
    spellings: tuple[str, ...] = ("time",)

    @classmethod
    def of(cls, **spellings: Any) -> TimeArgument:
        """The one spelling that is given."""
        return cls(*one_spelling(**spellings), tuple(spellings))

    def column(self, table: pa.Table) -> str | None:
        """The column that it names, if any."""
        # A date is one time for all rows, even if it is also a column's label.
        name = None if isinstance(self.value, (date, np.datetime64)) else column_name(self.value)
        return name if isinstance(name, str) and name in table.column_names else None

    def required_column(self, table: pa.Table, default: str) -> str:
        """The column that it names, or the default one."""
        name: str = default if self.value is None else self.value
        spellings = (self.field,) if self.value is not None else self.spellings
        hint = "name the time column with " + " or ".join(f'{each}="COLUMN"' for each in spellings)
        require_columns(table, [name], hint)
        return name

    def micros(self, table: pa.Table) -> int:
        """The one time that it is, given that it names none of the table's columns."""
        try:
            return timestamp_micros(self.field, self.value)
        except InvalidError as error:
            columns = f", or one of the columns: {', '.join(table.column_names)}" if table.num_columns else ""
            raise InvalidError(error.reason, error.next_step + columns) from None

    def is_now(self, table: pa.Table) -> bool:
        """Whether it leaves the time to the cluster's clock."""
        return self.value is None or (
            isinstance(self.value, str) and self.value == NOW and not self.column(table)
        )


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


def remember_time_column(name: str) -> Plan[None]:
    """Notes that a column holds event times, for `warn_about_unused_times`."""
    (yield from effects.get_cache()).setdefault(_TIME_COLUMNS, set()).add(name)


def warn_about_unused_times(time: TimeArgument, table: pa.Table, inputs: Collection[str]) -> Plan[None]:
    """Warns if rows with times of their own are read as of now, and the caller has not said so."""
    if time.value is not None or not inputs:
        return
    known = (yield from effects.get_cache()).get(_TIME_COLUMNS, ())
    unused = [each for each in table.schema if each.name not in inputs]
    names = [each.name for each in unused if each.name in known]
    if names := names or [each.name for each in unused if pa.types.is_timestamp(each.type)]:
        warn(
            f"features are read as of now, not as of column `{names[0]}`; "
            f'pass time="{names[0]}" or time="{NOW}"'
        )


def resolve_as_of(time: TimeArgument, table: pa.Table, *, row_by_row: bool = False) -> Plan[Timestamps]:
    """Resolves the argument to timestamps. With `row_by_row`, a time may be rejected or null."""
    if time.is_now(table):
        return Timestamps()
    if (name := time.column(table)) is None:
        if isinstance(time.value, (str, date, np.datetime64)):
            return Timestamps(shared=time.micros(table))
        name, values = time.field, array(time.field, time.value)
        if len(values) != table.num_rows:
            reason = f"{name} has {len(values)} timestamps for {table.num_rows} rows"
            raise InvalidError(reason, "pass one for each row, or one for all")
        table = conventions.annotated(pa.table({name: values}), conventions.options(table))
    converted, reasons = (yield from _converted(table, name)), None
    if row_by_row and converted.rows[name].null_count:
        reasons = pc.if_else(converted.rows[name].is_null(), _NO_TIME, pa.scalar(None, pa.string()))
        if converted.errors:
            reasons = pc.coalesce(converted.errors[name], reasons)
        reasons = pc.binary_join_element_wise(f"column `{name}`", reasons, ": ")
        converted = conversion.Converted(converted.rows.filter(reasons.is_null()), {}, converted.notes)
    hint = f"fill them, select another column with `{time.field}`, or drop it for current values"
    return Timestamps(per_row=timestamp_column(converted.valid(), name, hint), reasons=reasons)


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
    prepared = yield from conversion.prepare(times, types, row_time=name)
    return (yield from conversion.convert(prepared, types))


def timestamp_column(table: pa.Table, name: str, next_step: str = _TIMESTAMP_HINT) -> pa.ChunkedArray:
    """Like `converted_times`, without a node."""
    require_columns(table, [name])
    column = cast_table(table.select([name]), {name: TIMESTAMP}).column(0)
    if len(column) and (column.null_count or column.type != TIMESTAMP):
        raise InvalidError(f"column `{name}` has rows without a timestamp", next_step)
    return column

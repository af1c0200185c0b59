"""How the numbers and times of a table are written. The options travel in its Arrow schema metadata."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

import pyarrow as pa

from ..calls import checked
from ..errors import InvalidError
from .columns import METADATA_PREFIX, OPTIONS, metadata
from .tables import Rows, require_columns, to_original_table

# A value for all columns, or a value for each named column.
Option: TypeAlias = str | Mapping[str, str] | None


@checked
def with_conventions(
    rows: Rows,
    *,
    timestamp_unit: Option = None,
    timestamp_format: Option = None,
    timezone: Option = None,
    decimal_separator: Option = None,
    date_order: Option = None,
) -> pa.Table:
    """Returns the rows with options for reading their values, for any client method that takes rows.

    Each option is a value for all columns, or a mapping from column names to values.

    Args:
        rows: Rows in any form that `Client.push` accepts.
        timestamp_unit: The unit of numeric timestamps: d, s, ms, us, ns or yyyymmdd. Defaults to the one that
            the column shows.
        timestamp_format: The format of timestamp strings, in `strptime` notation.
        timezone: The zone of times that have none, such as `Europe/Berlin` or `+01:00`. Defaults to UTC.
        decimal_separator: For numbers in strings: dot or comma. Defaults to the one that the column shows.
        date_order: For dates such as `02.01.2025`: dmy or mdy. Defaults to the one that the column shows.
    """
    table = to_original_table(rows)
    given = (timestamp_unit, timestamp_format, timezone, decimal_separator, date_order)
    options: dict[str, str] = {}
    for name, option in zip(OPTIONS, given, strict=True):
        if isinstance(option, Mapping):
            require_columns(table, map(str, option))
            options |= {f"{name}.{column}": _string(name, value) for column, value in option.items()}
        elif option is not None:
            options[name] = _string(name, option)
    return annotated(table, options)


def annotated(table: pa.Table, entries: Mapping[str, str]) -> pa.Table:
    """Adds entries to the metadata that nodes read."""
    if not entries:
        return table
    merged = sorted((metadata(table) | dict(entries)).items())
    return table.replace_schema_metadata({METADATA_PREFIX + key: value for key, value in merged})


def options(table: pa.Table) -> dict[str, str]:
    """The options of a table, as `OPTION` or `OPTION.COLUMN`."""
    return {key: value for key, value in metadata(table).items() if key.partition(".")[0] in OPTIONS}


def column_options(table: pa.Table, column: str) -> dict[str, str]:
    """The options that are set for a column or for all columns, by their plain names."""
    given = options(table)
    return {name: given[key] for name in OPTIONS for key in (name, f"{name}.{column}") if key in given}


def replace_options(table: pa.Table, target: str, source: str | None) -> pa.Table:
    """Replaces the options of the column `target` with those of the column `source`, or with none."""
    given = metadata(table)
    kept = {key: value for key, value in given.items() if key.partition(".")[2] != target}
    copied = () if source is None else (name for name in OPTIONS if f"{name}.{source}" in given)
    kept |= {f"{name}.{target}": given[f"{name}.{source}"] for name in copied}
    return annotated(table.replace_schema_metadata(None), kept)


def _string(name: str, value: object) -> str:
    # A `ZoneInfo` prints as its name.
    if not isinstance(value, str) and not (name == "timezone" and hasattr(value, "key")):
        raise InvalidError(
            f"`{name}` is {value!r}", "pass a string, or a mapping from column names to strings"
        )
    return str(value)

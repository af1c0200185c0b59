"""Reads rows from frames, and converts them to the types of their columns."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.compute as pc

from .. import _moved
from ..errors import InvalidError
from ..values import conventions, conversion, spans
from ..values.arguments import is_scalar, listed
from ..values.tables import Types, array, to_original_table
from .declaring import run

if TYPE_CHECKING:
    from ..client import Client
    from .source import Source


def to_table(rows: Any) -> pa.Table:
    """Accepts any rows, a pandas row or a lazy frame. Durations become seconds, and bins their labels."""
    if type(rows).__name__ == "LazyFrame":
        rows = rows.collect()
    elif type(rows).__name__ == "Series" and hasattr(rows, "to_dict"):
        rows = [rows.to_dict()]
    elif hasattr(rows, "reset_index") and rows.index.name not in (None, *rows.columns):
        # Arrow drops an index of consecutive integers, even if it has a name.
        rows = rows.reset_index()
    return spans.with_seconds(to_original_table(spans.without_pandas_types(rows)))


def ids_or_rows(source: Source, key: str, given: Any) -> pa.Table:
    """Reads rows, or a list of IDs as the column `key`."""
    return pa.table({key: array(key, listed("rows", given))}) if _is_ids(given) else source.read(given)


def converted(client: Client, rows: pa.Table, types: Types, *, row_time: str | None = None) -> pa.Table:
    """The columns that have a type, as a node would store them. Raises for an invalid value."""
    result = {name: rows[name] for name in rows.column_names if name in types}
    others = [
        name for name, it in result.items() if conventions.options(rows) or not _is_stored(it, types[name])
    ]
    if others and rows.num_rows:
        prepared = run(client, conversion.prepare(rows.select(others), types, row_time=row_time))
        valid = run(client, conversion.convert(prepared, types)).valid()
        result |= {name: valid[name] for name in others}
    return pa.table({name: typed(it, types[name]) for name, it in result.items()})


def typed(column: pa.ChunkedArray, kind: pa.DataType) -> pa.ChunkedArray:
    """Gives a column of a response its declared type. Vectors become lists, which may be null."""
    kind = pa.list_(kind.value_type) if pa.types.is_fixed_size_list(kind) else kind
    is_empty = column.null_count == len(column)
    return pa.chunked_array([pa.nulls(len(column), kind)]) if is_empty else column.cast(kind)


def with_column(rows: pa.Table, name: str, values: Any) -> pa.Table:
    """Adds or replaces a column."""
    if name in rows.column_names:
        return rows.set_column(rows.column_names.index(name), name, values)
    return rows.append_column(name, values)


def require_values(argument: str, rows: pa.Table, name: str) -> None:
    """Rejects a null in a column."""
    if rows[name].null_count:
        row = pc.index(rows[name].is_null(), pa.scalar(value=True))
        raise InvalidError(f"{argument}: column `{name}` is empty in row {row}", "fill it, or drop the row")


def require_unique(argument: str, rows: pa.Table, next_step: str) -> None:
    """Rejects rows that are equal."""
    keys = [str(it) for it in range(rows.num_columns)]
    counts = rows.rename_columns(keys).group_by(keys).aggregate([([], "count_all")])
    for repeated in counts.filter(pc.field("count_all") > 1)[:1].to_pylist():
        values = ", ".join(
            f"`{name}` {repeated[key]}" for key, name in zip(keys, rows.column_names, strict=True)
        )
        raise InvalidError(f"{argument}: {repeated['count_all']} rows have {values}", next_step)


def _is_stored(column: pa.ChunkedArray, kind: pa.DataType) -> bool:
    if column.type == kind and pa.types.is_floating(kind):
        return bool(pc.all(pc.is_finite(column), min_count=0).as_py())
    return column.type == kind or (column.type, kind) == (pa.large_string(), pa.string())


def _is_ids(given: Any) -> bool:
    """Whether this is a list or column of IDs, rather than rows or a path."""
    if isinstance(given, (str, os.PathLike, Mapping)) or hasattr(given, "columns"):
        return False
    # The index of a pandas row holds column names, and a column has its own name.
    if hasattr(given, "iloc") and not isinstance(given.name, str):
        return not all(isinstance(it, str) for it in given.index)
    return all(map(is_scalar, listed("rows", given)))


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

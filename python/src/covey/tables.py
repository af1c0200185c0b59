"""Converts input rows to Arrow tables with the API's types.

Accepts pandas and Polars DataFrames, Arrow tables, mappings of names to columns, lists of rows and single
rows. NaN is treated as missing, and naive timestamps as UTC. Conversion never changes a value: one that
cannot be converted is sent as is, and the node rejects it with a reason.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .arguments import is_scalar, plain
from .columns import TIMESTAMP
from .errors import InvalidError

# A data frame, an Arrow table, `{"card": ["c1", "c2"]}`, `[{"card": "c1"}]` or `{"card": "c1"}`.
Rows: TypeAlias = object
# The types of columns by name.
Types: TypeAlias = Mapping[str, pa.DataType]

# Payload bytes per request. A node accepts 4 MiB.
PAGE_BYTES = 1 << 20
# The overhead per value after a node has decoded it.
_VALUE_BYTES = 5
# Rows per Parquet row group.
_ROW_GROUP_SIZE = 16_384


def to_table(rows: Rows, names: Sequence[str] = ()) -> pa.Table:
    """Converts rows to an Arrow table. `names` labels the columns of a NumPy array."""
    if isinstance(rows, pa.Table):
        table = rows
    elif isinstance(rows, pa.RecordBatch):
        table = pa.Table.from_batches([rows])
    elif type(rows).__module__.partition(".")[0] == "pandas" and hasattr(rows, "columns"):
        table = _from_pandas(rows)
    elif type(rows).__module__.partition(".")[0] == "pandas" and type(rows).__name__ == "Series":
        raise InvalidError(
            "rows cannot be of type Series", "pass `to_frame()` for a column or a mapping for a row"
        )
    elif hasattr(rows, "__arrow_c_stream__"):
        table = pa.table(rows)
    elif isinstance(rows, np.ndarray):
        table = _from_array(rows, names)
    elif isinstance(rows, Mapping):
        table = _from_mapping(rows)
    elif isinstance(rows, Sequence) and not isinstance(rows, (str, bytes)):
        table = _from_records(rows)
    else:
        next_step = "pass a data frame, an Arrow table, a mapping of columns or a list of rows"
        raise InvalidError(f"rows cannot be of type {type(rows).__name__}", next_step)
    duplicates = {name for name in table.column_names if table.column_names.count(name) > 1}
    if duplicates:
        raise InvalidError(
            f"duplicate columns: {', '.join(sorted(duplicates))}", "rename or drop one of them"
        )
    return table


def _from_pandas(frame: Any) -> pa.Table:
    renamed = frame.rename(columns=str)
    try:
        table = pa.Table.from_pandas(renamed)
    except (pa.ArrowInvalid, pa.ArrowTypeError, ValueError) as error:
        # Causes include mixed types in a column and duplicate column names.
        raise InvalidError(f"the data frame cannot be sent: {error}", "fix the reported problem") from None
    # A named index counts as a column; a positional index does not.
    index_columns = [
        name
        for name in table.column_names
        if name.startswith("__index_level_") and name not in renamed.columns
    ]
    return table.drop_columns(index_columns).replace_schema_metadata(None)


def _from_array(rows: npt.NDArray[Any], names: Sequence[str]) -> pa.Table:
    if rows.dtype.names:
        return _from_mapping({name: rows[name] for name in rows.dtype.names})
    if rows.ndim == 1 and all(isinstance(row, Mapping) for row in rows):
        return _from_records(list(rows))
    if not names:
        reason = f"the columns of an ndarray of shape {rows.shape} have no names"
        raise InvalidError(reason, "pass a data frame, a structured array or a mapping of columns")
    if rows.ndim != 2 or rows.shape[1] != len(names):
        reason = f"an array of shape {rows.shape} does not have the {len(names)} columns {', '.join(names)}"
        raise InvalidError(reason, "pass a row for each prediction, with these inputs in this order")
    return pa.table({name: array(name, column) for name, column in zip(names, rows.T, strict=True)})


def _from_mapping(columns: Mapping[Any, Any]) -> pa.Table:
    """Builds a table in which scalars are repeated for every row, as in pandas."""
    arrays = {name: array(str(name), values) for name, values in columns.items()}
    scalars = {name for name, values in columns.items() if is_scalar(values)}
    rows = next((len(values) for name, values in arrays.items() if name not in scalars), 1)
    if rows != 1:
        arrays |= {name: pa.repeat(arrays[name][0], rows) for name in scalars}
    try:
        return pa.table({str(name): values for name, values in arrays.items()})
    except pa.ArrowInvalid as error:
        raise InvalidError(
            f"columns differ in length: {error}", "provide one value per row in each column"
        ) from None


def _from_records(rows: Sequence[Any]) -> pa.Table:
    invalid = next((row for row in rows if not isinstance(row, Mapping)), None)
    if invalid is not None:
        raise InvalidError(f"`{invalid!r}` is not a row", 'pass rows like {"card": "c1"}')
    names = list(dict.fromkeys(str(name) for row in rows for name in row))
    return _from_mapping({name: [row.get(name) for row in rows] for name in names} if rows else {})


def array(name: str, values: Any) -> pa.Array:
    """A column of Python values, a NumPy array or a series. A scalar yields one row."""
    if isinstance(values, Mapping):
        raise InvalidError(f"column `{name}` is a mapping", 'pass a list, as `to_dict("list")` returns')
    try:
        if is_scalar(values):
            value = plain(values)
            # pandas has its own missing values. NaN keeps its numeric type.
            return pa.array([value], from_pandas=not isinstance(value, float))
        if isinstance(values, np.ndarray) and values.ndim > 1:
            # Each row is a vector or list.
            return pa.array(list(values))
        if isinstance(values, np.ndarray) and values.dtype in ("M8[Y]", "M8[M]", "M8[W]", "M8[h]", "M8[m]"):
            # Arrow does not have these units.
            return pa.array(values.astype("M8[us]"))
        if hasattr(values, "to_arrow"):
            return values.to_arrow()
        return pa.array(values if hasattr(values, "__array__") else list(values))
    except (
        pa.ArrowInvalid,
        pa.ArrowTypeError,
        pa.ArrowNotImplementedError,
        OverflowError,
        TypeError,
    ) as error:
        raise InvalidError(f"column `{name}`: {error}", "use a single type for the column") from None


def require_columns(table: pa.Table, names: Iterable[str]) -> None:
    """Rejects a table that lacks one of these columns."""
    present = set(table.column_names)
    missing = ", ".join(f"`{name}`" for name in names if name not in present)
    if missing:
        next_step = f"add or rename columns; the rows have: {', '.join(table.column_names)}"
        raise InvalidError(f"the rows have no column {missing}", next_step)


def cast_table(table: pa.Table, types: Types | None = None) -> pa.Table:
    """Casts a table to the API's types, and to the declared types where the values allow it."""
    target = types or {}
    columns = [
        _cast_to_declared_type(_cast_to_api_type(name, column), target.get(name))
        for name, column in zip(table.column_names, table.columns, strict=True)
    ]
    return pa.Table.from_arrays(columns, names=table.column_names)


def _cast_to_api_type(name: str, column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Casts a column to the corresponding API type."""
    if pa.types.is_dictionary(column.type):
        column = column.cast(column.type.value_type)
    kind = column.type
    if pa.types.is_null(kind) or pa.types.is_boolean(kind):
        return column
    try:
        if pa.types.is_integer(kind):
            return column.cast(pa.int64())
        if pa.types.is_floating(kind) or pa.types.is_decimal(kind):
            numbers = column.cast(pa.float64())
            return (
                pc.if_else(pc.is_nan(numbers), None, numbers)
                if pc.any(pc.is_nan(numbers)).as_py()
                else numbers
            )
        if pa.types.is_timestamp(kind) or pa.types.is_date(kind):
            # Truncate nanoseconds to microseconds.
            return column.cast(pa.timestamp("us", getattr(kind, "tz", None)), safe=False).cast(TIMESTAMP)
        if pa.types.is_string(kind) or pa.types.is_large_string(kind) or pa.types.is_string_view(kind):
            return column.cast(pa.string())
        if pa.types.is_binary(kind) or pa.types.is_large_binary(kind):
            return column.cast(pa.binary())
        if pa.types.is_list(kind) or pa.types.is_large_list(kind) or pa.types.is_fixed_size_list(kind):
            element = _cast_to_api_type(name, pa.chunked_array([], kind.value_type)).type
            return column.cast(pa.list_(element))
    except pa.ArrowInvalid as error:
        raise InvalidError(f"column `{name}`: {error}", "correct the value, or drop the column") from None
    next_step = (
        "use numbers, strings, timestamps, bytes, booleans or lists; drop the column if it is not needed"
    )
    raise InvalidError(f"column `{name}` has values of type {kind}, which Covey does not store", next_step)


def _cast_to_declared_type(column: pa.ChunkedArray, target: pa.DataType | None) -> pa.ChunkedArray:
    """Casts a column to its declared type if the cast is lossless."""
    if target is None or column.type == target or pa.types.is_null(column.type):
        return column
    if pa.types.is_date(target):
        return _dates(column)
    source = column
    if pa.types.is_string(column.type) and pa.types.is_timestamp(target):
        source = _complete_timestamps(column)
    elif pa.types.is_nested(target) or pa.types.is_nested(column.type):
        if not (pa.types.is_nested(target) and pa.types.is_nested(column.type)):
            return column
    elif not _is_numeric_cast(column.type, target):
        # Do not convert between numbers and string keys implicitly: 007 and 7 would collide.
        return column
    elif pa.types.is_timestamp(column.type):
        source = column.cast(pa.int64())
    try:
        return source.cast(target)
    except pa.ArrowInvalid:
        return column


def _dates(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Converts strings and midnight timestamps to dates. The node rejects other times."""
    try:
        days = column.cast(pa.date32())
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
        return column
    is_exact = pa.types.is_string(column.type) or days.cast(pa.timestamp("us")).cast(column.type).equals(
        column
    )
    return days if is_exact else column


def _is_numeric_cast(source: pa.DataType, target: pa.DataType) -> bool:
    """Whether a numeric cast from `source` to `target` may be lossless."""
    if pa.types.is_floating(target):
        return not pa.types.is_string(source)
    return bool(pa.types.is_integer(target) and pa.types.is_floating(source))


def _complete_timestamps(strings: pa.ChunkedArray) -> pa.ChunkedArray:
    """Completes timestamp strings that omit the time or time zone."""
    midnight = pc.binary_join_element_wise(strings, "T00:00:00", "")
    with_time = pc.if_else(pc.equal(pc.utf8_length(strings), len("2026-01-01")), midnight, strings)
    has_zone = pc.match_substring_regex(with_time, r"(Z|[+-]\d\d(:?\d\d)?)$")
    return pc.if_else(has_zone, with_time, pc.binary_join_element_wise(with_time, "Z", ""))


def to_parquet(table: pa.Table) -> bytes:
    """Encodes a table as a Parquet file that nodes can read in small row groups."""
    out = pa.BufferOutputStream()
    # Parquet has no fixed-length lists, and not every reader accepts nulls in them.
    fields = [
        each.with_type(pa.list_(each.type.value_type)) if pa.types.is_fixed_size_list(each.type) else each
        for each in table.schema
    ]
    pq.write_table(table.cast(pa.schema(fields)), out, row_group_size=_ROW_GROUP_SIZE)
    return bytes(out.getvalue())


def pages(table: pa.Table, rows_max: int) -> Iterator[pa.Table]:
    """Splits a table into pages within `rows_max` rows and, unless one row is larger, `PAGE_BYTES`."""
    # An empty table yields one page, so that the response still has the columns.
    for start in range(0, max(table.num_rows, 1), rows_max):
        yield from _split_by_size(table.slice(start, rows_max))


def _split_by_size(part: pa.Table) -> Iterator[pa.Table]:
    if part.num_rows > 1 and part.nbytes + part.num_rows * part.num_columns * _VALUE_BYTES > PAGE_BYTES:
        middle = part.num_rows // 2
        yield from _split_by_size(part.slice(0, middle))
        yield from _split_by_size(part.slice(middle))
    else:
        yield part

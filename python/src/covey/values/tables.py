"""Turns input rows into Arrow tables with their original types, and splits those for requests.

Accepts pandas and Polars DataFrames, Arrow tables, mappings of columns, lists of rows and single rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .. import _moved
from ..errors import InvalidError
from . import mixed
from .arguments import is_scalar, plain
from .columns import is_list, with_own_metadata

# A data frame, an Arrow table, `{"card": ["c1", "c2"]}`, `[{"card": "c1"}]` or `{"card": "c1"}`.
Rows: TypeAlias = Annotated[object, "a data frame, a mapping of columns or a list of rows"]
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
    table = to_original_table(rows, names)
    for name, column in zip(table.column_names, table.columns, strict=True):
        if mixed.is_mixed(column.type) and mixed.typed(column).type in (pa.string(), pa.list_(pa.string())):
            raise InvalidError(
                f"no single type holds the values of column `{name}`", "convert them to one type"
            )
    return mixed.with_typed(table, table.column_names)


def to_original_table(rows: Rows, names: Sequence[str] = ()) -> pa.Table:
    """Like `to_table`, for `conversion.prepare`: a column of mixed Python values keeps both its readings."""
    table = _from_rows(rows, names)
    found = table.schema.names
    if len(set(found)) < len(found):
        duplicates = {name for name in found if found.count(name) > 1}
        raise InvalidError(
            f"duplicate columns: {', '.join(sorted(duplicates))}", "rename or drop one of them"
        )
    return table


def _from_rows(rows: Any, names: Sequence[str]) -> pa.Table:
    package = type(rows).__module__.partition(".")[0]
    if isinstance(rows, (pa.Table, pa.RecordBatch)):
        return rows if isinstance(rows, pa.Table) else pa.Table.from_batches([rows])
    if package == "pandas" and hasattr(rows, "columns"):
        return _from_pandas(rows)
    if package == "pandas" and type(rows).__name__ == "Series":
        raise InvalidError(
            "rows cannot be of type Series", "pass `to_frame()` for a column or a mapping for a row"
        )
    if package == "polars" and hasattr(rows, "get_columns"):
        return _from_polars(rows)
    if hasattr(rows, "__arrow_c_stream__"):
        return _from_duckdb(rows) if type(rows).__name__ == "DuckDBPyRelation" else pa.table(rows)
    if isinstance(rows, np.ndarray):
        return _from_array(rows, names)
    if isinstance(rows, Mapping):
        return _from_mapping(rows)
    if isinstance(rows, Sequence) and not isinstance(rows, (str, bytes)):
        return _from_records(rows)
    next_step = "pass a data frame, an Arrow table, a mapping of columns or a list of rows"
    raise InvalidError(f"rows cannot be of type {type(rows).__name__}", next_step)


def _from_pandas(frame: Any) -> pa.Table:
    renamed = frame.set_axis([str(label) for label in frame.columns], axis="columns")
    try:
        table = _convert_pandas(renamed)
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


def _convert_pandas(frame: Any) -> pa.Table:
    try:
        table = pa.Table.from_pandas(frame)
    except mixed.ARROW_ERRORS:
        if frame.columns.has_duplicates:
            raise
        flat = frame.reset_index([name for name in frame.index.names if name not in (None, *frame.columns)])
        return pa.table({str(name): array(str(name), column) for name, column in flat.items()})
    objects = {
        name: frame[name] for name, kind in frame.dtypes.items() if kind.name in ("object", "category")
    }
    levels = (name for name in frame.index.names if name not in (None, *frame.columns))
    objects |= {str(name): frame.index.get_level_values(name) for name in levels}
    for index, field in enumerate(table.schema):
        if field.name in objects and mixed.is_coerced(objects[field.name], field.type):
            table = table.set_column(index, field.name, array(field.name, objects[field.name]))
    return table


def _from_polars(frame: Any) -> pa.Table:
    """Arrow has no 128-bit integers, and would receive objects as pointers.

    Unlike the stream interface, `to_arrow` yields no string views, which pyarrow 17 cannot cast.
    """
    foreign = {it.name: it for it in frame.get_columns() if str(it.dtype) in ("Int128", "UInt128", "Object")}
    if not foreign:
        return frame.to_arrow()
    others = frame.drop(list(foreign)).to_arrow()
    return pa.table(
        {it: array(it, foreign[it].to_list()) if it in foreign else others[it] for it in frame.columns}
    )


def _from_duckdb(relation: Any) -> pa.Table:
    """DuckDB exports UHUGEINT as a signed number, which wraps at 2^127. Its digits are exact."""
    kinds = [str(kind) for kind in relation.types]
    wide = [index for index, kind in enumerate(kinds) if kind.partition("[")[0] == "UHUGEINT"]
    if not wide:
        return pa.table(relation)
    selected = (
        f"CAST(#{index + 1} AS {kind.replace('UHUGEINT', 'VARCHAR')})" if index in wide else f"#{index + 1}"
        for index, kind in enumerate(kinds)
    )
    table = pa.table(relation.project(", ".join(selected))).rename_columns(relation.columns)
    for index in wide:
        exact = pa.decimal256(len(str(1 << 128)), 0)
        for _ in range(kinds[index].count("[")):
            exact = pa.list_(exact)
        table = table.set_column(index, table.column_names[index], table.column(index).cast(exact))
    return table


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
        return pa.Table.from_arrays(list(arrays.values()), names=[str(name) for name in arrays])
    except pa.ArrowInvalid as error:
        raise InvalidError(
            f"columns differ in length: {error}", "provide one value per row in each column"
        ) from None


def _from_records(rows: Sequence[Any]) -> pa.Table:
    invalid = next((row for row in rows if not isinstance(row, Mapping)), None)
    if invalid is not None:
        raise InvalidError(f"`{invalid!r}` is not a row", 'pass rows like {"card": "c1"}')
    names = list(dict.fromkeys(name for row in rows for name in row))
    return _from_mapping({name: [row.get(name) for row in rows] for name in names} if rows else {})


def array(name: str, values: Any) -> pa.Array:
    """A column of Python values, a NumPy array or a series. A scalar yields one row."""
    if isinstance(values, Mapping):
        raise InvalidError(f"column `{name}` is a mapping", 'pass a list, as `to_dict("list")` returns')
    try:
        if is_scalar(values):
            value = plain(values)
            # pandas has its own missing values. NaN keeps its numeric type.
            return mixed.array([value], from_pandas=not isinstance(value, float))
        if isinstance(values, np.ndarray) and values.ndim > 1:
            # Each row is a vector or list.
            return mixed.array(list(values))
        if isinstance(values, np.ndarray) and values.dtype in ("M8[Y]", "M8[M]", "M8[W]", "M8[h]", "M8[m]"):
            # Arrow does not have these units.
            return pa.array(values.astype("M8[us]"))
        if hasattr(values, "to_arrow"):
            return values.to_arrow()
        if str(getattr(values, "dtype", "")).startswith("Sparse"):
            return mixed.array(np.asarray(values), from_pandas=True)
        return mixed.array(values if hasattr(values, "__array__") else list(values))
    except mixed.ARROW_ERRORS as error:
        raise InvalidError(f"column `{name}`: {error}", "use a single type for the column") from None


def require_columns(table: pa.Table, names: Iterable[str], fix: str = "add or rename columns") -> None:
    """Rejects a table that lacks one of these columns."""
    present = set(table.column_names)
    missing = ", ".join(f"`{name}`" for name in names if name not in present)
    if missing:
        next_step = f"{fix}; the rows have: {', '.join(table.column_names)}"
        raise InvalidError(f"the rows have no column {missing}", next_step)


def unshared(table: pa.Table) -> pa.Table:
    """Gives each row its own bytes. A slice of a dictionary or of views would carry those of all rows."""
    for index, field in enumerate(table.schema):
        if (kind := _unshared_type(field.type)) != field.type:
            chunks = [_decoded(chunk).cast(kind) for chunk in table.column(index).chunks]
            table = table.set_column(index, field.with_type(kind), pa.chunked_array(chunks, kind))
    return table


def _unshared_type(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_dictionary(kind):
        return _unshared_type(kind.value_type)
    if is_list(kind) and (item := _unshared_type(kind.value_type)) != kind.value_type:
        return pa.large_list(item)
    return {pa.string_view(): pa.large_string(), pa.binary_view(): pa.large_binary()}.get(kind, kind)


def _decoded(values: pa.Array) -> pa.Array:
    """Expands dictionaries. Arrow cannot take from one of views, as in Polars."""
    kind = values.type
    if pa.types.is_dictionary(kind):
        return values.dictionary.cast(_unshared_type(kind)).take(values.indices)
    if is_list(kind) and pa.types.is_dictionary(kind.value_type):
        lengths = pc.list_value_length(values).fill_null(0).to_numpy()
        offsets = pa.array(np.concatenate([[0], np.cumsum(lengths)]), pa.int64())
        return pa.LargeListArray.from_arrays(offsets, _decoded(values.flatten()), mask=values.is_null())
    return values


def to_parquet(table: pa.Table) -> bytes:
    """Encodes a table as a Parquet file that nodes can read in small row groups."""
    out = pa.BufferOutputStream()
    # Parquet has no fixed-length lists, and not every reader accepts nulls in them.
    fields = [
        each.with_type(pa.list_(each.type.value_type)) if pa.types.is_fixed_size_list(each.type) else each
        for each in table.schema
    ]
    schema = pa.schema(fields, with_own_metadata(table).metadata)
    pq.write_table(table.cast(schema), out, row_group_size=_ROW_GROUP_SIZE)
    return bytes(out.getvalue())


def from_parquet(parts: Iterable[bytes]) -> pa.Table:
    """Decodes a Parquet file from its consecutive parts."""
    # Arrow's threads may release the buffer while Python exits, which aborts the process if Python owns it.
    copy = pa.BufferOutputStream()
    for part in parts:
        copy.write(part)
    return pq.ParquetFile(pa.BufferReader(copy.getvalue())).read().replace_schema_metadata(None)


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


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

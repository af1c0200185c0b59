"""Numbers the rows that a view stores as identical, so that a node can skip those that it has."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import CREATED_TIME, EVENT_TIME
from ..transport.effects import Plan
from ..values import conversion
from ..values.columns import TIMESTAMP, is_bytes, is_list, is_text, is_uuid
from ..values.tables import Types
from . import bulk

_ROW = "row"
# No column can have this prefix.
_ERROR = "covey.error:"
# Larger integers can share a float.
_EXACT_MAX = 1 << 53


@dataclass(frozen=True)
class Ordinals:
    """Each row's ordinal among identical rows, starting at 1."""

    numbers: bulk.RowNumbers
    all_unique: bool


def identity(prepared: pa.Table, types: Types, keys: Collection[str] = ()) -> Plan[pa.Table]:
    """Returns a table whose rows are equal exactly if the stored ones are, and that has at least the `keys`.

    Different values, such as "7" and "07", can convert to the same one. A node converts such columns, unless
    the others already distinguish all rows.
    """
    names = prepared.column_names
    merging = [name for name in names if not _stays_distinct(prepared[name], types.get(name))]
    has_default = CREATED_TIME in names and (CREATED_TIME in merging or prepared[CREATED_TIME].null_count > 0)
    if has_default:
        merging = list(dict.fromkeys([*merging, EVENT_TIME, CREATED_TIME]))
    table = _without_extensions(prepared.drop_columns(merging) if merging else prepared)
    if merging and _is_unique(table, _cheap_columns(table)):
        merging, has_default = [name for name in merging if name in keys], False
    if not merging:
        return table
    converted = yield from conversion.convert(prepared.select(merging), types)
    added = dict(zip(merging, converted.rows.columns, strict=True))
    if has_default and added[EVENT_TIME].type == added[CREATED_TIME].type:
        added[CREATED_TIME] = pc.coalesce(added[CREATED_TIME], added[EVENT_TIME])
    # A rejected value is not a null.
    added |= {_ERROR + name: reasons for name, reasons in converted.errors.items()}
    return pa.table(dict(zip(table.column_names, table.columns, strict=True)) | added)


def ordinals(table: pa.Table) -> Ordinals:
    """Numbers the rows of a table from `identity`."""
    keys_are_unique = _is_unique(table, _cheap_columns(table))
    table = table if keys_are_unique else _comparable(table)
    if keys_are_unique or _is_unique(table, table.column_names):
        return Ordinals(np.ones(table.num_rows, np.intp), all_unique=True)
    table = _numbered(table)
    indexed = table.append_column(_ROW, pa.array(np.arange(table.num_rows)))
    groups = indexed.group_by(table.column_names, use_threads=False).aggregate([(_ROW, "list")])
    lists = groups.column(f"{_ROW}_list").combine_chunks()
    lengths = lists.value_lengths().to_numpy()
    starts = np.repeat(np.cumsum(lengths) - lengths, lengths)
    numbers = np.empty(table.num_rows, np.intp)
    numbers[lists.flatten().to_numpy()] = np.arange(table.num_rows) - starts + 1
    return Ordinals(numbers, all_unique=False)


def _stays_distinct(column: pa.ChunkedArray, target: pa.DataType | None) -> bool:
    """Whether different values of a column are stored as different values, apart from NaN and -0.0."""
    kind = column.type
    if target is None or kind == target or pa.types.is_boolean(kind):
        return not pa.types.is_float16(kind) and _has_whole_microseconds(column)
    if pa.types.is_integer(kind) and target == pa.float64():
        return all(abs(bound or 0) <= _EXACT_MAX for bound in pc.min_max(column).as_py().values())
    if pa.types.is_integer(kind) or pa.types.is_decimal128(kind):
        return target in (pa.int32(), pa.int64(), pa.string())
    if pa.types.is_timestamp(kind) or pa.types.is_date32(kind):
        return bool(target == TIMESTAMP) and _has_whole_microseconds(column)
    if is_list(kind) and is_list(target):
        return bool(kind.value_type == target.value_type)
    if is_text(kind) or is_bytes(kind) or is_uuid(kind):
        return bool(target == pa.string())
    return bool(pa.types.is_float32(kind) and target == pa.float64())


def _has_whole_microseconds(column: pa.ChunkedArray) -> bool:
    if not pa.types.is_timestamp(column.type) or column.type.unit != "ns":
        return True
    return not (column.cast(pa.int64()).fill_null(0).to_numpy() % 1000).any()


def _without_extensions(table: pa.Table) -> pa.Table:
    for index, (name, column) in enumerate(zip(table.column_names, table.columns, strict=True)):
        if isinstance(column.type, pa.BaseExtensionType):
            storage = pa.chunked_array([chunk.storage for chunk in column.chunks], column.type.storage_type)
            table = table.set_column(index, name, storage)
    return table


def _cheap_columns(table: pa.Table) -> list[str]:
    """Keys and timestamps usually distinguish rows, and are faster to compare than all columns."""
    return [
        it.name
        for it in table.schema
        if not pa.types.is_floating(it.type) and not pa.types.is_nested(it.type)
    ]


def _comparable(table: pa.Table) -> pa.Table:
    """Converts lists to strings, because Arrow cannot group by them, and floats to their stored values."""

    def comparable(column: pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
        if pa.types.is_nested(column.type):
            return pa.array([repr(_positive_zeros(value)) for value in _python_lists(column)], pa.string())
        if pa.types.is_floating(column.type):
            return pc.if_else(pc.is_nan(column), None, pc.add(column, 0.0))
        return column

    return pa.table([comparable(column) for column in table.columns], names=table.column_names)


def _python_lists(column: pa.ChunkedArray) -> list[object]:
    # Python's datetime has a smaller range than Arrow's.
    if is_list(column.type) and pa.types.is_temporal(item := column.type.value_type):
        column = column.cast(pa.large_list(pa.int32() if item.bit_width == 32 else pa.int64()))
    return list(column.to_pylist())


def _positive_zeros(items: object) -> object:
    return [it + 0.0 if isinstance(it, float) else it for it in items] if isinstance(items, list) else items


def _is_unique(table: pa.Table, names: list[str]) -> bool:
    """Whether no two rows have the same values in these columns."""
    keys = _numbered(table.select(names))
    return bool(names) and keys.group_by(keys.column_names).aggregate([]).num_rows == table.num_rows


def _numbered(table: pa.Table) -> pa.Table:
    """Names the columns by position, because Arrow reads some names as paths."""
    return table.rename_columns([str(position) for position in range(table.num_columns)])

"""Casts tables where no node converts them: for local models, and for clusters below version 4.

NaN is treated as missing, and naive timestamps as UTC. A cast never changes a value, apart from rounding to
the nearest float or down to a microsecond: one that cannot be cast is left for the node to reject.
"""

from __future__ import annotations

import uuid

import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError, StateError
from . import conventions
from .columns import TIMESTAMP, is_bytes, is_list, is_text, is_uuid, storage_type
from .tables import Types

# Larger integers can share a float.
_EXACT_MAX = 1 << 53


def cast_table(table: pa.Table, types: Types | None = None) -> pa.Table:
    """Casts a table to the API's types, and to the declared types where the values allow it."""
    columns = []
    for name, column in zip(table.column_names, table.columns, strict=True):
        for option in conventions.column_options(table, name):
            if _is_affected(option, column.type, (types or {}).get(name)):
                reason = f"`{option}` needs a node to convert column `{name}`, and this call uses none"
                raise StateError(reason, "convert the column before passing it")
        target = _widened((types or {}).get(name))
        columns.append(_cast_to_declared_type(_cast_to_api_type(name, column, target), target))
    return pa.Table.from_arrays(columns, names=table.column_names)


def has_wide_integers(column: pa.ChunkedArray) -> bool:
    """Whether a column has decimals of scale 0 that a float cannot distinguish."""
    if not pa.types.is_decimal(column.type) or column.type.scale != 0:
        return False
    return (pc.max(pc.abs(column.cast(pa.string()).cast(pa.float64()))).as_py() or 0) >= _EXACT_MAX


def _is_affected(option: str, kind: pa.DataType, target: pa.DataType | None) -> bool:
    """Whether an option can change the meaning of a column."""
    kind = storage_type(kind.value_type if is_list(kind) else kind)
    if pa.types.is_temporal(kind):
        return option == "timezone" and getattr(kind, "tz", None) is None
    if target is None or not pa.types.is_temporal(target):
        return option == "decimal_separator" and is_text(kind) and target not in (None, pa.string())
    return is_text(kind) or option in ("timestamp_unit", "timezone")


def _widened(kind: pa.DataType | None) -> pa.DataType | None:
    """The type to send for a declared one. The node narrows numbers itself."""
    if kind is not None and pa.types.is_list(kind):
        return pa.list_(_widened(kind.value_type))
    return {pa.int32(): pa.int64(), pa.float32(): pa.float64()}.get(kind, kind)


def _cast_to_api_type(
    name: str, column: pa.ChunkedArray, target: pa.DataType | None = None
) -> pa.ChunkedArray:
    """Casts a column to the corresponding API type."""
    if pa.types.is_dictionary(column.type):
        column = column.cast(column.type.value_type)
    kind = column.type
    try:
        if is_list(kind):
            return _lists(name, column, target)
        if (cast := _scalars(column, target)) is not None:
            return cast
    except pa.ArrowInvalid as error:
        raise InvalidError(f"column `{name}`: {error}", "correct the value, or drop the column") from None
    next_step = (
        "use numbers, strings, timestamps, bytes, booleans or lists; drop the column if it is not needed"
    )
    raise InvalidError(f"column `{name}` has values of type {kind}, which Covey does not store", next_step)


def _scalars(column: pa.ChunkedArray, target: pa.DataType | None) -> pa.ChunkedArray | None:
    kind = column.type
    if pa.types.is_null(kind) or pa.types.is_boolean(kind):
        return column
    if pa.types.is_integer(kind):
        return column.cast(pa.int64())
    if pa.types.is_decimal(kind):
        return _decimals(column, target)
    if is_uuid(kind):
        values = (value for chunk in column.chunks for value in chunk.storage.to_pylist())
        return pa.chunked_array([[value and str(uuid.UUID(bytes=value)) for value in values]], pa.string())
    if pa.types.is_floating(kind):
        numbers = column.cast(pa.float64())
        is_nan = pc.is_nan(numbers)
        return pc.if_else(is_nan, None, numbers) if pc.any(is_nan).as_py() else numbers
    if pa.types.is_timestamp(kind) or pa.types.is_date(kind):
        return _microseconds(column)
    if is_text(kind) or is_bytes(kind):
        return column.cast(pa.string() if is_text(kind) else pa.binary())
    return None


def _lists(name: str, column: pa.ChunkedArray, target: pa.DataType | None) -> pa.ChunkedArray:
    item = column.type.value_type
    element = _cast_to_api_type(name, pa.chunked_array([], item)).type
    if not pa.types.is_decimal(item):
        return column.cast(pa.list_(element))
    is_exact = target == pa.list_(pa.string()) or (target == pa.list_(pa.int64()) and item.scale == 0)
    return column.cast(pa.list_(pa.string())).cast(target if is_exact else pa.list_(element))


def _decimals(column: pa.ChunkedArray, target: pa.DataType | None) -> pa.ChunkedArray:
    """Casts decimals. Arrow's direct cast to floats does not give the nearest one, and merges wide keys."""
    digits = column.cast(pa.string())
    numbers = digits.cast(pa.float64())
    if target == pa.int64() or (target is None and has_wide_integers(column)):
        try:
            return column.cast(pa.int64())
        except pa.ArrowInvalid:
            return digits
    return digits if target == pa.string() else numbers


def _microseconds(column: pa.ChunkedArray) -> pa.ChunkedArray:
    if getattr(column.type, "unit", None) != "ns":
        return column.cast(pa.timestamp("us", getattr(column.type, "tz", None))).cast(TIMESTAMP)
    nanoseconds = column.cast(pa.int64())
    truncated = pc.divide(nanoseconds, 1000)
    is_rounded_up = pc.greater(pc.multiply(truncated, 1000), nanoseconds)
    return pc.subtract(truncated, is_rounded_up.cast(pa.int64())).cast(TIMESTAMP)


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

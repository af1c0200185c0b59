"""Columns of Python values that no Arrow type holds unchanged, such as `[1, "A2"]` or decimals of two scales.

Arrow would coerce them to one type. Such a column instead has two readings until its declared type is known:
each value's own text for a `string` column, and a typed one for all others.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Sequence
from datetime import date, datetime, time, timezone
from decimal import Decimal
from itertools import accumulate
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .arguments import plain
from .columns import TIMESTAMP, is_list, storage_type

# The errors of Arrow's inference and conversion.
ARROW_ERRORS = (pa.ArrowNotImplementedError, OverflowError, TypeError, ValueError)
# Larger integers can share a float.
_EXACT_MAX = 1 << 53
# A node writes a smaller float with an exponent.
_POSITIONAL_MIN = 1e-15
# A dot before this many digits may also group them.
_GROUP_DIGITS = 3
# A decimal with a larger exponent is not written in full.
_DIGITS_MAX = 1_000


class _Readings(pa.ExtensionType):  # type: ignore[misc]
    """A struct of `text`, `typed` and `local`. It is never sent."""

    def __init__(self, storage: pa.DataType, *, has_one_spelling: bool) -> None:
        self.has_one_spelling = has_one_spelling
        super().__init__(storage, "covey.mixed")

    def __arrow_ext_serialize__(self) -> bytes:
        return bytes([self.has_one_spelling])

    @classmethod
    def __arrow_ext_deserialize__(cls, storage: pa.DataType, serialized: bytes) -> _Readings:
        return cls(storage, has_one_spelling=bool(serialized[0]))


def is_mixed(kind: pa.DataType) -> bool:
    """Whether a column has two readings."""
    return isinstance(kind, _Readings)


def has_one_spelling(column: pa.ChunkedArray) -> bool:
    """Whether a column has no float, boolean or time. Those have several spellings, such as `1` and `1.0`."""
    if isinstance(column.type, _Readings):
        return column.type.has_one_spelling
    kind = storage_type(column.type)
    if pa.types.is_floating(kind) or pa.types.is_boolean(kind) or pa.types.is_temporal(kind):
        # pandas gives a column without values a float type.
        return pc.all(pc.is_null(column, nan_is_null=True), min_count=0).as_py() is True
    return True


def text(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Each value's own text if the column is mixed, or else the column."""
    return _reading(column, "text")


def local_text(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """Like `text`, but a time without a zone is not marked as UTC."""
    return _reading(column, "local")


def typed(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """The values in their common type if the column is mixed, or else the column.

    Times without a zone are UTC among times with one. Values without a common type are text.
    """
    return _reading(column, "typed")


def with_typed(table: pa.Table, names: Sequence[str]) -> pa.Table:
    """Replaces the mixed columns among `names` with their typed reading."""
    for index, field in enumerate(table.schema):
        if is_mixed(field.type) and field.name in names:
            table = table.set_column(index, field.name, typed(table.column(index)))
    return table


def array(values: Any, *, from_pandas: bool | None = None) -> pa.Array:
    """Converts Python values, a NumPy array or a series. Also takes UUIDs and integers of any size."""
    try:
        inferred = pa.array(values, from_pandas=from_pandas)
    except ARROW_ERRORS:
        if not _has_objects(values):
            raise
        return _from_objects(list(values))
    return _from_objects(list(values)) if is_coerced(values, inferred.type) else inferred


def is_coerced(values: Any, inferred: pa.DataType) -> bool:
    """Whether Arrow may have changed a value to give all of them the inferred type."""
    item = kind = storage_type(inferred)
    while is_list(item):
        item = item.value_type
    is_time = pa.types.is_timestamp(item) or pa.types.is_date(item)
    is_lenient = is_time or pa.types.is_decimal(item) or pa.types.is_floating(kind)
    if not is_lenient or not _has_objects(values):
        return False
    values = values if isinstance(values, list) else values.tolist()
    if is_list(kind):
        return is_coerced([it for row in values if not _is_missing(row) for it in row], kind.value_type)
    classes = set(map(type, values)) - {type(None)}
    if pa.types.is_floating(kind):
        return not classes.isdisjoint((bool, np.bool_))
    if len(classes) > 1:
        values = [it for it in values if not _is_missing(it)]
        classes = set(map(type, values))
    if len(classes) != 1:
        return bool(classes)
    (only,) = classes
    if issubclass(only, datetime):
        return len({it.tzinfo is None for it in values if it is not None}) > 1
    if issubclass(only, Decimal):
        first, *others = (it for it in values if it is not None)
        return not all(map(first.same_quantum, others))
    return False


def _has_objects(values: Any) -> bool:
    if isinstance(values, list):
        return True
    kind = getattr(values, "dtype", None)
    if str(kind) == "category":
        kind = values.dtype.categories.dtype
    return str(kind) == "object"


def _reading(column: pa.ChunkedArray, name: str) -> pa.ChunkedArray:
    if not is_mixed(column.type):
        return column
    kind = column.type.storage_type.field(name).type
    return pa.chunked_array([pc.struct_field(it.storage, name) for it in column.chunks], kind)


def _from_objects(values: list[Any]) -> pa.Array:
    texts, common = _readings(values, _as_string)
    if texts is None:
        return common
    local = texts if pa.types.is_decimal(common.type) else _readings(values, _text)[0]
    both = pa.StructArray.from_arrays([texts, common, local], ["text", "typed", "local"])
    is_plain = not any(isinstance(_python(it), (float, bool, date)) and not _is_missing(it) for it in values)
    return pa.ExtensionArray.from_storage(_Readings(both.type, has_one_spelling=is_plain), both)


def _readings(objects: list[Any], spell: Callable[[object], str]) -> tuple[pa.Array | None, pa.Array]:
    """Returns the text, unless the typed reading has it too, and the typed reading."""
    values = [None if _is_missing(it) else _python(it) for it in objects]
    present = [it for it in values if it is not None]
    if present and all(isinstance(it, (list, tuple)) for it in present):
        offsets = pa.array([0, *accumulate(len(it or ()) for it in values)], pa.int32())
        mask = pa.array([it is None for it in values])
        texts, common = (
            None if items is None else pa.ListArray.from_arrays(offsets, items, mask=mask)
            for items in _readings([item for it in present for item in it], spell)
        )
        return texts, common
    classes = set(map(type, present))
    if classes == {int}:
        is_wide = not -(1 << 63) <= min(present) <= max(present) < 1 << 63
        return None, _common(values, {Decimal}) if is_wide else pa.array(values)
    if classes <= {str, bytes, uuid.UUID} or classes in ({bool}, {float}):
        return None, pa.array([str(it) if isinstance(it, uuid.UUID) else it for it in values])
    texts = [None if it is None else spell(it) for it in values]
    return pa.array(texts, pa.string()), _common(values, classes)


def _common(values: list[Any], classes: set[type]) -> pa.Array:
    """The typed reading."""
    if all(issubclass(it, date) for it in classes):
        if classes == {date}:
            return pa.array(values)
        times = [
            it if it is None or isinstance(it, datetime) else datetime.combine(it, time()) for it in values
        ]
        has_zone = any(it is not None and it.tzinfo for it in times)
        return pa.array(times, TIMESTAMP if has_zone else pa.timestamp("us"))
    try:
        if classes <= {int, Decimal}:
            return pa.array([None if it is None else Decimal(it) for it in values])
        if float in classes and classes <= {int, float, bool}:
            return pa.array(values, pa.float64())
    except ARROW_ERRORS:
        # The type cannot hold one of the numbers. Its text can.
        pass
    return pa.array([None if it is None else _unambiguous(it) for it in values], pa.string())


def _is_missing(value: Any) -> bool:
    if isinstance(value, Decimal):
        return value.is_nan()
    if isinstance(value, (float, np.floating, np.datetime64)):
        return bool(np.isnan(value))
    return value is None or type(value).__name__ in ("NAType", "NaTType")


def _python(value: object) -> Any:
    if isinstance(value, np.datetime64) and value.dtype == "M8[D]":
        return value.item()
    return plain(value) if isinstance(value, (np.generic, np.ndarray, pa.Scalar)) else value


def _text(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        if abs(value) > _EXACT_MAX:
            # Plain digits would pass for an exact integer.
            return np.format_float_scientific(value, trim="-")
        return str(int(value)) if value.is_integer() else repr(value)
    if isinstance(value, (int, Decimal)):
        number = Decimal(value) if value else Decimal(value).copy_abs()
        return f"{number:f}" if abs(number.adjusted()) <= _DIGITS_MAX else str(number)
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, uuid.UUID):
        return str(value)
    raise TypeError(f"{value!r} is of type {type(value).__name__}, which cannot be sent in this column")


def _as_string(value: object) -> str:
    """The text that a node stores for the value in a `string` column."""
    if isinstance(value, date):
        at = value if isinstance(value, datetime) else datetime.combine(value, time())
        utc = at.astimezone(timezone.utc).replace(tzinfo=None) if at.tzinfo else at
        return utc.isoformat(timespec="microseconds").rstrip("0").removesuffix(".") + "Z"
    if isinstance(value, float) and _POSITIONAL_MIN <= abs(value) < 1:
        return f"{Decimal(repr(value)):f}"
    return _text(value)


def _unambiguous(value: object) -> str:
    """Text in which no number can be mistaken for one with grouped digits."""
    own = _text(value)
    is_ambiguous = isinstance(value, (float, Decimal)) and len(own.partition(".")[2]) == _GROUP_DIGITS
    return f"{own}0" if is_ambiguous else own

"""Converts between Feast values and Covey columns.

Numbers, strings, timestamps and booleans are stored natively. Other types are stored as strings: lists as
JSON, and the rest, such as bytes and maps, as the encoded value. Feast reads these back unchanged, but Covey
does not train on them.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Iterable
from typing import Any

import pyarrow as pa
from feast.protos.feast.types.Value_pb2 import Value
from feast.value_type import ValueType

from ..definitions.catalog import DataType
from ..values.columns import TIMESTAMP

# The column type and `Value` field of each natively stored type.
_KINDS: dict[Any, tuple[DataType, str]] = {
    ValueType.BOOL: ("bool", "bool_val"),
    ValueType.INT32: ("int64", "int32_val"),
    ValueType.INT64: ("int64", "int64_val"),
    ValueType.FLOAT: ("float64", "float_val"),
    ValueType.DOUBLE: ("float64", "double_val"),
    ValueType.STRING: ("string", "string_val"),
    ValueType.JSON: ("string", "json_val"),
    ValueType.UUID: ("string", "uuid_val"),
    ValueType.TIME_UUID: ("string", "time_uuid_val"),
    ValueType.UNIX_TIMESTAMP: ("timestamp", "unix_timestamp_val"),
}
# The `Value` field of each list type.
_LISTS: dict[Any, str] = {
    ValueType.BOOL_LIST: "bool_list_val",
    ValueType.INT32_LIST: "int32_list_val",
    ValueType.INT64_LIST: "int64_list_val",
    ValueType.FLOAT_LIST: "float_list_val",
    ValueType.DOUBLE_LIST: "double_list_val",
    ValueType.STRING_LIST: "string_list_val",
    ValueType.UNIX_TIMESTAMP_LIST: "unix_timestamp_list_val",
}
_FIELDS = {field for _, field in _KINDS.values()}
_ARROW = {"bool": pa.bool_(), "int64": pa.int64(), "float64": pa.float64(), "string": pa.string()}
# The integer representation of NumPy's NaT, which Feast may send.
_NAT = -(1 << 63)


def is_native(kind: Any) -> bool:
    """Whether Covey has a type for values of this kind."""
    return kind in _KINDS


def data_type(kind: Any) -> DataType:
    """Returns the column type for a Feast value type."""
    return _KINDS[kind][0] if kind in _KINDS else "string"


def column(kind: Any, values: Iterable[Any]) -> pa.Array:
    """Feast's values as a column."""
    raw = [_to_python(value) for value in values]
    target_type = data_type(kind)
    if target_type != "timestamp":
        return pa.array(raw, _ARROW[target_type])
    micros = (None if value in (None, _NAT) else value * 1_000_000 for value in raw)
    return pa.array(list(micros), pa.int64()).cast(TIMESTAMP)


def _to_python(value: Any) -> Any:
    field = value and value.WhichOneof("val")
    if field in (None, "null_val"):
        return None
    if field in _FIELDS:
        return getattr(value, field)
    if field in _LISTS.values():
        return json.dumps(list(getattr(value, field).val), ensure_ascii=False)
    return b64encode(value.SerializeToString()).decode()


def value(kind: Any, raw: Any) -> Any:
    """Converts a value from a node's response to a Feast value."""
    if raw is None:
        return Value()
    if kind in _KINDS:
        return Value(**{_KINDS[kind][1]: raw})
    if kind not in _LISTS:
        return Value.FromString(b64decode(raw))
    result = Value()
    list_value = getattr(result, _LISTS[kind])
    # An empty list is a value, too.
    list_value.SetInParent()
    list_value.val.extend(json.loads(raw))
    return result

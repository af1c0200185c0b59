"""Converts the API's single values to Arrow, for the responses that are not in Arrow format."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from ..wire import common_pb2 as common
from .columns import TIMESTAMP, decode

# Arrow types by the first word of a `Value` field's name.
_TYPES = {
    "bool": pa.bool_(),
    "int32": pa.int32(),
    "int64": pa.int64(),
    "float32": pa.float32(),
    "float64": pa.float64(),
    "string": pa.string(),
    "bytes": pa.binary(),
    "timestamp": TIMESTAMP,
    "date": pa.date32(),
    "vector": pa.float32(),
}


def scalar(value: common.Value) -> pa.Scalar:
    """Converts one value."""
    kind = value.WhichOneof("kind")
    if kind is None:
        return pa.NA
    content: Any = getattr(value, kind)
    element = _TYPES[kind.partition("_")[0]]
    if hasattr(content, "values"):
        return pa.scalar(list(content.values), pa.list_(element))
    return pa.scalar(content.value if kind == "bytes_value" else content, element)


def column(values: list[pa.Scalar]) -> pa.Array:
    """Combines values. If their types differ, as those of rejected rows can, they become strings."""
    types = {each.type for each in values if each.is_valid} or {pa.null()}
    if len(types) > 1:
        return pa.array([str(each.as_py()) if each.is_valid else None for each in values], pa.string())
    return pa.array([each if each.is_valid else None for each in values], types.pop())


def table(rows: common.Table) -> pa.Table:
    """Decodes a table in either format."""
    if rows.arrow:
        return decode(rows)
    return pa.table({each.name: column([scalar(value) for value in each.values]) for each in rows.columns})

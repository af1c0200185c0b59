"""Lists the rows that a feature view has rejected."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from . import api, effects
from .arguments import plain
from .columns import TIMESTAMP
from .effects import Plan
from .errors import InvalidError
from .frame import Frame
from .wire import common_pb2 as common
from .wire import features_pb2 as features

_LIMIT_MAX = 10_000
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


def dead_letters(view: str, *, limit: int = 100) -> Plan[Frame]:
    """Returns a view's most recently rejected rows, oldest first.

    The columns are `at`, `event_time`, `reason` and `row`, a struct of the join keys and values. A field
    whose values have different types holds strings. PII that the caller may not read is null.

    Args:
        view: The feature view name.
        limit: The maximum number of rows, at most 10,000.
    """
    limit = plain(limit)
    if type(limit) is not int or not 1 <= limit <= _LIMIT_MAX:
        raise InvalidError(f"limit: {limit!r} is out of range", f"pass an integer from 1 to {_LIMIT_MAX}")
    request = features.ListDeadLettersRequest(view=view, limit=limit)
    letters = (yield from effects.call(api.LIST_DEAD_LETTERS, request)).letters
    rows = [{each.name: _scalar(each.values[0]) for each in letter.row.columns} for letter in letters]
    names = list(dict.fromkeys(name for row in rows for name in row))
    fields = [_column([row.get(name, pa.NA) for row in rows]) for name in names]
    columns = {
        "at": pa.array([each.at_micros for each in letters], TIMESTAMP),
        "event_time": pa.array([each.event_time_micros for each in letters], TIMESTAMP),
        "reason": pa.array([each.reason for each in letters], pa.string()),
        "row": pa.StructArray.from_arrays(fields, names) if names else pa.nulls(len(rows), pa.struct([])),
    }
    return Frame(pa.table(columns))


def _scalar(value: common.Value) -> pa.Scalar:
    kind = value.WhichOneof("kind")
    if kind is None:
        return pa.NA
    content: Any = getattr(value, kind)
    element = _TYPES[kind.partition("_")[0]]
    if hasattr(content, "values"):
        return pa.scalar(list(content.values), pa.list_(element))
    return pa.scalar(content.value if kind == "bytes_value" else content, element)


def _column(values: list[pa.Scalar]) -> pa.Array:
    """Combines values, which need not have the column's type because they were rejected."""
    types = {each.type for each in values if each.is_valid} or {pa.null()}
    if len(types) > 1:
        return pa.array([str(each.as_py()) if each.is_valid else None for each in values], pa.string())
    return pa.array([each if each.is_valid else None for each in values], types.pop())

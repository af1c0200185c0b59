"""Lists, replays and discards the rows that a feature view has rejected."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from ..errors import InvalidError
from ..frame import Frame
from ..transport import api, effects
from ..transport.effects import Method, Plan
from ..values.arguments import plain
from ..values.columns import TIMESTAMP
from ..wire import common_pb2 as common
from ..wire import features_pb2 as features

_LIMIT_MAX = 10_000
_ORIGIN = pa.schema(
    {
        "source": pa.string(),
        "file": pa.string(),
        "line": pa.int64(),
        "partition": pa.int32(),
        "offset": pa.int64(),
        "raw": pa.binary(),
        "raw_key": pa.binary(),
    }
)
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


@dataclass(frozen=True)
class Replayed:
    """The outcome of a replay, in numbers of dead letters."""

    # Deleted, because their rows are in the view or were replaced by a later version of their event.
    resolved: int
    # How many of the rows were replaced in that way.
    superseded: int
    # Kept with their new reason.
    rejected: int
    # Kept without a replay, because their content was not stored whole or their source follows a table.
    skipped: int


def dead_letters(view: str, *, limit: int = 100) -> Plan[Frame]:
    """Returns a view's most recently rejected rows, oldest first.

    The columns are `at`, `event_time`, `reason` and `row`, a struct of the join keys and values. A field
    whose values have different types holds strings. PII that the caller may not read is null.

    A row that a source read also has `source`, `file` and `line` or `partition` and `offset`, and its
    content in `raw` and `raw_key`.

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
    origins = pa.Table.from_pylist([_origin(each) for each in letters], _ORIGIN)
    return Frame(pa.table(columns | {name: origins[name] for name in _ORIGIN.names}))


def replay_dead_letters(view: str, *, source: str | None = None) -> Plan[Replayed]:
    """Decodes and validates a view's dead letters again, and stores the rows that are now valid.

    It uses the current definitions of the view and its sources. No row is stored twice, even if the replay
    is interrupted or repeated.

    Args:
        view: The feature view name.
        source: Replay only the dead letters of this source.
    """
    request = features.ReplayDeadLettersRequest(view=view, source=source)
    pages = yield from _pages(api.REPLAY_DEAD_LETTERS, request)
    return Replayed(
        resolved=sum(page.resolved for page in pages),
        superseded=sum(page.superseded for page in pages),
        rejected=sum(page.rejected for page in pages),
        skipped=sum(page.skipped for page in pages),
    )


def discard_dead_letters(view: str, *, source: str | None = None) -> Plan[int]:
    """Permanently deletes a view's dead letters, and returns their number.

    Args:
        view: The feature view name.
        source: Discard only the dead letters of this source.
    """
    request = features.DiscardDeadLettersRequest(view=view, source=source)
    pages = yield from _pages(api.DISCARD_DEAD_LETTERS, request)
    return sum(page.discarded for page in pages)


def _pages(method: Method[Any], request: Any) -> Plan[list[Any]]:
    pages = []
    while True:
        pages.append((yield from effects.call(method, request)))
        request.page_token = pages[-1].next_page_token
        if not request.page_token:
            return pages


def _origin(letter: features.DeadLetter) -> dict[str, Any]:
    if not letter.HasField("origin"):
        return {}
    origin = letter.origin
    position = ("file", "line") if origin.file else ("partition", "offset")
    content = {"source": origin.source, "raw": origin.raw or None, "raw_key": origin.raw_key or None}
    return content | {name: getattr(origin, name) for name in position}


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

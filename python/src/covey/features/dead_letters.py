"""Lists, replays and discards the rows that a feature view has rejected."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from ..calls.references import SourceName, ViewName
from ..errors import InvalidError
from ..frame import Frame
from ..transport import api, effects
from ..transport.effects import Method, Plan
from ..values import cells
from ..values.arguments import plain
from ..values.columns import TIMESTAMP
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


def dead_letters(view: ViewName, *, limit: int = 100) -> Plan[Frame]:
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
    rows = [{each.name: cells.scalar(each.values[0]) for each in letter.row.columns} for letter in letters]
    names = list(dict.fromkeys(name for row in rows for name in row))
    fields = [cells.column([row.get(name, pa.NA) for row in rows]) for name in names]
    columns = {
        "at": pa.array([each.at_micros for each in letters], TIMESTAMP),
        "event_time": pa.array([each.event_time_micros for each in letters], TIMESTAMP),
        "reason": pa.array([each.reason for each in letters], pa.string()),
        "row": pa.StructArray.from_arrays(fields, names) if names else pa.nulls(len(rows), pa.struct([])),
    }
    origins = pa.Table.from_pylist([_origin(each) for each in letters], _ORIGIN)
    return Frame(pa.table(columns | {name: origins[name] for name in _ORIGIN.names}))


def replay_dead_letters(view: ViewName, *, source: SourceName | None = None) -> Plan[Replayed]:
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


def discard_dead_letters(view: ViewName, *, source: SourceName | None = None) -> Plan[int]:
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

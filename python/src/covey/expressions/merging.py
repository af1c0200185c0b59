"""Sends a table of events to the nodes, which compare it with the stored ones."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import DELETED, EVENT_TIME
from ..errors import InvalidError, PermissionDeniedError, StateError, warn
from ..features import store
from ..presentation.display import Card
from ..transport import api, effects
from ..values import columns
from ..wire import features_pb2 as features
from . import versions
from .declaring import run

if TYPE_CHECKING:
    from .events import Events


@dataclass(frozen=True)
class Report(Card):
    """What storing some rows did to the events."""

    added: int = 0
    changed: int = 0
    # The rows that the events had already, and those that a warning names.
    unchanged: int = 0
    # With `replace`, the stored events that the rows lacked.
    deleted: int = 0


def is_supported(events: Events) -> bool:
    """Whether the cluster merges events. An older node would store the rows as complete ones."""
    empty = _as_pushed(events, pa.schema(events.types).empty_table())
    probe = features.PushRequest(view=events.name, rows=columns.encode(empty))
    return run(events.client, effects.call(api.PUSH, probe)).supports_merge


def require_support(events: Events, what: str) -> None:
    """Rejects an operation that older clusters lack."""
    if not is_supported(events):
        raise StateError(f"{what} needs cluster version 5", "upgrade the cluster, and finalize the upgrade")


def merge(events: Events, rows: pa.Table, *, restores_deleted: bool = False) -> Report:
    """Adds the new events, and corrects the others."""
    if not rows.num_rows:
        return Report()
    result = run(
        events.client, store.merge(events.name, _as_pushed(events, rows), restores_deleted=restores_deleted)
    )
    for code, (count, row) in result.notes.items():
        warn(f"{count} events, such as `{events.id}` {rows[events.id][row]}, {_note(events, rows, code)}")
    return Report(result.accepted - result.corrected, result.corrected, result.present)


def replace(events: Events, rows: pa.Table) -> Report:
    """Makes the rows the only events. Nothing is deleted until the others are stored."""
    stored = identities(events)
    report = merge(events, rows, restores_deleted=True)
    is_staying = pc.is_in(stored[events.id], rows[events.id].combine_chunks())
    return dataclasses.replace(report, deleted=delete(events, stored.filter(pc.invert(is_staying))))


def identities(events: Events) -> pa.Table:
    """The ID and the time of each stored event."""
    stored = events.history().arrow.select([events.id, events.time])
    if stored[events.id].null_count:
        reason = f"`{events.id}` is masked for you, so the stored events cannot be identified"
        raise PermissionDeniedError(reason, "get permission to read the PII columns of the ID")
    return stored


def delete(events: Events, rows: pa.Table) -> int:
    """Hides events from reads at all times, given their IDs and times. Returns their number."""
    if not rows.num_rows:
        return 0
    deletions = _as_pushed(events, rows).append_column(DELETED, pa.repeat(pa.scalar(value=True), len(rows)))
    return run(events.client, store.merge(events.name, deletions, restores_deleted=False)).accepted


def check_replacement(rows: pa.Table) -> None:
    """Rejects a replacement that would delete every event."""
    if not rows.num_rows:
        raise InvalidError("`replace` is set, but there are no rows", "pass at least one, or call `delete()`")


def _as_pushed(events: Events, rows: pa.Table) -> pa.Table:
    return versions.as_stored(rows).append_column(EVENT_TIME, rows[events.time])


def _note(events: Events, rows: pa.Table, code: str) -> str:
    """What happened to the events with a warning of this code, and what to do."""
    if code == "other_event_time":
        return (
            f"are stored with another `{events.time}` and were left unchanged; use new IDs, or pass all "
            "events with replace=True"
        )
    if code == "stays_deleted":
        return "were deleted and stay so; to restore them, pass all events with replace=True"
    late = "` or `".join(it for it in events.known if it in rows.column_names)
    return f"keep their stored `{late}`; to change it, call `Events.update`"

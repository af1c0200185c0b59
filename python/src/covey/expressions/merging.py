"""Sends a table of events to the nodes, which compare it with the stored ones."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable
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
from .names import stored_name

if TYPE_CHECKING:
    from .events import Events
    from .pages import Pages


@dataclass(frozen=True)
class Report(Card):
    """What storing some rows did to the events."""

    added: int = 0
    changed: int = 0
    # The rows that the events had already, and those that a warning names.
    unchanged: int = 0
    # With `replace`, the stored events that the rows lacked.
    deleted: int = 0
    # The stored events that the rows lacked, and that remain. `None` if they were not counted.
    left_out: int | None = 0


def is_supported(events: Events) -> bool:
    """Whether the cluster merges events. An older node would store the rows as complete ones."""
    empty = _as_pushed(events, pa.schema(events.types).empty_table())
    probe = features.PushRequest(view=events.name, rows=columns.encode(empty))
    return run(events.client, effects.call(api.PUSH, probe)).supports_merge


def require_support(events: Events, what: str) -> None:
    """Rejects an operation that older clusters lack."""
    if not is_supported(events):
        raise StateError(f"{what} needs cluster version 5", "upgrade the cluster, and finalize the upgrade")


def merge(events: Events, pages: Iterable[pa.Table], *, restores_deleted: bool = False) -> Report:
    """Adds the new events, and corrects the others."""
    added = changed = unchanged = 0
    # For each code of a warning, the number of events and the ID of one.
    notes: dict[str, tuple[int, object]] = {}
    names: list[str] = []
    for rows in (it for it in pages if it.num_rows):
        plan = store.merge(events.name, _as_pushed(events, rows), restores_deleted=restores_deleted)
        result = run(events.client, plan)
        added += result.accepted - result.corrected
        changed += result.corrected
        unchanged += result.present
        names = rows.column_names
        for code, (count, row) in result.notes.items():
            total, example = notes.get(code, (0, rows[events.id][row]))
            notes[code] = (total + count, example)
    for code, (count, example) in notes.items():
        note = _note(events, names, code, restores=restores_deleted)
        warn(f"{count} events, such as `{events.id}` {example}, {note}")
    return Report(added, changed, unchanged)


def suppressed(events: Events, rows: pa.Table, kept: int) -> list[bool]:
    """Whether the suppression list has dropped each of some merged rows, of which it has `kept` this many."""
    if not 0 < kept < len(rows):
        return [kept <= 0] * len(rows)
    # Nodes only count the dropped rows. Merging the others again changes nothing.
    first, second = rows[: len(rows) // 2], rows[len(rows) // 2 :]
    plan = store.merge(events.name, _as_pushed(events, first), restores_deleted=False, is_repeat=True)
    result = run(events.client, plan)
    kept_first = result.accepted + result.present
    return suppressed(events, first, kept_first) + suppressed(events, second, kept - kept_first)


def replace(events: Events, pages: Pages) -> Report:
    """Makes the rows the only events. Nothing is deleted until the others are stored."""
    stored = identities(events)
    report = merge(events, pages, restores_deleted=True)
    others = stored.filter(pc.invert(_is_among(events, stored, pages)))
    return dataclasses.replace(report, deleted=delete(events, others))


def withdraw(events: Events, pages: Pages) -> None:
    """Deletes the events of these rows, so that `replace` restores them with only what the rows state."""
    stored = identities(events)
    delete(events, stored.filter(_is_among(events, stored, pages)))


def identities(events: Events) -> pa.Table:
    """The ID and the time of each stored event."""
    names = {stored_name(events.id): events.id, EVENT_TIME: events.time}
    schema = pa.schema({events.id: events.types[events.id], events.time: columns.TIMESTAMP})
    parts = [schema.empty_table()]

    def add(reply: features.ReadRowsReply) -> None:
        rows = columns.decode(reply.rows)
        parts.append(pa.table({name: rows[stored] for stored, name in names.items()}).cast(schema))

    request = features.ReadRowsRequest(view=events.name, history=True, arrow=True, columns=[EVENT_TIME])
    run(events.client, effects.watch(api.READ_ROWS, request, add))
    stored = pa.concat_tables(parts)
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


def check_replacement(rows: Pages) -> None:
    """Rejects a replacement that would delete every event."""
    if not rows.num_rows:
        raise InvalidError("`replace` is set, but there are no rows", "pass at least one, or call `delete()`")


def _is_among(events: Events, stored: pa.Table, pages: Pages) -> pa.ChunkedArray:
    ids = pa.chunked_array([it for page in pages for it in page[events.id].chunks], stored[events.id].type)
    return pc.is_in(stored[events.id], ids.combine_chunks())


def _as_pushed(events: Events, rows: pa.Table) -> pa.Table:
    return versions.as_stored(rows).append_column(EVENT_TIME, rows[events.time])


def _note(events: Events, names: list[str], code: str, *, restores: bool) -> str:
    """What happened to the events with a warning of this code, and what to do."""
    if code == "other_event_time":
        return (
            f"are stored with another `{events.time}` and were left unchanged; use new IDs, or pass all "
            "events with replace=True"
        )
    if code == "stays_deleted":
        return "were deleted and stay so; to restore them, pass all events with replace=True"
    if restores:
        return (
            "keep a value that was reported separately, or their first arrival; to store them exactly as in "
            "the rows, `remove` them and repeat the call"
        )
    late = "` or `".join(it for it in events.known if it in names)
    return (
        f"keep their stored `{late}`, or its time; to change it, call `Events.update`, or pass all "
        "events with replace=True"
    )

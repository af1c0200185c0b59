"""Stores the rows of `Client.events`, once their IDs are known to name the same events as before."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import TYPE_CHECKING

from ..errors import InvalidError, PermissionDeniedError, warn
from ..features import store as store_plans
from ..transport import api, effects
from ..wire import features_pb2 as wire
from . import generated_ids, legacy, merging, versions
from .declaring import run

if TYPE_CHECKING:
    from .events import Events
    from .pages import Pages


def compare(stored: Events, rows: Pages, *, replace: bool) -> int | None:
    """Rejects rows whose IDs now name other events. Returns the number of stored IDs, if it is known."""
    if not rows.num_rows or not merging.is_supported(stored):
        return None
    types = stored.types
    shared = [it.name for it in rows.sample.schema if types.get(it.name) == it.type]
    tables = (versions.as_stored(page.select(shared)) for page in rows)
    overlap = run(stored.client, store_plans.compare(stored.name, tables))
    if overlap.has_other_events:
        reason = f"stored IDs have another `{stored.time}`, so they seem to name other events"
        if overlap.HasField("found"):
            example = getattr(overlap.example, overlap.example.WhichOneof("kind") or "string_value")
            reason = (
                f"{overlap.others} of {overlap.found} stored IDs, such as `{stored.id}` {example}, have "
                f"another `{stored.time}` and other values, or those of another ID, so they seem to name "
                "other events"
            )
        if not replace:
            next_step = (
                "nothing has changed; use IDs that stay the same, or store the rows under another name with "
                "generate_id=True; if these are corrections, pass all events with replace=True"
            )
            raise InvalidError(f"id: {reason}", next_step)
        warn(f"{reason}; each keeps the labels and updates that were reported for its ID")
    return overlap.found if overlap.HasField("found") else None


def store(events: Events, rows: Pages, found: int | None) -> merging.Report | None:
    """Merges the rows, of which `found` have a stored ID. Only clusters of version 5 report what changed."""
    if not merging.is_supported(events):
        for page in rows:
            legacy.store(events, page)
        return None
    # Rows without any stored ID only add events, which must not cost a scan of all others.
    others = left_out(events, found) if found else None
    nearby = None
    if found is not None and generated_ids.is_used(events):
        nearby = left_out(events, found, _period(events, rows))
    report = merging.merge(events, rows)
    if nearby and report.added:
        warn(
            f"{report.added} events were added, and the rows lack {nearby} stored events of their period; "
            "with `generate_id`, a corrected row is a new event, so pass all events with replace=True"
        )
    return dataclasses.replace(report, left_out=others)


def left_out(events: Events, found: int, period: tuple[int, int] | None = None) -> int | None:
    """The number of stored events beyond `found`. `None` if the caller may not read the history."""
    since, until = period or (None, None)
    request = wire.SurveyExamplesRequest(view=events.name, from_micros=since, until_micros=until)
    totals = wire.ExampleSurvey()
    with contextlib.suppress(PermissionDeniedError):
        run(events.client, effects.watch(api.SURVEY_EXAMPLES, request, totals.CopyFrom))
        return max(totals.examples - found, 0)
    return None


def _period(events: Events, rows: Pages) -> tuple[int, int]:
    """The time of the first event, and the microsecond after the last."""
    times = (versions.micros(page[events.time]) for page in rows if page.num_rows)
    ends = [int(end) for it in times for end in (it.min(), it.max())]
    return min(ends), max(ends) + 1

"""Stores the rows of `Client.events`, once their IDs are known to name the same events as before."""

from __future__ import annotations

import contextlib
import dataclasses
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError, PermissionDeniedError, warn
from ..transport import api, effects
from ..wire import features_pb2 as wire
from . import generated_ids, legacy, merging, versions
from .declaring import run

if TYPE_CHECKING:
    from .events import Events
    from .pages import Pages

# Rows are other events, and not single corrections, from this number and share of the stored IDs in them.
_OTHERS_MIN, _OTHERS_SHARE = 5, 0.01


@dataclass
class Overlap:
    """How some rows relate to the stored events."""

    # The rows whose ID is stored.
    found: int = 0
    # Those with another time and other values, and the ID of one of them.
    others: int = 0
    example: object = None

    @property
    def has_other_events(self) -> bool:
        """Whether the IDs seem to have been assigned again, as a new row number would be."""
        return self.others >= _OTHERS_MIN and self.others > _OTHERS_SHARE * self.found


def compare(stored: Events, rows: Pages, *, replace: bool) -> Overlap | None:
    """Rejects rows whose IDs now name other events. `None` if the caller may not read events."""
    overlap = Overlap()
    try:
        for page in (it for it in rows if it.num_rows):
            _add(overlap, stored, page)
    except PermissionDeniedError:
        return None
    if overlap.has_other_events:
        reason = (
            f"{overlap.others} of {overlap.found} stored IDs, such as `{stored.id}` {overlap.example}, "
            f"have another `{stored.time}` and other values, so they seem to name other events"
        )
        if not replace:
            next_step = (
                "nothing has changed; use IDs that stay the same, or store the rows under another name with "
                "generate_id=True; if these are corrections, pass all events with replace=True"
            )
            raise InvalidError(f"id: {reason}", next_step)
        warn(f"{reason}; each keeps the labels and updates of its ID")
    return overlap


def store(events: Events, rows: Pages, overlap: Overlap | None) -> merging.Report | None:
    """Merges the rows. Only clusters of version 5 report what changed."""
    if not merging.is_supported(events):
        for page in rows:
            legacy.store(events, page)
        return None
    # Rows without any stored ID only add events, which must not cost a scan of all others.
    left_out = _left_out(events, overlap.found, None) if overlap and overlap.found else None
    nearby = None
    if overlap and rows.num_rows and generated_ids.is_used(events):
        nearby = _left_out(events, overlap.found, _period(events, rows))
    report = merging.merge(events, rows)
    if nearby and report.added:
        warn(
            f"{report.added} events were added, and the rows lack {nearby} stored events of their period; "
            "with `generate_id`, a corrected row is a new event, so pass all events with replace=True"
        )
    return dataclasses.replace(report, left_out=left_out)


def _add(overlap: Overlap, events: Events, rows: pa.Table) -> None:
    stored = versions.Stored(events, rows)
    overlap.found += int(np.count_nonzero(stored.found))
    if events.time not in rows.column_names:
        return
    is_moved = np.asarray(pc.not_equal(stored[events.time], rows[events.time]).fill_null(fill_value=False))
    if not is_moved.any():
        return
    # A time that is corrected for all events, as by a time zone, is corrected in the other time columns too.
    types = events.types
    skipped = {events.id, *events.settings["id"], *events.late_columns}
    names = [it for it in rows.column_names if types.get(it) == rows[it].type and it not in skipped]
    values = rows.select([it for it in names if not pa.types.is_timestamp(types[it])])
    others = rows[events.id].filter(is_moved & stored.differs(values, if_unreadable=False))
    if len(others):
        overlap.others += len(others)
        overlap.example = others[0].as_py()


def _left_out(events: Events, found: int, period: tuple[int, int] | None) -> int | None:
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

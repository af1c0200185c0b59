"""Warns if rows that look like one total per period do not lie at the starts of a forecast's periods."""

from __future__ import annotations

from ..errors import warn
from ..values.durations import DAY, HOUR
from ..values.timelines import Timeline
from . import hindsight
from .compiler import Target


def check(target: Target, timeline: Timeline, extent: tuple[int, int]) -> None:
    """Compares the periods with the times of the first and the last event, in microseconds."""
    first, last = extent
    starts = [timeline.floor(it, timeline.period) for it in extent]
    ends = [timeline.later(it, 1) for it in starts]
    # Local midnights move by an hour with daylight saving time.
    shift = HOUR if timeline.length.micros % DAY == 0 else 0
    # A row may be a little before the start of the period that it stands for, whose length varies.
    differences = [
        (last - of_last) - (first - of_first)
        for of_first in (starts[0], ends[0])
        for of_last in (starts[1], ends[1])
    ]
    is_regular = last > first and any(abs(it) in (0, shift) for it in differences)
    offsets = [(row, start) for row, start in zip(extent, starts, strict=True) if row != start]
    if not is_regular or not offsets:
        return
    shortest = timeline.length.micros or timeline.length.months * 28 * DAY
    if hindsight.survey(target, (first + 1, first + shortest - shift)).examples:
        # A period has several times, so the rows are not its totals.
        return
    row, start = (
        f"{timeline.local(it):%A %Y-%m-%d %H:%M} {timeline.grid.calendar.time_zone or 'UTC'}"
        for it in offsets[0]
    )
    warn(
        f"the rows of `{target.events.name}` do not line up with the periods: the row at {row} "
        f"counts for the period from {start}, which is its `target_time`; if a row is the total of "
        "a local day, a week or a month, pass its `time_zone`, and the start of one as `anchor`"
    )

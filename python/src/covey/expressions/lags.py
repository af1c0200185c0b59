"""Compiles a forecast's `lag` to one window for each horizon."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

from ..definitions import Grid
from ..errors import InvalidError, warn
from ..values import calendars
from ..values.calendars import Period
from ..values.durations import SECOND
from ..values.timelines import Timeline
from .expression import Expression, expression, horizon
from .grouping import Lag


def sql(node: Lag, grid: Grid | None, to_sql: Callable[[Expression], str], keeps_all_rows: bool) -> str:
    """The lag over the features that `to_sql` selects."""
    if not grid:
        raise InvalidError(
            f"`{node}` exists only in forecasts", "use a window with an `offset`, or a `covey.Period`"
        )
    timeline = Timeline(grid.wire(None, 0, 0))
    periods = node.distance.in_periods(timeline.length)
    if periods is None or periods < min(grid.horizons):
        next_step = f"pass a multiple of `period`, {timeline.length}, that is at least the first horizon"
        raise InvalidError(f"`{node}` is not a period before the origin", next_step)
    # A sum or a count does not tell a period before the series began from one without events.
    checks_start = grid.function in ("sum", "count")
    if checks_start and not keeps_all_rows:
        warn(f"`{node}` is 0 before a series begins, because its view has a `retention`")
        checks_start = False
    function = getattr(node.values, grid.function)
    cases = []
    for number in grid.horizons:
        # The periods between the end of the lagged one and the origin.
        gap = periods - number
        if gap < 0:
            continue
        condition = _has_begun(node, timeline, gap, to_sql) if checks_start else ""
        if timeline.has_calendar:
            window = function(Period(grid.period, time_zone=grid.time_zone, anchor=grid.anchor, lag=gap + 1))
        else:
            window = function(grid.period, offset=timedelta(microseconds=gap * timeline.period))
        value = f"(case when {condition} then {to_sql(window)} end)" if condition else to_sql(window)
        cases.append(f"when {number} then {value}")
    return f"(case {to_sql(horizon)} {' '.join(cases)} end)"


def _has_begun(node: Lag, timeline: Timeline, gap: int, to_sql: Callable[[Expression], str]) -> str:
    """Whether the series has an event more than `gap` periods before the origin."""
    group, length = replace(node.values.group, conditions=()), timeline.length
    calendar = timeline.grid.calendar
    if not timeline.has_calendar or not calendars.follows_clock(calendar):
        return f"{to_sql(group.time_since_first())} > {gap * length.micros // SECOND}"
    zone = to_sql(expression(calendar.time_zone or "UTC"))
    first = to_sql(group[group.events[group.events.time]].first())
    interval = f"{gap * length.months} month" if length.months else f"{gap * length.micros // SECOND} second"
    return f"timezone({zone}, {first}) < timezone({zone}, now()) - interval '{interval}'"

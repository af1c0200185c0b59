"""The origins and target periods of a forecast's grid, with a fixed length or on a calendar."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from ..wire import features_pb2 as wire
from . import calendars
from .calendars import Length
from .durations import Duration


@dataclass(frozen=True)
class Timeline:
    """Counts in *positions*: microseconds if the periods have a fixed length, and otherwise periods."""

    grid: wire.Spine.GridSpine

    @property
    def has_calendar(self) -> bool:
        """Whether the periods are on a calendar."""
        return self.grid.HasField("calendar")

    @property
    def length(self) -> Length:
        """The length of a period."""
        return (
            calendars.length_of(self.grid.calendar)
            if self.has_calendar
            else Length(0, self.grid.period_micros)
        )

    @property
    def period(self) -> int:
        """The positions in a period."""
        return 1 if self.has_calendar else self.grid.period_micros

    @property
    def every(self) -> int:
        """The positions between origins."""
        return self.grid.every_periods if self.has_calendar else self.grid.every_micros

    @property
    def first(self) -> int:
        """The position of the first origin."""
        return self.position(self.grid.from_micros - 1) + 1

    def position(self, at: int) -> int:
        """The position that contains a time."""
        return calendars.number(self.grid.calendar, at) if self.has_calendar else at

    def time(self, position: int) -> int:
        """The time at which a position begins."""
        return calendars.start(self.grid.calendar, position) if self.has_calendar else position

    def positions(self, field: str, duration: Duration) -> int | None:
        """The positions in a duration, if that is a positive integer."""
        return Length.of(field, duration).in_periods(self.length if self.has_calendar else Length(0, 1))

    def floor(self, at: int, step: int) -> int:
        """The last time up to `at` that is a multiple of `step` positions from the first origin."""
        position = self.position(at)
        return self.time(position - (position - self.first) % step)

    def later(self, at: int, periods: int) -> int:
        """The start of the period that is this many after the one that starts at a time."""
        return self.time(self.position(at) + periods * self.period)

    def local(self, at: int) -> datetime:
        """A time in the calendar's time zone, or else in UTC."""
        return calendars.to_local(self.grid.calendar, at)

    def spaced(self, since: int, until: int, every: int) -> wire.Spine.GridSpine:
        """The grid for another time range, with this many positions between origins."""
        grid = wire.Spine.GridSpine()
        grid.CopyFrom(self.grid)
        grid.from_micros, grid.until_micros = since, until
        setattr(grid, "every_periods" if self.has_calendar else "every_micros", every)
        return grid

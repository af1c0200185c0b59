"""Warns if rows that look like one total per period do not lie at the starts of a forecast's periods."""

from __future__ import annotations

from datetime import datetime, timedelta

from ..errors import warn
from . import hindsight
from .compiler import Target

_HOUR = 3_600_000_000
_DAY = 24 * _HOUR
_EPOCH = datetime(1970, 1, 1)


def check(target: Target, period: int, origin: int, extent: tuple[int, int]) -> None:
    """Compares the periods with the times of the first and the last event. All are in microseconds."""
    first, last = extent
    # Local midnights move by an hour with daylight saving time.
    shift = _HOUR if period % _DAY == 0 else 0
    is_regular = last > first and any((last - first + it) % period == 0 for it in (0, shift, -shift))
    offsets = [it for it in extent if (it - origin) % period]
    if not is_regular or not offsets:
        return
    if hindsight.survey(target, (first + 1, first + period - shift)).examples:
        # A period has several times, so the rows are not its totals.
        return
    row = offsets[0]
    start = row - (row - origin) % period
    warn(
        f"the rows of `{target.events.name}` do not line up with the periods: the row at {_text(row)} "
        f"counts for the period from {_text(start)}, which is its `target_time`; if a row is the total of "
        "a local day or a week, store its date without a time zone, and pass the first one as `since`"
    )


def _text(micros: int) -> str:
    return f"{_EPOCH + timedelta(microseconds=micros):%A %Y-%m-%d %H:%M} UTC"

"""Converts durations and timestamps from definition and CLI syntax to API units."""

from __future__ import annotations

import re
from datetime import date, datetime, timedelta, timezone
from typing import TypeAlias

from .errors import InvalidError

# `"90m"`, `timedelta(minutes=90)`.
Length: TypeAlias = str | timedelta
# `"2026-01-01T00:00:00Z"`, a `datetime` or a `date`; without a zone it is UTC.
Moment: TypeAlias = str | date

_UNITS = {"ms": 1_000, "s": 1_000_000, "m": 60_000_000, "h": 3_600_000_000, "d": 86_400_000_000}
_LENGTH = re.compile(r"^(\d+)(ms|s|m|h|d)$")
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


def micros_of(field: str, length: Length) -> int:
    """Converts a duration to microseconds."""
    if isinstance(length, timedelta):
        return length // _MICROSECOND
    found = _LENGTH.match(length) if isinstance(length, str) else None
    if not found:
        next_step = "use an integer and a unit, such as 500ms, 90s, 15m, 3h or 7d"
        raise InvalidError(f"{field}: `{length}` is not a valid duration", next_step)
    return int(found[1]) * _UNITS[found[2]]


def seconds_of(field: str, length: float | Length) -> float:
    """Converts a duration to seconds. A number is interpreted as seconds."""
    seconds = float(length) if isinstance(length, (int, float)) else micros_of(field, length) / 1e6
    if not 0 < seconds < float("inf"):
        raise InvalidError(f"{field}: `{length}` must be positive", "pass seconds, or a string such as 30s")
    return seconds


def moment_micros(field: str, moment: Moment) -> int:
    """Converts a timestamp to microseconds since 1970 in UTC."""
    at = moment
    if isinstance(at, str):
        # Python 3.10 cannot parse the `Z` suffix.
        text = at.strip()
        text = f"{text[:-1]}+00:00" if text[-1:] in ("Z", "z") else text
        try:
            at = datetime.fromisoformat(text)
        except ValueError:
            next_step = "use a format such as 2026-01-01T12:00:00Z or 2026-01-01"
            raise InvalidError(f"{field}: `{moment}` is not a valid timestamp", next_step) from None
    if not isinstance(at, date):
        raise InvalidError(
            f"{field}: `{moment}` is not a valid timestamp", "pass a string, a date or a datetime"
        )
    if not isinstance(at, datetime):
        at = datetime(at.year, at.month, at.day)
    if at.tzinfo is None:
        at = at.replace(tzinfo=timezone.utc)
    return (at - _EPOCH) // _MICROSECOND

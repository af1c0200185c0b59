"""Converts durations and timestamps from definition and CLI syntax to API units."""

from __future__ import annotations

import re
from datetime import date, datetime, timedelta, timezone
from typing import TypeAlias

import numpy as np

from ..errors import InvalidError
from .arguments import plain

# `"90m"`, `timedelta(minutes=90)`.
Duration: TypeAlias = str | timedelta
# `"2026-01-01T00:00:00Z"`, a `datetime` or a `date`; without a zone it is UTC.
Timestamp: TypeAlias = str | date | np.datetime64

_UNITS = {"ms": 1_000, "s": 1_000_000, "m": 60_000_000, "h": 3_600_000_000, "d": 86_400_000_000}
_DURATION = re.compile(r"^(\d+)(ms|s|m|h|d)$")
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


def duration_micros(field: str, duration: Duration) -> int:
    """Converts a duration to microseconds."""
    duration = plain(duration)
    if isinstance(duration, timedelta):
        return duration // _MICROSECOND
    match = _DURATION.match(duration) if isinstance(duration, str) else None
    if not match:
        next_step = "use an integer and a unit, such as 500ms, 90s, 15m, 3h or 7d"
        raise InvalidError(f"{field}: `{duration}` is not a valid duration", next_step)
    return int(match[1]) * _UNITS[match[2]]


def duration_seconds(field: str, duration: float | Duration) -> float:
    """Converts a duration to seconds. A number is interpreted as seconds."""
    duration = plain(duration)
    seconds = (
        float(duration) if isinstance(duration, (int, float)) else duration_micros(field, duration) / 1e6
    )
    if not 0 < seconds < float("inf"):
        raise InvalidError(f"{field}: `{duration}` must be positive", "pass seconds, or a string such as 30s")
    return seconds


def timestamp_micros(field: str, timestamp: Timestamp) -> int:
    """Converts a timestamp to microseconds since 1970 in UTC."""
    parsed: object = plain(timestamp)
    if isinstance(parsed, str):
        # Python 3.10 cannot parse the `Z` suffix.
        text = parsed.strip()
        text = f"{text[:-1]}+00:00" if text[-1:] in ("Z", "z") else text
        try:
            parsed = datetime.fromisoformat(text)
        except ValueError:
            next_step = "use a format such as 2026-01-01T12:00:00Z or 2026-01-01"
            raise InvalidError(f"{field}: `{timestamp}` is not a valid timestamp", next_step) from None
    # The pandas `NaT` is a datetime that differs from itself.
    if not isinstance(parsed, date) or parsed != parsed:
        raise InvalidError(
            f"{field}: `{timestamp}` is not a valid timestamp", "pass a string, a date or a datetime"
        )
    if not isinstance(parsed, datetime):
        parsed = datetime(parsed.year, parsed.month, parsed.day)
    if parsed.tzinfo is None:
        parsed = parsed.replace(tzinfo=timezone.utc)
    return (parsed - _EPOCH) // _MICROSECOND

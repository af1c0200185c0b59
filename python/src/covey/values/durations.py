"""Converts durations and timestamps from definition and CLI syntax to API units."""

from __future__ import annotations

import re
from datetime import date, datetime, timedelta, timezone
from fractions import Fraction
from typing import TypeAlias

import numpy as np

from ..errors import ArgumentValueError, InvalidError
from .arguments import plain

# `"90m"`, `"1h30m"`, `"7D"`, `"2w"` or `timedelta(minutes=90)`.
Duration: TypeAlias = str | timedelta
# `"2026-01-01T00:00:00Z"`, a `datetime` or a `date`; without a zone it is UTC.
Timestamp: TypeAlias = str | date | np.datetime64

NOW = "now"
SECOND, MINUTE, HOUR, DAY = 1_000_000, 60_000_000, 3_600_000_000, 86_400_000_000

# `M` and `MS` are left out, because they mean months in pandas.
_SPELLINGS = {
    1_000: "ms millisecond milliseconds",
    SECOND: "s S sec secs second seconds",
    MINUTE: "m T min Min mins minute minutes",
    HOUR: "h H hr hrs hour hours",
    DAY: "d D day days",
    7 * DAY: "w W week weeks",
}
_UNITS = {unit: micros for micros, units in _SPELLINGS.items() for unit in units.split()}
_TERM = re.compile(r"(\d{1,30}(?:\.\d{1,30})?)([A-Za-z]+)")
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)


def duration_micros(field: str, duration: Duration) -> int:
    """Converts a duration to microseconds."""
    duration = plain(duration)
    micros = Fraction(duration // _MICROSECOND) if isinstance(duration, timedelta) else _parse(duration)
    if micros is None or micros.denominator != 1:
        next_step = (
            "use a number and a unit, such as 500ms, 90s, 15m, 3h, 7d or 2w; write months and years in days"
        )
        raise InvalidError(f"{field}: `{duration}` is not a valid duration", next_step)
    if abs(micros) >= 2**63:
        raise ArgumentValueError(f"{field}: `{duration}` is too long", "pass a shorter duration")
    return int(micros)


def _parse(text: object) -> Fraction | None:
    terms = _TERM.findall(text) if isinstance(text, str) and not _TERM.sub("", text) else []
    if not terms or any(unit not in _UNITS for _, unit in terms):
        return None
    return sum((Fraction(number) * _UNITS[unit] for number, unit in terms), Fraction())


def format_duration(micros: int) -> str:
    """Writes a duration in the largest unit that divides it, as feature names do."""
    unit = next((each for each in ("d", "h", "m", "s", "ms") if micros % _UNITS[each] == 0), None)
    return f"{micros // _UNITS[unit]}{unit}" if unit else f"{micros / 1_000}ms"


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
    if isinstance(parsed, str) and parsed == NOW:
        parsed = datetime.now(timezone.utc)
    elif isinstance(parsed, str):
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

"""Periods on a local calendar. The nodes define them, and this module numbers them in the same way."""

from __future__ import annotations

import re
from dataclasses import KW_ONLY, dataclass
from datetime import date, datetime, timedelta, timezone, tzinfo
from numbers import Integral
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from ..errors import ArgumentValueError, InvalidError
from ..wire import features_pb2 as wire
from .arguments import plain
from .durations import HOUR, NOW, Duration, Timestamp, duration_micros, format_duration, timestamp_micros

_EPOCH = datetime(1970, 1, 1)
# A Monday.
_DEFAULT_ANCHOR = datetime(2001, 1, 1)
_MICROSECOND = timedelta(microseconds=1)
_MONTHS = re.compile(r"(\d{1,6})(mo|months?|y|years?)")
_OFFSET = re.compile(r"[T ]\d.*[Zz+-]")
_COUNT_MAX = 10_000


@dataclass(frozen=True)
class Length:
    """The length of a period: a number of months, or else of microseconds."""

    months: int
    micros: int

    @classmethod
    def of(cls, field: str, length: Duration) -> Length:
        """Reads a duration, or calendar months or years such as `3mo` or `1y`."""
        if isinstance(length, str) and (found := _MONTHS.fullmatch(length)):
            return cls(int(found[1]) * (12 if found[2].startswith("y") else 1), 0)
        try:
            return cls(0, duration_micros(field, length))
        except InvalidError:
            reason = f"{field}: `{length}` is not a valid duration"
            raise InvalidError(
                reason, "pass one such as 6h, 1d or 1w, or months such as 1mo, 3mo or 1y"
            ) from None

    def in_periods(self, period: Length) -> int | None:
        """How many periods it has, if that is a positive integer."""
        own, unit = (self.months, period.months) if period.months else (self.micros, period.micros)
        return own // unit if own > 0 and unit > 0 and own % unit == 0 else None

    def __str__(self) -> str:
        return f"{self.months}mo" if self.months else format_duration(self.micros)


@dataclass(frozen=True, repr=False)
class Period:
    """A window over periods of a calendar, such as the month to date: `Period("1mo")`.

    Args:
        length: Months or years such as `1mo`, `3mo` or `1y`, or a duration such as `1d` or `1w`.
        time_zone: An IANA name, such as `Europe/Berlin`. Defaults to UTC.
        anchor: A date or a local time at which some period begins. By default, they begin at midnight, weeks
            on Monday, and quarters and years in January.
        count: The number of consecutive periods.
        lag: By how many periods the last of them precedes the current one. With 0, the window ends at the
            time of the read.
    """

    length: Duration
    _: KW_ONLY
    time_zone: str | None = None
    anchor: str | date | None = None
    count: int = 1
    lag: int = 0

    def __post_init__(self) -> None:
        for name, least in (("count", 1), ("lag", 0)):
            number = getattr(self, name)
            if (
                isinstance(number, bool)
                or not isinstance(number, Integral)
                or not least <= int(number) <= _COUNT_MAX
            ):
                raise ArgumentValueError(
                    f"`{name}` is {number!r}", f"pass an integer from {least} to {_COUNT_MAX}"
                )
        self.calendar()

    def calendar(self) -> wire.Calendar:
        """The protobuf message of its calendar."""
        return calendar(Length.of("length", self.length), self.time_zone, self.anchor)

    def __str__(self) -> str:
        """Its part of a feature's name."""
        message = self.calendar()
        parts = [window_name(message, self.count, self.lag), message.time_zone]
        if message.HasField("anchor_micros"):
            parts.append(f"from_{_anchor(message):%Y%m%d_%H%M%S}".removesuffix("_000000"))
        return "_".join(filter(None, parts))

    def __repr__(self) -> str:
        default = Period(self.length)
        changed = (f", {name}={it!r}" for name, it in vars(self).items() if it != getattr(default, name))
        return f"covey.Period({self.length!r}{''.join(changed)})"


def calendar(length: Length, time_zone: str | None, anchor: str | date | None) -> wire.Calendar:
    """The message for these arguments."""
    if length.months <= 0 and length.micros <= 0:
        raise ArgumentValueError(f"a period of {length} has no length", "pass one such as '1d' or '1mo'")
    message = wire.Calendar(months=length.months, length_micros=length.micros, time_zone=time_zone or "")
    _zone(message)
    if anchor is not None:
        message.anchor_micros = (_local_time(anchor) - _EPOCH) // _MICROSECOND
    return message


def arguments(message: wire.Calendar) -> dict[str, Any]:
    """A calendar as the fields `period`, `time_zone` and `anchor` of a definition, without unset ones."""
    fields = {"period": str(length_of(message)), "time_zone": message.time_zone}
    if message.HasField("anchor_micros"):
        fields["anchor"] = _anchor(message).isoformat()
    return {name: it for name, it in fields.items() if it}


def length_of(message: wire.Calendar) -> Length:
    """The length of its periods."""
    return Length(message.months, message.length_micros)


def window_name(message: wire.Calendar, count: int, lag: int) -> str:
    """How the cluster names a window over periods, such as `1mo_to_date` or `3x1mo_lag1`."""
    length = f"{length_of(message)}" if count == 1 else f"{count}x{length_of(message)}"
    return f"{length}_lag{lag}" if lag else f"{length}_to_date"


def is_months(length: object) -> bool:
    """Whether a length is written in months or years."""
    return isinstance(length, str) and bool(_MONTHS.fullmatch(length))


def local_timestamp(message: wire.Calendar, field: str, timestamp: Timestamp) -> int:
    """Converts a time to microseconds. A date, or a time without an offset, is local."""
    micros = timestamp_micros(field, timestamp)
    value = plain(timestamp)
    if isinstance(value, str):
        is_local = value != NOW and not _OFFSET.search(value)
    else:
        is_local = getattr(value, "tzinfo", None) is None
    return _instant(message, _EPOCH + micros * _MICROSECOND) if is_local else micros


def follows_clock(message: wire.Calendar) -> bool:
    """Whether its periods begin at local times. Those of up to an hour have a fixed length."""
    return message.months > 0 or message.length_micros > HOUR


def start(message: wire.Calendar, number: int) -> int:
    """The start of a period, in microseconds. Period 0 begins at the anchor."""
    anchor = _anchor(message)
    if not follows_clock(message):
        return _instant(message, anchor) + number * message.length_micros
    year, month = divmod(12 * anchor.year + anchor.month - 1 + number * message.months, 12)
    local = anchor.replace(year=year, month=month + 1) + number * message.length_micros * _MICROSECOND
    return _instant(message, local)


def number(message: wire.Calendar, at: int) -> int:
    """The number of the period that contains a time."""
    if not follows_clock(message):
        return (at - start(message, 0)) // message.length_micros
    anchor, local = _anchor(message), to_local(message, at)
    if message.months:
        estimate = (12 * (local.year - anchor.year) + local.month - anchor.month) // message.months
    else:
        estimate = (local - anchor) // (message.length_micros * _MICROSECOND)
    if at < start(message, estimate):
        return estimate - 1
    return estimate + 1 if at >= start(message, estimate + 1) else estimate


def to_local(message: wire.Calendar, at: int) -> datetime:
    """The local time, without a time zone."""
    utc = (_EPOCH + at * _MICROSECOND).replace(tzinfo=timezone.utc)
    return utc.astimezone(_zone(message)).replace(tzinfo=None)


def _instant(message: wire.Calendar, local: datetime) -> int:
    return (local.replace(tzinfo=_zone(message)) - _EPOCH.replace(tzinfo=timezone.utc)) // _MICROSECOND


def _anchor(message: wire.Calendar) -> datetime:
    return (
        _EPOCH + message.anchor_micros * _MICROSECOND
        if message.HasField("anchor_micros")
        else _DEFAULT_ANCHOR
    )


def _zone(message: wire.Calendar) -> tzinfo:
    try:
        return ZoneInfo(message.time_zone) if message.time_zone else timezone.utc
    except (ZoneInfoNotFoundError, ValueError, OSError):
        next_step = "pass an IANA name such as 'Europe/Berlin'; without a system database, install `tzdata`"
        raise ArgumentValueError(f"`time_zone` is {message.time_zone!r}", next_step) from None


def _local_time(anchor: object) -> datetime:
    value = plain(anchor)
    try:
        parsed = datetime.fromisoformat(value if isinstance(value, str) else value.isoformat())
    except (ValueError, AttributeError):
        parsed = None
    if parsed is None or parsed.tzinfo:
        next_step = "pass a date or a local time without an offset, such as '2026-01-05 06:00'"
        raise ArgumentValueError(f"`anchor` is {anchor!r}", next_step)
    return parsed

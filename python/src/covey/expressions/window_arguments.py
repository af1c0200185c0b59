"""Checks the arguments of windows, and spells them in names."""

from __future__ import annotations

from collections.abc import Mapping
from numbers import Integral
from typing import Any, TypeAlias

from ..errors import ArgumentValueError
from ..values.calendars import Period, is_months
from ..values.durations import Duration, duration_micros, format_duration

# A duration, `"lifetime"`, or periods of a calendar.
Extent: TypeAlias = Duration | Period
# One of those, or a number of events.
Span: TypeAlias = Extent | int

LIFETIME = "lifetime"
_VALUES_MAX = 100
_TO_DATE = {"today": "1d", "wtd": "1w", "mtd": "1mo", "qtd": "3mo", "ytd": "1y"}


def spelling(method: str, arguments: list[Any], options: Mapping[str, Any]) -> tuple[str, str]:
    """The end of a window's name, and its call."""
    suffix = "_".join([method, *map(str, arguments), *(f"{name}_{it}" for name, it in options.items())])
    code = ", ".join([*map(repr, arguments), *(f"{name}={it!r}" for name, it in options.items())])
    return suffix, f"{method}({code})"


def checked_length(window: Span) -> str | Period:
    """A window's length as it is declared."""
    if isinstance(window, Period):
        return window
    if isinstance(window, str) and window in _TO_DATE:
        return Period(_TO_DATE[window])
    if is_months(window):
        next_step = f"pass days such as '30d', or calendar months as covey.Period({window!r}) or 'mtd'"
        raise ArgumentValueError(f"window: `{window}` is not a valid duration", next_step)
    return LIFETIME if window == LIFETIME else checked_duration("window", window)


def checked_options(offset: Duration | None, step: Duration | None) -> dict[str, Any]:
    """Those that are set."""
    given = {"offset": offset, "step": step}
    return {
        name: checked_duration(name, it)
        for name, it in given.items()
        if it is not None and duration_micros(name, it)
    }


def checked_number(argument: str, number: object) -> int:
    """A number of events."""
    if isinstance(number, bool) or not isinstance(number, Integral) or not 1 <= int(number) <= _VALUES_MAX:
        next_step = f"pass a number of events from 1 to {_VALUES_MAX}"
        if argument == "window":
            next_step += ", or a duration such as '7d'"
        raise ArgumentValueError(f"`{argument}` is {number!r}", next_step)
    return int(number)


def span_micros(argument: str, duration: Span) -> int:
    """Rejects a number like any other invalid duration."""
    return duration_micros(argument, str(duration) if isinstance(duration, (int, Period)) else duration)


def checked_duration(argument: str, duration: Span) -> str:
    """A positive duration in whole seconds."""
    micros = span_micros(argument, duration)
    if micros <= 0 or micros % 1_000_000:
        raise ArgumentValueError(f"`{argument}` is {duration!r}", "pass a positive number of whole seconds")
    return format_duration(micros)

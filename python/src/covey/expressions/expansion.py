"""Repeats a window for earlier times, or for the categories of a column."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import timedelta
from typing import TYPE_CHECKING

from ..errors import ArgumentValueError
from ..values.arguments import listed, plain
from ..values.calendars import Period
from ..values.durations import duration_micros
from .elements import Elements
from .expression import Expression, expression
from .window_arguments import LIFETIME

if TYPE_CHECKING:
    from .grouping import Window

_ELEMENTS_MAX = 100


def series(window: Window, count: int) -> Elements:
    """See `Window.series`."""
    _check(window, "count", count)
    extent = window.aggregate.window
    if extent == LIFETIME:
        raise ArgumentValueError(
            f"`{window}` has no earlier window", "give it a duration or a `covey.Period`"
        )
    values: dict[str, Expression] = {}
    for position in range(count):
        if isinstance(extent, Period):
            earlier = replace(extent, lag=extent.lag + position * extent.count)
            values[str(position)] = window.variant(window.group, earlier, None)
        else:
            offset = duration_micros("offset", window.aggregate.offset or "0s")
            offset += position * duration_micros("window", extent)
            values[str(position)] = window.variant(window.group, extent, timedelta(microseconds=offset))
    return Elements.of(window.name, f"{window}.series({count})", values)


def per_category(window: Window, category: object, given: Iterable[object]) -> Elements:
    """See `Window.per`."""
    column = category if isinstance(category, Expression) else window.group.events[category]
    categories = [plain(it) for it in listed("values", given)]
    _check(window, "values", len(categories))
    values: dict[str, Expression] = {}
    for each in categories:
        if str(each) in values:
            raise ArgumentValueError(f"`values` has {each!r} twice", "list each category once")
        group = window.group.where(column.is_null() if each is None else column == expression(each))
        values[str(each)] = window.variant(group, window.aggregate.window, window.aggregate.offset)
    return Elements.of(f"{window.name}_{column.name}", f"{window}.per({column}, {categories})", values)


def _check(window: Window, argument: str, count: int) -> None:
    if not 1 <= count <= _ELEMENTS_MAX:
        raise ArgumentValueError(f"`{argument}` gives {count} windows", f"pass 1 to {_ELEMENTS_MAX}")
    if window.type.startswith("list"):
        raise ArgumentValueError(
            f"`{window}` is a list, so it cannot be repeated", "use a window with one value"
        )

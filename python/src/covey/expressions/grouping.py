"""Windows over the earlier events that share a key."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from numbers import Integral
from typing import TYPE_CHECKING, Any

from ..calls import checked
from ..definitions import Aggregate
from ..definitions.catalog import Function
from ..errors import ArgumentValueError
from ..values.calendars import Length, Period
from ..values.durations import DAY, HOUR, MINUTE, Duration, Timestamp, duration_micros
from . import expansion
from .columns import Field
from .computed import Computed
from .elements import Elements
from .expression import NUMBERS, E, Expression, Operation, require, walk
from .filters import filters_of
from .guidance import Guided
from .names import digest, find_column, object_name, shortened, stored_name
from .window_arguments import (
    LIFETIME,
    Extent,
    Span,
    checked_duration,
    checked_length,
    checked_number,
    checked_options,
    spelling,
)

if TYPE_CHECKING:
    from .events import Events
    from .training_data import TrainingData

# The default window of a decayed function. An older value has a weight below a billionth.
_HALF_LIVES = 30
_WINDOW_DAYS_MAX = 3_653
# Each method's function and result type, in which `{}` is the column's type.
_FUNCTIONS: dict[str, tuple[Function, str]] = {
    "count": ("count", "int64"),
    "n_unique": ("distinct_count", "int64"),
    "first": ("first", "{}"),
    "last_n": ("last_n", "list({})"),
    "first_n": ("first_n", "list({})"),
    "last_n_unique": ("last_n_distinct", "list({})"),
    "top_k": ("top_k", "list({})"),
    "top_share": ("top_share", "float64"),
    "time_since_last": ("time_since_last", "float64"),
    "time_since_first": ("time_since_first", "float64"),
}
_NUMERIC_FUNCTIONS: dict[str, Function] = {
    "sum": "sum",
    "mean": "mean",
    "min": "min",
    "max": "max",
    "last": "last",
    "std": "stddev",
    "var": "variance",
    "quantile": "quantile",
    "trend": "trend",
    "skew": "skewness",
    "kurtosis": "kurtosis",
    "decayed_sum": "decayed_sum",
    "decayed_mean": "decayed_mean",
}


@dataclass(frozen=True, eq=False, repr=False)
class Window(Expression):
    """An aggregate of earlier events. The operands supply the group's keys."""

    group: Group
    aggregate: Aggregate
    # The columns that the function, the filter and computed keys read.
    columns: tuple[str, ...]
    computed: tuple[Computed, ...]
    # Builds the same function for another group, window and offset.
    variant: Callable[[Group, Extent, Duration | None], Window]

    @checked
    def series(self, count: int) -> Elements:
        """This window and the adjacent earlier ones, the latest first, such as 7 daily sums."""
        return expansion.series(self, count)

    @checked
    def per(self, category: object, values: Iterable[object]) -> Elements:
        """This window for the events with each of these values of a column or an expression."""
        return expansion.per_category(self, category, values)


@dataclass(frozen=True, eq=False, repr=False)
class Lag(Expression):
    """A column's value for the period that starts some time before a forecast's target."""

    values: GroupColumn
    distance: Length


@dataclass(frozen=True, eq=False, repr=False)
class Group(Guided):
    """For each event, the earlier events with the same keys. An event is never in its own group.

    A `window` is a duration or `"lifetime"`. It ends `offset` before the event, and its start is rounded down
    to `step`. A number instead, or `last`, limits it to that many of the latest events, at most 100. A
    `covey.Period` makes it a window on a calendar, as do `"today"`, `"wtd"`, `"mtd"`, `"qtd"` and `"ytd"`.
    """

    events: Events
    # The value of each key column.
    keys: Mapping[str, Expression]
    prefix: str
    code: str
    conditions: tuple[Expression, ...] = ()
    computed_keys: tuple[Computed, ...] = ()

    @property
    def view(self) -> str:
        """The name of the view that has its windows."""
        return object_name(f"{self.events.name}_by_{'_and_'.join(self.keys)}")

    @property
    def key_types(self) -> dict[str, str]:
        """The type of each key."""
        types = self.events.columns | {it.name: it.type for it in self.computed_keys}
        return {it: types[it] for it in self.keys}

    def __getitem__(self, column: object) -> GroupColumn:
        """The values of a column, or of an expression over each event's own and joined columns."""
        if isinstance(column, Field) and column.events.name == self.events.name:
            column = column if column.column == self.events.time else column.column
        if isinstance(column, Expression):
            computed = Computed.of("[]", self.events, column)
            return GroupColumn(
                self, column.name, f"{self.prefix}_{column.name}", f"{self}[{column}]", computed
            )
        name = find_column(self.events.name, column, self.events.columns)
        if name in self.keys:
            reason = f"`{name}` is a key of `{self}`, so all its events have the same value"
            raise ArgumentValueError(reason, "use another column, or `count` on the group")
        return GroupColumn(self, name, f"{self.prefix}_{name}", f"{self}[{name!r}]")

    @checked
    def where(self, condition: Expression) -> Group:
        """Keeps the events for which a condition over their own and joined columns is true."""
        filters_of(self.events, self.keys, require("where", condition, ("bool",)))
        prefix, code = f"{self.prefix}_{condition.name}", f"{self}.where({condition})"
        return replace(self, prefix=prefix, code=code, conditions=(*self.conditions, condition))

    @checked
    def count(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The number of events."""
        return self._rows().count(window, last=last, offset=offset, step=step)

    @checked
    def time_since_last(
        self, window: Extent = LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the latest event."""
        return self._rows().time_since_last(window, offset=offset, step=step)

    @checked
    def time_since_first(
        self, window: Extent = LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the earliest event."""
        return self._rows().time_since_first(window, offset=offset, step=step)

    @checked
    def training_set(
        self,
        features: Iterable[Expression],
        *,
        label: object,
        period: Duration,
        horizons: int | Iterable[int],
        since: Timestamp | None = None,
        until: Timestamp | None = None,
        name: str | None = None,
        **grid: Any,
    ) -> TrainingData:
        """Builds the examples of a forecast: every key at regular origins, times the horizons.

        Args:
            features: Expressions, which are read as of the origin.
            label: The column whose sum over a period is forecast.
            period: The length of a period, such as `1d` or `1mo`.
            horizons: The number of periods to forecast, or their numbers. Period 1 starts at the origin.
            since: The first origin. Defaults to the start of the first event's period.
            until: The end of the data. Defaults to the end of the last event's period.
            name: The name of the service, dataset and model. Defaults to `EVENTS_by_KEY_LABEL`.
            grid: Other fields of `covey.Grid`, such as `time_zone`, `anchor`, `every` and `function`.
        """
        # The compiler imports this module.
        from .building import forecast_set

        settings = {"period": period, "horizons": horizons, **grid}
        return forecast_set(self, features, label, settings, (since, until), name)

    def _rows(self) -> GroupColumn:
        """A column that every event has."""
        return GroupColumn(self, self.events.id, self.prefix, self.code)

    def __repr__(self) -> str:
        return self.code


@dataclass(frozen=True, eq=False, repr=False)
class GroupColumn(Guided):
    """The values of a column or an expression in a group. Its functions ignore nulls."""

    group: Group
    column: str
    prefix: str
    code: str
    computed: Computed | None = None

    @property
    def type(self) -> str:
        """The type of its values."""
        return self.computed.type if self.computed else self.group.events.columns[self.column]

    @checked
    def count(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The number of values."""
        return self._counted("count", window, last, offset, step)

    @checked
    def sum(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The sum, which is 0 without values. Vectors are added by component."""
        return self._counted("sum", window, last, offset, step)

    @checked
    def mean(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The mean. For booleans, the share that is true, and for vectors a vector."""
        return self._counted("mean", window, last, offset, step)

    @checked
    def min(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The smallest value."""
        return self._counted("min", window, last, offset, step)

    @checked
    def max(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The largest value."""
        return self._counted("max", window, last, offset, step)

    @checked
    def std(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The sample standard deviation."""
        return self._counted("std", window, last, offset, step)

    @checked
    def var(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The sample variance."""
        return self._counted("var", window, last, offset, step)

    @checked
    def skew(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The sample skewness, which is null for fewer than three values."""
        return self._counted("skew", window, last, offset, step)

    @checked
    def kurtosis(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The sample excess kurtosis, which is null for fewer than four values."""
        return self._counted("kurtosis", window, last, offset, step)

    @checked
    def first(
        self, window: Extent = LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The earliest value."""
        return self._window("first", window, offset, step)

    @checked
    def last(
        self, window: Extent = LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The latest value. A number or a boolean becomes a float."""
        if self.type in (*NUMBERS, "bool"):
            return self._window("last", window, offset, step)
        return self._renamed(
            self._window("first", window, offset, step, last=1), "last", window, offset, step
        )

    @checked
    def n_unique(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The number of distinct values, which is approximate above 1,024."""
        return self._counted("n_unique", window, last, offset, step)

    @checked
    def time_since_last(
        self, window: Extent = LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the latest event with a value."""
        return self._window("time_since_last", window, offset, step)

    @checked
    def time_since_first(
        self, window: Extent = LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the earliest event with a value."""
        return self._window("time_since_first", window, offset, step)

    @checked
    def quantile(
        self,
        q: float,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The nearest-rank quantile, such as 0.95."""
        return self._counted("quantile", window, last, offset, step, quantile=q)

    @checked
    def trend(
        self,
        window: Span,
        *,
        last: int | None = None,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The least-squares slope of the latest values, per event. It needs their number."""
        if last is None and not isinstance(window, Integral):
            raise ArgumentValueError("`trend` has no number of events", f"write trend({window!r}, last=10)")
        return self._counted("trend", window, last, offset, step)

    @checked
    def decayed_sum(
        self,
        half_life: Duration,
        window: Extent | None = None,
        *,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The sum, in which a value's weight halves with each `half_life`, by default over about 30."""
        return self._decayed("decayed_sum", half_life, window, offset, step)

    @checked
    def decayed_mean(
        self,
        half_life: Duration,
        window: Extent | None = None,
        *,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """The mean with the weights of `decayed_sum`."""
        return self._decayed("decayed_mean", half_life, window, offset, step)

    @checked
    def last_n(
        self,
        n: int,
        window: Extent = LIFETIME,
        *,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """A list of the latest values, newest first."""
        return self._window("last_n", window, offset, step, count=n)

    @checked
    def last_n_unique(
        self,
        n: int,
        window: Extent = LIFETIME,
        *,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """A list of the latest distinct values, newest first."""
        return self._window("last_n_unique", window, offset, step, count=n)

    @checked
    def first_n(
        self,
        n: int,
        window: Extent = LIFETIME,
        *,
        offset: Duration | None = None,
        step: Duration | None = None,
    ) -> Window:
        """A list of the earliest values, oldest first."""
        return self._window("first_n", window, offset, step, count=n)

    @checked
    def top_k(
        self, k: int, window: Extent, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """A list of the most frequent values."""
        return self._window("top_k", window, offset, step, count=k)

    @checked
    def mode(
        self, window: Extent, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Expression:
        """The most frequent value, and the smallest of several. It is null above 1,024 distinct values."""
        return self._renamed(self.top_k(1, window, offset=offset, step=step)[0], "mode", window, offset, step)

    @checked
    def top_share(
        self, window: Extent, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The share of the most frequent value. It is null above 1,024 distinct values."""
        return self._window("top_share", window, offset, step)

    @checked
    def lag(self, by: Span) -> Expression:
        """The value this many events earlier, or in a forecast the period this long before the target.

        A period is null if it has not ended at the origin, or had ended before the key's first event.
        """
        if isinstance(by, Integral):
            return self._previous(checked_number("by", by))
        if isinstance(by, (int, Period)):
            raise ArgumentValueError(
                f"`by` is {by!r}", "pass a number of events, or a length such as '7d' or '1mo'"
            )
        length, keys = Length.of("by", by), tuple(self.group.keys.values())
        text = str(length) if length.months else checked_duration("by", by)
        name, code = shortened(f"{self.prefix}_lag_{text}"), f"{self}.lag({text!r})"
        return Lag(name, "float64", code, self, length, operands=keys)

    def _previous(self, number: int) -> Expression:
        value: Expression = self._window("first", LIFETIME, None, None, last=number)
        if number > 1:
            sql = f"(case when {{}} = {number} then {{}} end)"
            kind = {"int32": "int64", "float32": "float64", "date": "timestamp"}.get(self.type, self.type)
            value = Operation("", kind, "", "lag", sql, operands=(self.count(number), value))
        return replace(value, name=shortened(f"{self.prefix}_lag_{number}"), code=f"{self}.lag({number})")

    def _counted(
        self,
        method: str,
        window: Span,
        last: int | None,
        offset: Duration | None,
        step: Duration | None,
        **parameter: Any,
    ) -> Window:
        """A window of a function that can be limited to the latest values."""
        if not isinstance(window, Integral):
            limit = 0 if last is None else checked_number("last", last)
            return self._window(method, window, offset, step, last=limit, **parameter)
        if last is not None:
            raise ArgumentValueError(f"`window` is {window} and `last` {last}", "pass a duration as `window`")
        return self._window(
            method, LIFETIME, offset, step, last=checked_number("window", window), **parameter
        )

    def _decayed(
        self,
        method: str,
        half_life: Duration,
        window: Extent | None,
        offset: Duration | None,
        step: Duration | None,
    ) -> Window:
        text = checked_duration("half_life", half_life)
        if window is None:
            length = _HALF_LIVES * duration_micros("half_life", half_life)
            unit = next((it for it in (DAY, HOUR, 5 * MINUTE) if length >= it), MINUTE)
            window = timedelta(microseconds=min(length + -length % unit, _WINDOW_DAYS_MAX * DAY))
        return self._window(method, window, offset, step, half_life=text)

    def _renamed(
        self, node: E, method: str, window: Extent, offset: Duration | None, step: Duration | None
    ) -> E:
        """Names an expression like the window of a method."""
        suffix, code = spelling(method, [checked_length(window)], checked_options(offset, step))
        return replace(node, name=shortened(f"{self.prefix}_{suffix}"), code=f"{self}.{code}")

    def _window(
        self,
        method: str,
        window: Span,
        offset: Duration | None,
        step: Duration | None,
        *,
        last: int = 0,
        **parameter: Any,
    ) -> Window:
        group, events = self.group, self.group.events
        adds = method in ("sum", "mean")
        adds_vectors = adds and self.type.startswith("vector")
        if method in _NUMERIC_FUNCTIONS:
            values = Expression(self.column, self.type, self.code) if self.computed else events[self.column]
            require(method, values, (*NUMBERS, "bool", *(["vector"] if adds else [])))
        function, kind = _FUNCTIONS.get(method) or (
            _NUMERIC_FUNCTIONS[method],
            "{}" if adds_vectors else "float64",
        )
        length = checked_length(window)
        options = checked_options(offset, step)
        limit = {"last": last} if last else {}
        suffix, code = spelling(method, [*parameter.values(), length], limit | options)
        if last and length == LIFETIME:
            suffix, _ = spelling(method, [*parameter.values()], limit | options)
            _, code = spelling(method, [*parameter.values(), last], options)

        filters = dict(it for each in group.conditions for it in filters_of(events, group.keys, each))
        where = " and ".join(sorted(filters))
        title = suffix if self.column == events.id else f"{self.column}_{suffix}"
        if self.computed:
            title = f"{title}_{digest(where, self.computed.sql)}"
        elif where or title in events.columns:
            title = f"{title}_{digest(where)}"
        column = self.computed.name if self.computed else stored_name(self.column)
        counted = parameter | {"count": last} if last else parameter
        aggregate = Aggregate(column, function, length, where, name=stored_name(title), **options, **counted)

        def variant(other: Group, extent: Extent, earlier: Duration | None) -> Window:
            return GroupColumn._window(
                replace(self, group=other), method, extent, earlier, step, last=last, **parameter
            )

        computed = tuple(it for it in (self.computed, *filters.values()) if it)
        filtered = (it.column for each in group.conditions for it in walk(each) if isinstance(it, Field))
        own = self.computed.inputs if self.computed else (self.column,)
        keyed = (it for key in group.computed_keys for it in key.inputs)
        return Window(
            shortened(f"{self.prefix}_{suffix}"),
            kind.format(self.type),
            f"{self}.{code}",
            group,
            aggregate,
            (*own, *(it for it in filtered if it != events.time), *keyed),
            computed,
            variant,
            operands=tuple(group.keys.values()),
        )

    def __repr__(self) -> str:
        return self.code

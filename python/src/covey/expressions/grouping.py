"""Windows over the earlier events that share a key."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from ..calls import checked
from ..definitions import Aggregate
from ..definitions.catalog import Function
from ..errors import ArgumentValueError
from ..values.durations import Duration, Timestamp, duration_micros, format_duration
from .columns import Field
from .expression import COMPARISONS, NUMBERS, Constant, Expression, Operation, require, walk
from .guidance import Guided
from .names import digest, find_column, object_name, quoted, shortened, stored_name

if TYPE_CHECKING:
    from .events import Events
    from .training_data import TrainingData

_LIFETIME = "lifetime"
# Each method's function and result type, in which `{}` is the column's type.
_FUNCTIONS: dict[str, tuple[Function, str]] = {
    "count": ("count", "int64"),
    "n_unique": ("distinct_count", "int64"),
    "first": ("first", "{}"),
    "last_n": ("last_n", "list({})"),
    "top_k": ("top_k", "list({})"),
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
}


@dataclass(frozen=True, eq=False, repr=False)
class Window(Expression):
    """An aggregate of earlier events. The operands supply the group's keys."""

    group: Group
    aggregate: Aggregate
    # The columns that the function and the filter read.
    columns: tuple[str, ...]


@dataclass(frozen=True, eq=False, repr=False)
class Lag(Expression):
    """A column's value for the period that starts some time before a forecast's target."""

    values: GroupColumn
    micros: int


@dataclass(frozen=True, eq=False, repr=False)
class Group(Guided):
    """For each event, the earlier events with the same keys. An event is never in its own group.

    A `window` is a duration or `"lifetime"`. It ends `offset` before the event, and its start is rounded down
    to `step`.
    """

    events: Events
    # The value of each key column.
    keys: Mapping[str, Expression]
    prefix: str
    code: str
    conditions: tuple[Expression, ...] = ()

    @property
    def view(self) -> str:
        """The name of the view that has its windows."""
        return object_name(f"{self.events.name}_by_{'_and_'.join(self.keys)}")

    def __getitem__(self, column: object) -> GroupColumn:
        name = find_column(self.events.name, column, self.events.columns)
        if name in self.keys:
            reason = f"`{name}` is a key of `{self}`, so all its events have the same value"
            raise ArgumentValueError(reason, "use another column, or `count` on the group")
        return GroupColumn(self, name, f"{self.prefix}_{name}", f"{self}[{name!r}]")

    @checked
    def where(self, condition: Expression) -> Group:
        """Keeps the events that match: comparisons of a column with a constant, joined by `&`."""
        _comparisons(self, require("where", condition, ("bool",)))
        prefix, code = f"{self.prefix}_{condition.name}", f"{self}.where({condition})"
        return replace(self, prefix=prefix, code=code, conditions=(*self.conditions, condition))

    @checked
    def count(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The number of events."""
        return self._rows().count(window, offset=offset, step=step)

    @checked
    def time_since_last(
        self, window: Duration = _LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the latest event."""
        return self._rows().time_since_last(window, offset=offset, step=step)

    @checked
    def time_since_first(
        self, window: Duration = _LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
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
            period: The length of a period, such as `1d`.
            horizons: The number of periods to forecast, or their numbers. Period 1 starts at the origin.
            since: The first origin. Defaults to the start of the first event's period.
            until: The end of the data. Defaults to the end of the last event's period.
            name: The name of the service, dataset and model. Defaults to `EVENTS_by_KEY_LABEL`.
            grid: Other fields of `covey.Grid`, such as `every` and `function`.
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
    """A column's values in a group. Its functions ignore nulls."""

    group: Group
    column: str
    prefix: str
    code: str

    @checked
    def count(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The number of values."""
        return self._window("count", window, offset, step)

    @checked
    def sum(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The sum, which is 0 without values."""
        return self._window("sum", window, offset, step)

    @checked
    def mean(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The mean. For booleans, the share that is true."""
        return self._window("mean", window, offset, step)

    @checked
    def min(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The smallest value."""
        return self._window("min", window, offset, step)

    @checked
    def max(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The largest value."""
        return self._window("max", window, offset, step)

    @checked
    def std(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The sample standard deviation."""
        return self._window("std", window, offset, step)

    @checked
    def var(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The sample variance."""
        return self._window("var", window, offset, step)

    @checked
    def first(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The earliest value."""
        return self._window("first", window, offset, step)

    @checked
    def last(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The latest number."""
        return self._window("last", window, offset, step)

    @checked
    def n_unique(
        self, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The number of distinct values, which is approximate above 1,024."""
        return self._window("n_unique", window, offset, step)

    @checked
    def time_since_last(
        self, window: Duration = _LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the latest event with a value."""
        return self._window("time_since_last", window, offset, step)

    @checked
    def time_since_first(
        self, window: Duration = _LIFETIME, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The seconds since the earliest event with a value."""
        return self._window("time_since_first", window, offset, step)

    @checked
    def quantile(
        self, q: float, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """The nearest-rank quantile, such as 0.95."""
        return self._window("quantile", window, offset, step, quantile=q)

    @checked
    def last_n(
        self, n: int, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """A list of the latest values, newest first."""
        return self._window("last_n", window, offset, step, count=n)

    @checked
    def top_k(
        self, k: int, window: Duration, *, offset: Duration | None = None, step: Duration | None = None
    ) -> Window:
        """A list of the most frequent values."""
        return self._window("top_k", window, offset, step, count=k)

    @checked
    def lag(self, by: Duration) -> Expression:
        """In a forecast, the period this long before the target.

        It is null if the period has not ended at the origin, or had ended before the key's first event.
        """
        text, keys = _duration("by", by), tuple(self.group.keys.values())
        name, code = shortened(f"{self.prefix}_lag_{text}"), f"{self}.lag({text!r})"
        return Lag(name, "float64", code, self, duration_micros("by", by), operands=keys)

    def _window(
        self, method: str, window: Duration, offset: Duration | None, step: Duration | None, **parameter: Any
    ) -> Window:
        group, events = self.group, self.group.events
        if method in _NUMERIC_FUNCTIONS:
            require(method, events[self.column], (*NUMBERS, "bool"))
        function, kind = _FUNCTIONS.get(method) or (_NUMERIC_FUNCTIONS[method], "float64")
        length = _LIFETIME if window == _LIFETIME else _duration("window", window)
        given = {"offset": offset, "step": step}
        options: dict[str, Any] = {
            name: _duration(name, it)
            for name, it in given.items()
            if it is not None and duration_micros(name, it)
        }
        arguments = [*parameter.values(), length]
        suffix = "_".join([method, *map(str, arguments), *(f"{name}_{it}" for name, it in options.items())])
        code = ", ".join([*map(repr, arguments), *(f"{name}={it!r}" for name, it in options.items())])

        where = " and ".join(sorted({it for each in group.conditions for it in _comparisons(group, each)}))
        title = suffix if self.column == events.id else f"{self.column}_{suffix}"
        if where or title in events.columns:
            title = f"{title}_{digest(where)}"
        column = stored_name(self.column)
        aggregate = Aggregate(
            column, function, length, where, name=stored_name(title), **options, **parameter
        )
        filtered = (it.column for each in group.conditions for it in walk(each) if isinstance(it, Field))
        return Window(
            shortened(f"{self.prefix}_{suffix}"),
            kind.format(events.columns[self.column]),
            f"{self}.{method}({code})",
            group,
            aggregate,
            (self.column, *filtered),
            operands=tuple(group.keys.values()),
        )

    def __repr__(self) -> str:
        return self.code


def _duration(argument: str, duration: Duration) -> str:
    micros = duration_micros(argument, duration)
    if micros <= 0 or micros % 1_000_000:
        raise ArgumentValueError(f"`{argument}` is {duration!r}", "pass a positive number of whole seconds")
    return format_duration(micros)


def _comparisons(group: Group, condition: Expression) -> list[str]:
    """A condition in the syntax of aggregate filters."""
    match condition:
        case Operation(operator="&"):
            return [it for operand in condition.operands for it in _comparisons(group, operand)]
        case Field() as field:
            test = "= true"
        case Operation(operator="not", operands=(Field() as field,)):
            test = "= false"
        case Operation(operands=(Field() as field, Constant() as value)) if (
            condition.operator in COMPARISONS and value.type != "timestamp"
        ):
            test = f"{condition.operator.replace('==', '=')} {value.sql}"
        case _:
            next_step = "compare columns with numbers, strings or booleans, and join the comparisons with `&`"
            raise ArgumentValueError(f"`where` cannot filter by `{condition}`", next_step)
    if field.events.name != group.events.name:
        reason = f"`where` cannot filter `{group.events.name}` by `{field}`"
        raise ArgumentValueError(reason, f"use a column of `{group.events.name}`")
    return [f"{quoted(stored_name(group[field.column].column))} {test}"]

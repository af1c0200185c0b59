"""Window aggregates of feature views."""

from __future__ import annotations

import math
from dataclasses import KW_ONLY, InitVar, dataclass
from numbers import Integral
from typing import Literal, TypeAlias, get_args

from ..calls.references import ColumnName
from ..errors import ArgumentTypeError, InvalidError
from ..values.arguments import Normalized, one_spelling
from ..values.calendars import Period, window_name
from ..values.durations import DAY, HOUR, MINUTE, SECOND, Duration, duration_micros, format_duration
from ..wire import features_pb2

Function: TypeAlias = Literal[
    "count",
    "sum",
    "mean",
    "min",
    "max",
    "last",
    "variance",
    "stddev",
    "distinct_count",
    "quantile",
    "top_k",
    "last_n",
    "first",
    "time_since_last",
    "time_since_first",
    "first_n",
    "last_n_distinct",
    "top_share",
    "decayed_sum",
    "decayed_mean",
    "trend",
    "skewness",
    "kurtosis",
]

# The column of a count of rows.
ALL_ROWS = "*"
# A window has at least this many of a step that is chosen for it, unless that is one second.
_STEPS_PER_WINDOW = 12
_LIST_MAX = 100
# The functions that need a further argument, with its field and an example.
_REQUIRED = {
    "top_k": ("count", "k=3"),
    "quantile": ("quantile", "quantile=0.95"),
    **dict.fromkeys(("last_n", "first_n", "last_n_distinct", "trend"), ("count", "n=5")),
    **dict.fromkeys(("decayed_sum", "decayed_mean"), ("half_life", "half_life='1d'")),
}


@dataclass(frozen=True)
class Aggregate(Normalized):
    """A window aggregate. Its feature's `name` defaults to `column_function_window`.

    `Aggregate("*", "count", "1h")` counts rows, as `count_1h`. `where` filters rows, as in
    `"channel = 'online' and amount > 10"`. `quantile` is the quantile level, such as `0.95`. `count`, or `k`
    or `n`, is the length of a list, and limits other functions to that many of the latest values. `window`
    is a duration or `"lifetime"`, and ends `offset` before the read time. Its start is rounded to `step`, by
    default one that divides both. It can also be a `covey.Period`. `half_life` is that of `decayed_sum` and
    `decayed_mean`.
    """

    column: ColumnName
    function: Function
    window: Duration | Period
    where: str = ""
    quantile: float | None = None
    step: Duration | None = None
    name: str = ""
    count: int = 0
    offset: Duration | None = None
    _: KW_ONLY
    half_life: Duration | None = None
    n: InitVar[int | None] = None
    k: InitVar[int | None] = None

    def __post_init__(self, n: int | None, k: int | None) -> None:
        if n is not None or k is not None:
            field, count = one_spelling(count=self.count or None, n=n, k=k)
            if not isinstance(count, Integral) or not 1 <= int(count) <= _LIST_MAX:
                raise ArgumentTypeError(f"`{field}` is {count!r}", f"pass an integer from 1 to {_LIST_MAX}")
            object.__setattr__(self, "count", count)
        super().__post_init__()

    @property
    def feature_name(self) -> str:
        """The name of its feature in the view."""
        return feature_name(self.wire())

    def wire(self) -> features_pb2.Aggregate:
        """Converts this definition to its protobuf message."""
        if self.function not in get_args(Function):
            reason = f"`{self.function}` of column `{self.column}` is not a supported function"
            raise InvalidError(reason, f"use one of {', '.join(get_args(Function))}")
        offset = duration_micros("offset", self.offset or "0s")
        message = features_pb2.Aggregate(
            column=self.column,
            function=f"AGGREGATE_FUNCTION_{self.function.upper()}",
            offset_micros=offset,
            condition=self.where,
            quantile=self.quantile or 0.0,
            step_micros=duration_micros("step", self.step or "0s"),
            name=self.name,
            count=self.count,
            half_life_micros=duration_micros("half_life", self.half_life or "0s"),
        )
        if isinstance(self.window, Period):
            if message.offset_micros or message.step_micros:
                raise InvalidError(
                    f"`{self.window!r}` has no `offset` or `step`", "give it a `lag` or an `anchor`"
                )
            message.calendar.CopyFrom(self.window.calendar())
            message.periods, message.lag = self.window.count, self.window.lag
            return message
        window = None if self.window == "lifetime" else duration_micros("window", self.window)
        message.window_micros, message.lifetime = window or 0, window is None
        message.step_micros = message.step_micros or _fitting_step(window, offset)
        return message

    def correction(self, reason: str) -> str | None:
        """What to write instead, if the cluster has rejected it for a common mistake."""
        field, example = _REQUIRED.get(self.function, ("function", ""))
        if not getattr(self, field):
            return f"write Aggregate({self.column!r}, {self.function!r}, {self.window!r}, {example})"
        if self.column == ALL_ROWS and self.function != "count":
            return f'pass a column to `{self.function}`; "*" stands for rows, which can only be counted'
        if self.function == "count" and self.column != ALL_ROWS and "].column " in reason:
            return f'to count rows, write Aggregate("*", "count", {self.window!r})'
        message = self.wire()
        if message.window_micros % SECOND or message.offset_micros % SECOND:
            return "pass whole seconds as `window` and `offset`"
        return None


def feature_name(aggregate: features_pb2.Aggregate) -> str:
    """The name that the cluster gives an aggregate's feature."""
    if aggregate.name:
        return aggregate.name
    function = (
        features_pb2.AggregateFunction.Name(aggregate.function).removeprefix("AGGREGATE_FUNCTION_").lower()
    )
    count = aggregate.count
    lists = {
        "top_k": f"top{count}",
        "last_n": f"last{count}",
        "first_n": f"first{count}",
        "last_n_distinct": f"last{count}_distinct",
    }
    short = f"p{aggregate.quantile * 100:g}".replace(".", "_") if function == "quantile" else function
    if aggregate.half_life_micros:
        short += f"_{format_duration(aggregate.half_life_micros)}"
    if count:
        short += f"_last{count}"
    column = "" if aggregate.column == ALL_ROWS else f"{aggregate.column}_"
    window = "lifetime" if aggregate.lifetime else format_duration(aggregate.window_micros)
    if aggregate.HasField("calendar"):
        window = window_name(aggregate.calendar, aggregate.periods, aggregate.lag)
    offset = f"_offset_{format_duration(aggregate.offset_micros)}" if aggregate.offset_micros else ""
    return f"{column}{lists.get(function, short)}_{window}{offset}"


def _fitting_step(window: int | None, offset: int) -> int:
    """The step that the YAML parser also chooses; 0 if the default one fits, or none does."""
    default = DAY if window is None or window >= 12 * DAY else HOUR if window >= 12 * HOUR else 5 * MINUTE
    common = math.gcd(default, window or 0, offset)
    if common == default:
        return 0
    largest = common if window is None else min(common, max(window // _STEPS_PER_WINDOW, SECOND))
    return next((step for step in range(largest - largest % SECOND, 0, -SECOND) if common % step == 0), 0)

"""Training sets, training jobs and pipelines."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, InitVar, dataclass, field
from datetime import date
from typing import Literal

from ..calls.references import ColumnName, DatasetName, DeploymentName, ModelName, ServiceName, ViewName
from ..errors import InvalidError
from ..values.arguments import Normalized, is_scalar, one_spelling
from ..values.calendars import Length, calendar
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from ..wire import features_pb2 as features
from ..wire import monitoring_pb2 as monitoring
from ..wire import training_pb2 as training


@dataclass(frozen=True)
class Grid(Normalized):
    """Makes a spine a forecasting grid: every entity of the view at regular origins, times the horizons.

    Horizon 1 is the `period` that starts at the origin. `every` is the time between origins, by default one
    period. `function` aggregates the label over a period, whose rows have all arrived `delay` after its end.
    Periods are those of a calendar if they are months, such as `1mo`, or have a `time_zone` or an `anchor`,
    as in `covey.Period`.
    """

    period: Duration
    horizons: Sequence[int]
    _: KW_ONLY
    every: Duration | None = None
    function: Literal["sum", "count", "mean", "min", "max", "last"] = "sum"
    delay: Duration = "0s"
    # Whether to leave out the periods without rows, whose sum and count are otherwise zero.
    skip_empty: bool = False
    # Whether to leave out the periods after an entity's last row.
    skip_inactive: bool = False
    time_zone: str | None = None
    anchor: str | date | None = None

    def wire(self, view: str | None, since: int, until: int) -> features.Spine.GridSpine:
        """Converts this definition to its protobuf message, for a view and a range in microseconds."""
        if not all(isinstance(each, int) and 0 <= each < 2**32 for each in self.horizons):
            raise InvalidError(f"horizons: {list(self.horizons)} is not valid", "pass integers from 1")
        spine = features.Spine.GridSpine(
            view=view,
            from_micros=since,
            until_micros=until,
            horizons=self.horizons,
            function=self.function,
            delay_micros=duration_micros("delay", self.delay),
            skip_empty=self.skip_empty,
            skip_inactive=self.skip_inactive,
        )
        period = Length.of("period", self.period)
        every = period if self.every is None else Length.of("every", self.every)
        if not (period.months or every.months) and self.time_zone is None and self.anchor is None:
            spine.period_micros, spine.every_micros = period.micros, every.micros
            return spine
        spine.calendar.CopyFrom(calendar(period, self.time_zone, self.anchor))
        if (periods := every.in_periods(period)) is None:
            raise InvalidError(
                f"every: {every} is not a multiple of the period, {period}", "on a calendar, pass one"
            )
        spine.every_periods = periods
        return spine


@dataclass(frozen=True)
class Spine(Normalized):
    """The examples of a training set: a view's rows or a deployment's prediction log."""

    view: ViewName | None = None
    _: KW_ONLY
    deployment: DeploymentName | None = None
    timestamp: ColumnName | None = None
    since: Timestamp | None = None
    until: Timestamp | None = None
    # Whether all rows of the view that share an entity and event time are examples, instead of only the last.
    keep_ties: bool = False
    grid: Grid | None = None
    # Whether to compute the features that a prediction has not logged with the service's definition.
    recompute: bool = False
    # Whether a row of the view also sees the earlier events that arrived up to its `created_time`.
    at_arrival: bool = False
    # An SQL condition on the view's columns. Only the rows for which it is true are examples.
    filter: str | None = None
    # The view's column with the time of each example; the same as `timestamp`.
    time: InitVar[ColumnName | None] = None

    def __post_init__(self, time: str | None) -> None:
        object.__setattr__(self, "timestamp", one_spelling(time=time, timestamp=self.timestamp)[1])
        super().__post_init__()

    def wire(self) -> features.Spine:
        """Converts this definition to its protobuf message."""
        since = None if self.since is None else timestamp_micros("since", self.since)
        until = None if self.until is None else timestamp_micros("until", self.until)
        if (self.view is None) == (self.deployment is None):
            raise InvalidError("a spine requires either `view` or `deployment`", "specify exactly one")
        if self.recompute and self.deployment is None:
            raise InvalidError("only a deployment spine accepts `recompute`", "omit it")
        if (self.at_arrival or self.filter) and (self.deployment or self.grid):
            field = "at_arrival" if self.at_arrival else "filter"
            raise InvalidError(f"only a view spine without `grid` accepts `{field}`", "omit it")
        if self.grid and (self.deployment or self.timestamp or self.keep_ties):
            reason = "a spine with `grid` has no `deployment`, `timestamp` or `keep_ties`"
            raise InvalidError(reason, "omit them")
        if self.deployment is not None:
            if self.timestamp is not None:
                reason = "a deployment spine does not accept `timestamp`: it uses features as served"
                raise InvalidError(reason, "omit it")
            if self.keep_ties:
                raise InvalidError("only a view spine accepts `keep_ties`", "omit it")
            served = features.Spine.ServedSpine(
                deployment=self.deployment, from_micros=since, until_micros=until, recompute=self.recompute
            )
            return features.Spine(served=served)
        if since is None or until is None:
            raise InvalidError(
                "a view spine requires `since` and `until`", "specify the time range of the examples"
            )
        if self.grid:
            return features.Spine(grid=self.grid.wire(self.view, since, until))
        view_spine = features.Spine.ViewSpine(
            view=self.view,
            timestamp=self.timestamp or "",
            from_micros=since,
            until_micros=until,
            keep_ties=self.keep_ties,
            at_arrival=self.at_arrival,
            filter=self.filter or "",
        )
        return features.Spine(view=view_spine)


@dataclass(frozen=True)
class NegativeSampling(Normalized):
    """Keeps all positive examples and `fraction` of the negative ones, and adds a weight column.

    The label must be binary. `seed` selects the sample.
    """

    fraction: float
    seed: int = 0

    def wire(self) -> features.NegativeSampling:
        """Converts this definition to its protobuf message."""
        return features.NegativeSampling(fraction=self.fraction, seed=self.seed)


@dataclass(frozen=True)
class Dataset(Normalized):
    """A training set: a point-in-time join of examples with a service's features, plus a label."""

    name: str
    service: ServiceName
    spine: Spine
    _: KW_ONLY
    label: ColumnName | None = None
    negative_sampling: NegativeSampling | None = None
    # Other columns of the spine's view to copy into the set. Models do not train on them.
    keep: Sequence[ColumnName] = ()

    def wire(self) -> features.DatasetSpec:
        """Converts this definition to its protobuf message."""
        return features.DatasetSpec(
            name=self.name,
            service=self.service,
            spine=self.spine.wire(),
            label=self.label or "",
            keep=self.keep,
            negative_sampling=self.negative_sampling.wire() if self.negative_sampling else None,
        )


def numeric_parameters(parameters: Mapping[str, float | str | None] | None) -> dict[str, float]:
    """Returns the numeric hyperparameters, which the API separates from string-valued ones."""
    numbers = {}
    for name, value in (parameters or {}).items():
        if value is None or isinstance(value, str):
            continue
        if not is_scalar(value) or not hasattr(value, "__float__"):
            reason = f"parameter `{name}` is a {type(value).__name__}"
            raise InvalidError(reason, "pass a number, a string or None; sample weights are a column name")
        numbers[name] = float(value)
    return numbers


def string_parameters(parameters: Mapping[str, float | str | None] | None) -> dict[str, str]:
    """Returns the string-valued hyperparameters. The API takes `None` as a string too."""
    items = (parameters or {}).items()
    return {name: str(value) for name, value in items if value is None or isinstance(value, str)}


@dataclass(frozen=True)
class Search(Normalized):
    """A hyperparameter search that selects the best settings before training.

    `ranges` gives each hyperparameter's search space, as `"0.01..0.3"` or `"15,31,63"`.
    """

    method: Literal["random", "halving"]
    trials: int = 20
    folds: int = 3
    metric: str = ""
    ranges: Mapping[str, str] = field(default_factory=dict)
    group_column: str = ""

    def wire(self) -> training.Search:
        """Converts this definition to its protobuf message."""
        return training.Search(
            method=self.method,
            trials=self.trials,
            folds=self.folds,
            metric=self.metric,
            ranges=self.ranges,
            group_column=self.group_column,
        )


@dataclass(frozen=True)
class Training(Normalized):
    """A training job that produces a new model version."""

    id: str
    dataset: DatasetName
    algorithm: str
    model: ModelName
    _: KW_ONLY
    dataset_version: int = 0
    parameters: Mapping[str, float | str | None] = field(default_factory=dict)
    search: Search | None = None
    seed: int = 0
    exclude: Sequence[str] = ()
    alias: str | None = None

    def wire(self) -> training.JobSpec:
        """Converts this definition to its protobuf message."""
        return training.JobSpec(
            dataset=self.dataset,
            dataset_version=self.dataset_version,
            algorithm=self.algorithm,
            parameters=numeric_parameters(self.parameters),
            text_parameters=string_parameters(self.parameters),
            search=self.search.wire() if self.search else None,
            seed=self.seed,
            exclude=self.exclude,
            model=self.model,
            alias=self.alias or "",
        )


@dataclass(frozen=True)
class Gate(Normalized):
    """The metric, such as `auc` or `rmse`, and the margin by which a candidate must beat the champion.

    With `days_min`, such as 7, the compared rows must cover that many days.
    """

    metric: str
    margin: float = 0.0
    days_min: int = 0


@dataclass(frozen=True)
class Schedule(Normalized):
    """A pipeline schedule in cron(5) syntax: `"0 3 * * mon"` is every Monday at 03:00."""

    cron: str
    time_zone: str = "UTC"

    def wire(self) -> monitoring.Pipeline.Schedule:
        """Converts this definition to its protobuf message."""
        return monitoring.Pipeline.Schedule(cron=self.cron, time_zone=self.time_zone)


@dataclass(frozen=True)
class Predict(Normalized):
    """A batch prediction whose result is written to the view `into`.

    It scores either the newest row of each entity in the view `entities`, or the entities and horizons
    of the dataset `grid`.
    """

    deployment: DeploymentName
    into: ViewName = field(kw_only=True)
    entities: ViewName | None = field(default=None, kw_only=True)
    grid: DatasetName | None = field(default=None, kw_only=True)

    def wire(self) -> monitoring.Pipeline.Predict:
        """Converts this definition to its protobuf message."""
        return monitoring.Pipeline.Predict(
            deployment=self.deployment, entities=self.entities or "", grid=self.grid or "", into=self.into
        )


@dataclass(frozen=True)
class Replay(Normalized):
    """A replay of a deployment's `last` decisions with today's data."""

    deployment: DeploymentName
    last: Duration = field(kw_only=True)

    def wire(self) -> monitoring.Pipeline.Replay:
        """Converts this definition to its protobuf message."""
        last = duration_micros("last", self.last)
        return monitoring.Pipeline.Replay(deployment=self.deployment, last_micros=last)


@dataclass(frozen=True)
class Pipeline(Normalized):
    """Retraining that is gated against the champion, a batch prediction (`predict`), or a `replay`.

    Retraining needs `model`, `alias`, `dataset`, `algorithm`, `holdout`, `gate` and `cooldown`.
    """

    name: str
    _: KW_ONLY
    model: ModelName | None = None
    alias: str | None = None
    dataset: DatasetName | None = None
    algorithm: str | None = None
    holdout: Duration | None = None
    gate: Gate | None = None
    cooldown: Duration | None = None
    lookback: Duration | None = None
    parameters: Mapping[str, float | str | None] = field(default_factory=dict)
    seed: int = 0
    exclude: Sequence[str] = ()
    schedule: Schedule | None = None
    label_maturity: Duration | None = None
    predict: Predict | None = None
    paused: bool = False
    skip_faults: bool = False
    deployment: DeploymentName | None = None
    champion_features: bool = False
    replay: Replay | None = None

    def wire(self) -> monitoring.Pipeline:
        """Converts this definition to its protobuf message."""
        for name in ("model", "alias", "dataset", "algorithm", "holdout", "gate", "cooldown"):
            if self.predict is None and self.replay is None and getattr(self, name) is None:
                raise InvalidError(f"pipeline `{self.name}` has no `{name}`", "set it, or set `predict`")
        return monitoring.Pipeline(
            name=self.name,
            predict=self.predict.wire() if self.predict else None,
            replay=self.replay.wire() if self.replay else None,
            paused=self.paused,
            skip_faults=self.skip_faults,
            deployment=self.deployment or "",
            champion_features=self.champion_features,
            model=self.model or "",
            alias=self.alias or "",
            dataset=self.dataset or "",
            lookback_micros=duration_micros("lookback", self.lookback or "0s"),
            algorithm=self.algorithm or "",
            parameters=numeric_parameters(self.parameters),
            text_parameters=string_parameters(self.parameters),
            seed=self.seed,
            exclude=self.exclude,
            holdout_micros=duration_micros("holdout", "0s" if self.holdout is None else self.holdout),
            gate_metric=self.gate.metric if self.gate else "",
            gate_margin=self.gate.margin if self.gate else 0.0,
            gate_days_min=self.gate.days_min if self.gate else 0,
            cooldown_micros=duration_micros("cooldown", "0s" if self.cooldown is None else self.cooldown),
            schedule=self.schedule.wire() if self.schedule else None,
            label_maturity_micros=duration_micros("label_maturity", self.label_maturity or "0s"),
        )

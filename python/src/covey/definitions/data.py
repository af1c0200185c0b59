"""Training sets, training jobs and pipelines."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from ..arguments import Normalized, is_scalar
from ..errors import InvalidError
from ..lengths import Duration, Timestamp, duration_micros, timestamp_micros
from ..wire import features_pb2 as features
from ..wire import monitoring_pb2 as monitoring
from ..wire import training_pb2 as training


@dataclass(frozen=True, kw_only=True)
class Spine(Normalized):
    """The examples of a training set: a view's rows or a deployment's prediction log."""

    view: str | None = None
    deployment: str | None = None
    timestamp: str | None = None
    since: Timestamp | None = None
    until: Timestamp | None = None
    # Whether all rows of the view that share an entity and event time are examples, instead of only the last.
    keep_ties: bool = False

    def wire(self) -> features.Spine:
        """Converts this definition to its protobuf message."""
        since = None if self.since is None else timestamp_micros("since", self.since)
        until = None if self.until is None else timestamp_micros("until", self.until)
        if (self.view is None) == (self.deployment is None):
            raise InvalidError("a spine requires either `view` or `deployment`", "specify exactly one")
        if self.deployment is not None:
            if self.timestamp is not None:
                reason = "a deployment spine does not accept `timestamp`: it uses features as served"
                raise InvalidError(reason, "omit it")
            if self.keep_ties:
                raise InvalidError("only a view spine accepts `keep_ties`", "omit it")
            served = features.Spine.ServedSpine(
                deployment=self.deployment, from_micros=since, until_micros=until
            )
            return features.Spine(served=served)
        if since is None or until is None:
            raise InvalidError(
                "a view spine requires `since` and `until`", "specify the time range of the examples"
            )
        view_spine = features.Spine.ViewSpine(
            view=self.view,
            timestamp=self.timestamp or "",
            from_micros=since,
            until_micros=until,
            keep_ties=self.keep_ties,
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


@dataclass(frozen=True, kw_only=True)
class Dataset(Normalized):
    """A training set: a point-in-time join of examples with a service's features, plus a label."""

    name: str
    service: str
    spine: Spine
    label: str | None = None
    negative_sampling: NegativeSampling | None = None

    def wire(self) -> features.DatasetSpec:
        """Converts this definition to its protobuf message."""
        return features.DatasetSpec(
            name=self.name,
            service=self.service,
            spine=self.spine.wire(),
            label=self.label or "",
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


@dataclass(frozen=True, kw_only=True)
class Training(Normalized):
    """A training job that produces a new model version."""

    id: str
    dataset: str
    algorithm: str
    model: str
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
    """The metric, such as `auc` or `rmse`, and the margin by which a candidate must beat the champion."""

    metric: str
    margin: float = 0.0


@dataclass(frozen=True)
class Schedule(Normalized):
    """A pipeline schedule in cron(5) syntax: `"0 3 * * mon"` is every Monday at 03:00."""

    cron: str
    time_zone: str = "UTC"

    def wire(self) -> monitoring.Pipeline.Schedule:
        """Converts this definition to its protobuf message."""
        return monitoring.Pipeline.Schedule(cron=self.cron, time_zone=self.time_zone)


@dataclass(frozen=True, kw_only=True)
class Pipeline(Normalized):
    """Retraining, gated against the champion."""

    name: str
    model: str
    alias: str
    dataset: str
    algorithm: str
    holdout: Duration
    gate: Gate
    cooldown: Duration
    lookback: Duration | None = None
    parameters: Mapping[str, float | str | None] = field(default_factory=dict)
    seed: int = 0
    exclude: Sequence[str] = ()
    schedule: Schedule | None = None
    label_maturity: Duration | None = None

    def wire(self) -> monitoring.Pipeline:
        """Converts this definition to its protobuf message."""
        return monitoring.Pipeline(
            name=self.name,
            model=self.model,
            alias=self.alias,
            dataset=self.dataset,
            lookback_micros=duration_micros("lookback", self.lookback or "0s"),
            algorithm=self.algorithm,
            parameters=numeric_parameters(self.parameters),
            text_parameters=string_parameters(self.parameters),
            seed=self.seed,
            exclude=self.exclude,
            holdout_micros=duration_micros("holdout", self.holdout),
            gate_metric=self.gate.metric,
            gate_margin=self.gate.margin,
            cooldown_micros=duration_micros("cooldown", self.cooldown),
            schedule=self.schedule.wire() if self.schedule else None,
            label_maturity_micros=duration_micros("label_maturity", self.label_maturity or "0s"),
        )

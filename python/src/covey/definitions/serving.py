"""Imported models and deployments."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass

from ..calls.references import ModelName, ServiceName
from ..errors import InvalidError
from ..values.arguments import Normalized
from ..values.durations import Duration, duration_micros
from ..wire import common_pb2 as common
from ..wire import serving_pb2 as serving
from .labels import LabelPolicy
from .monitor import Monitor as Monitor  # Pickles of release 0.2 name this module.
from .retrieval import Retrieval


@dataclass(frozen=True)
class Model(Normalized):
    """A model file saved by another library. For an in-memory model, use `Client.log_model`."""

    name: str
    file: str | os.PathLike[str]
    _: KW_ONLY
    service: ServiceName | None = None
    inputs: Sequence[str] = ()
    reference: str | os.PathLike[str] | None = None
    alias: str | None = None


@dataclass(frozen=True)
class Member(Normalized):
    """An additional model in a deployment's ensemble."""

    model: ModelName
    alias: str | None = None
    version: int | None = None

    def wire(self) -> serving.Ensemble.Member:
        """Converts this definition to its protobuf message."""
        _require_alias_or_version(f"model `{self.model}`", self.alias, self.version)
        if self.alias is not None:
            return serving.Ensemble.Member(model=self.model, alias=self.alias)
        return serving.Ensemble.Member(model=self.model, version=self.version)


@dataclass(frozen=True)
class Step(Normalized):
    """A model that runs first. Its output becomes the named input of later models."""

    input: str
    member: Member


@dataclass(frozen=True)
class Case(Normalized):
    """The model for the rows in which a feature has this value."""

    value: bool | float | str
    member: Member

    def wire(self) -> serving.Ensemble.Case:
        """Converts this definition to its protobuf message."""
        if isinstance(self.value, bool):
            value = common.Value(bool_value=self.value)
        elif isinstance(self.value, int):
            value = common.Value(int64_value=self.value)
        elif isinstance(self.value, float):
            value = common.Value(float64_value=self.value)
        else:
            value = common.Value(string_value=self.value)
        return serving.Ensemble.Case(value=value, member=self.member.wire())


@dataclass(frozen=True)
class Switch(Normalized):
    """Routes each row to a model by a feature's value."""

    feature: str
    cases: Sequence[Case]


@dataclass(frozen=True)
class Average(Normalized):
    """The weighted mean of predictions. `others` gives the additional models and their weights."""

    others: Sequence[tuple[Member, float]]
    weight: float = 1.0


@dataclass(frozen=True)
class Fallback(Normalized):
    """The value or model to use when the other models are unavailable or too slow."""

    value: float | None = None
    member: Member | None = None


@dataclass(frozen=True, kw_only=True)
class Scaling(Normalized):
    """Autoscaling between `min` and `max` replicas.

    The target is one of `queue_ms` (time waiting for a replica), `latency_ms` (request latency), `in_flight`
    (requests per replica) or `cpu` (fraction of one CPU per replica). The deployment scales down only
    after fewer replicas have been sufficient for the duration `stabilization`. `processor` is an alias
    of `cpu`, and `calm` of `stabilization`.
    """

    max: int
    min: int = 1
    queue_ms: float | None = None
    latency_ms: float | None = None
    in_flight: float | None = None
    cpu: float | None = None
    processor: float | None = None
    calm: Duration | None = None
    stabilization: Duration | None = None

    def wire(self) -> serving.Scaling:
        """Converts this definition to its protobuf message."""
        if [self.queue_ms, self.latency_ms, self.in_flight, self.cpu, self.processor].count(None) != 4:
            raise InvalidError(
                "autoscaling requires exactly one target",
                "pass `queue_ms`, `latency_ms`, `in_flight` or `cpu`",
            )
        if self.calm is not None and self.stabilization is not None:
            raise InvalidError("`calm` is an alias of `stabilization`", "pass only one of them")
        field = "stabilization" if self.calm is None else "calm"
        period = getattr(self, field)
        return serving.Scaling(
            min=self.min,
            max=self.max,
            queue_micros=None if self.queue_ms is None else round(self.queue_ms * 1_000),
            latency_micros=None if self.latency_ms is None else round(self.latency_ms * 1_000),
            in_flight=self.in_flight,
            processor=self.processor if self.cpu is None else self.cpu,
            calm_micros=None if period is None else duration_micros(field, period),
        )


@dataclass(frozen=True)
class Rollout(Normalized):
    """A gradual rollout of a new version, in steps that each have a traffic share and a duration.

    A share of 0 is shadow mode: predictions are only compared. A step without a duration lasts until manual
    promotion. The version is rolled back automatically if it exceeds a limit: the rate of `errors`, the mean
    `latency`, the mean `difference` between the versions' predictions, the drop in AUC, or the
    tolerated loss of a metric in `quality`, such as `{"mae": 0.5}`. A step waits until labels show that the
    limits on AUC and quality hold. With `days_min`, such as 7, the labels must also cover that many days.
    Rows that share a join key, or a value of a column in `by`, count as one entity.
    """

    steps: Sequence[tuple[float, Duration | None]]
    errors: float | None = None
    latency: Duration | None = None
    difference: float | None = None
    auc_loss: float | None = None
    requests_min: int = 0
    labels_min: int = 0
    by: Sequence[str] = ()
    quality: Mapping[str, float] | None = None
    days_min: int = 0

    def wire(self) -> serving.Rollout:
        """Converts this definition to its protobuf message."""
        proto = serving.Rollout
        steps = [
            proto.Step(share=share, hold_micros=None if time is None else duration_micros("steps", time))
            for share, time in self.steps
        ]
        limits = proto.Limits(
            requests_min=self.requests_min,
            errors=self.errors,
            latency_micros=None if self.latency is None else duration_micros("latency", self.latency),
            difference=self.difference,
            auc_loss=self.auc_loss,
            labels_min=self.labels_min,
            quality=self.quality,
            days_min=self.days_min,
        )
        return proto(steps=steps, limits=limits, by=self.by)


@dataclass(frozen=True)
class Output(Normalized):
    """A value that a deployment computes from each prediction.

    It is either a SQL `expression`, or the list of the codes in `rules` whose SQL condition is true.
    """

    name: str
    expression: str | None = None
    rules: Mapping[str, str] | None = None

    def wire(self) -> serving.DeploymentOutput:
        """Converts this definition to its protobuf message."""
        proto = serving.DeploymentOutput
        rules = [proto.Rule(code=code, when=when) for code, when in (self.rules or {}).items()]
        return proto(name=self.name, expression=self.expression or "", rules=rules)


@dataclass(frozen=True)
class Deployment(Normalized):
    """A served model."""

    name: str
    model: ModelName
    _: KW_ONLY
    alias: str | None = None
    version: int | None = None
    replicas: int | Scaling = 1
    queue_limit: int = 1024
    log_predictions: bool = False
    log_retention: Duration | None = None
    log_sample: float | None = None
    max_staleness: Duration | None = None
    max_input_lag: Duration | None = None
    labels: LabelPolicy | None = None
    outputs: Sequence[Output] = ()
    rules_service: ServiceName | None = None
    rules_revision: int | None = None
    service: ServiceName | None = None
    steps: Sequence[Step] = ()
    switch: Switch | None = None
    average: Average | None = None
    fallback: Fallback | None = None
    rollout: Rollout | None = None
    retrieval: Retrieval | None = None

    def wire(self) -> serving.DeploymentSpec:
        """Converts this definition to its protobuf message."""
        _require_alias_or_version(f"deployment `{self.name}`", self.alias, self.version)
        spec = serving.DeploymentSpec(
            name=self.name,
            model=self.model,
            replicas=self.replicas if isinstance(self.replicas, int) else 1,
            scaling=None if isinstance(self.replicas, int) else self.replicas.wire(),
            rollout=self.rollout.wire() if self.rollout else None,
            retrieval=self.retrieval.wire() if self.retrieval else None,
            queue_limit=self.queue_limit,
            log_predictions=self.log_predictions,
            log_sample=self.log_sample,
            labels=self.labels.wire() if self.labels else None,
            outputs=[output.wire() for output in self.outputs],
            rules_service=self.rules_service or "",
            rules_revision=self.rules_revision or 0,
            ensemble=self._ensemble(),
        )
        if self.alias is not None:
            spec.alias = self.alias
        else:
            spec.version = self.version or 0
        if self.log_retention is not None:
            spec.log_retention_micros = duration_micros("log_retention", self.log_retention)
        if self.max_staleness is not None:
            spec.max_staleness_micros = duration_micros("max_staleness", self.max_staleness)
        if self.max_input_lag is not None:
            spec.max_input_lag_micros = duration_micros("max_input_lag", self.max_input_lag)
        return spec

    def _ensemble(self) -> serving.Ensemble | None:
        """Returns the ensemble, or `None` for a single model."""
        if not (self.service or self.steps or self.switch or self.average or self.fallback):
            return None
        if self.switch and self.average:
            raise InvalidError(
                f"deployment `{self.name}` sets both `switch` and `average`", "specify exactly one"
            )
        proto = serving.Ensemble
        steps = [proto.Step(input=step.input, member=step.member.wire()) for step in self.steps]
        ensemble = proto(service=self.service or "", steps=steps)
        if self.switch:
            cases = [case.wire() for case in self.switch.cases]
            ensemble.switch.CopyFrom(proto.Switch(feature=self.switch.feature, cases=cases))
        if self.average:
            others = [
                proto.Weighted(member=member.wire(), weight=weight) for member, weight in self.average.others
            ]
            ensemble.average.CopyFrom(proto.Average(weight=self.average.weight, others=others))
        if self.fallback and self.fallback.member:
            ensemble.fallback.CopyFrom(proto.Fallback(member=self.fallback.member.wire()))
        elif self.fallback:
            ensemble.fallback.CopyFrom(proto.Fallback(value=self.fallback.value))
        return ensemble


def _require_alias_or_version(subject: str, alias: str | None, version: int | None) -> None:
    if (alias is None) == (version is None):
        raise InvalidError(f"{subject} requires either `alias` or `version`", "specify exactly one")

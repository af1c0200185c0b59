"""Declares the pipeline that retrains an endpoint automatically."""

from __future__ import annotations

import contextlib
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from typing import TYPE_CHECKING

from ..definitions import Gate, Pipeline, Schedule
from ..definitions.data import numeric_parameters, string_parameters
from ..errors import InvalidError, PermissionDeniedError, UnsupportedError, warn
from ..registry.versions import find_version
from ..transport import api, effects
from ..values.durations import Duration
from ..wire import access_pb2, registry_pb2, serving_pb2
from ..wire import definitions_pb2 as wire
from ..wire import monitoring_pb2 as monitoring
from . import recipes
from .declaring import apply, name_in_use, run

if TYPE_CHECKING:
    from ..client import Client
    from .model import FittedModel

_CLUSTER_VERSION_MIN = 5
_LOOKBACK = "56d"


@dataclass(frozen=True)
class Retrain:
    """When and how an endpoint retrains itself. `deploy(retrain=True)` uses the defaults.

    Args:
        on_drift: Whether a drift alert starts a run, unless it names a broken input.
        schedule: A cron schedule, in UTC unless it is a `Schedule`. None leaves only drift.
        lookback: The period of the examples, including the holdout. `0s` means all. Defaults to `56d`, or to
            all for a forecast.
        holdout: The latest period, on which the candidate is compared with the serving version.
        gate: The metric and margin. Defaults to any gain in log loss, RMSE or NDCG, by the task.
        label_maturity: How long labels take to arrive. Defaults to the label's delay in `known`. The maturity
            of the endpoint's label policy applies if it is longer.
        cooldown: The minimum event time between runs.
    """

    _: KW_ONLY
    on_drift: bool = True
    schedule: str | Schedule | None = "0 3 * * mon"
    lookback: Duration | None = None
    holdout: Duration = "7d"
    gate: Gate | None = None
    label_maturity: Duration | None = None
    cooldown: Duration = "0s"


def parse(given: bool | str | Retrain | None) -> Retrain | None:
    """The settings that the argument `retrain` turns on, if any."""
    if isinstance(given, Retrain):
        if not given.on_drift and given.schedule is None:
            raise InvalidError("`retrain` has neither `on_drift` nor a `schedule`", "set one, or pass False")
        return given
    if given == "drift":
        return Retrain(schedule=None)
    if isinstance(given, str):
        return Retrain(on_drift=False, schedule=given)
    return Retrain() if given else None


def pipeline_name(endpoint: str) -> str:
    """The name of an endpoint's automatic pipeline."""
    return f"{endpoint}_auto"


def is_supported(client: Client) -> bool:
    """Whether the cluster's pipelines can follow a deployment."""
    return _list(client).cluster_version >= _CLUSTER_VERSION_MIN


def stored(client: Client, endpoint: str) -> monitoring.Pipeline | None:
    """An endpoint's automatic pipeline, if it has one."""
    # Deploying and rolling back need no permission on pipelines.
    with contextlib.suppress(PermissionDeniedError):
        for pipeline in _list(client).pipelines:
            if pipeline.name == pipeline_name(endpoint) and pipeline.deployment == endpoint:
                return pipeline
    return None


def check_removable(client: Client, name: str) -> bool:
    """Whether the caller may remove a pipeline. Raises if it may not, unless it can see that there is none.

    A change that takes several requests calls this first, so that a denial does not leave it half applied.
    """
    permission = _can_i(client, "alter", name)
    if permission.allowed:
        return True
    if _can_i(client, "describe", name).allowed and all(it.name != name for it in _list(client).pipelines):
        return False
    reason = f"cannot remove pipeline `{name}`, if it exists: {permission.reason}"
    raise PermissionDeniedError(reason, "nothing has changed; use a role with `alter` on this pipeline")


def declare(model: FittedModel, spec: serving_pb2.DeploymentSpec, settings: Retrain) -> monitoring.Pipeline:
    """The pipeline that trains successors of a model."""
    data = model.data
    name = pipeline_name(spec.name)
    if not spec.alias or data.label is None:
        reason = f"`retrain` needs a gate, but `{spec.name}` has `quantiles` or no label"
        raise InvalidError(reason, "omit it, and deploy new models yourself")
    if data.target.has_cutoffs:
        reason = f"`retrain` needs new examples, but those of `{data.name}` are the cutoffs in `at`"
        raise InvalidError(reason, "omit it, and deploy models that you train on newer cutoffs")
    if not is_supported(data.client):
        raise UnsupportedError("`retrain` needs cluster version 5", "upgrade the cluster, and finalize it")
    if any(it.name == name and it.deployment != spec.name for it in _list(data.client).pipelines):
        raise name_in_use("pipeline", name)
    lookback = settings.lookback
    if lookback is None and not data.target.grid:
        lookback = _LOOKBACK
    maturity = settings.label_maturity
    delay = data.target.events.known.get(data.label)
    if maturity is None and isinstance(delay, timedelta):
        maturity = delay
    pipeline = Pipeline(
        name,
        model=spec.model,
        alias=spec.alias,
        deployment=spec.name,
        dataset=data.name,
        champion_features=True,
        algorithm=data.default_algorithm,
        lookback=lookback,
        holdout=settings.holdout,
        gate=settings.gate or Gate(recipes.metric_for(data.default_algorithm, {})),
        label_maturity=maturity,
        cooldown=settings.cooldown,
        schedule=Schedule(settings.schedule) if isinstance(settings.schedule, str) else settings.schedule,
        skip_faults=True,
    ).wire()
    _set_recipe(data.client, pipeline, run(data.client, find_version(model.model, model.version, None)))
    if settings.schedule and (existing := stored(data.client, spec.name)):
        pipeline.paused = existing.paused
    if settings.gate:
        pipeline.gate_metric = settings.gate.metric
    return pipeline


def follow(client: Client, endpoint: str, version: int) -> None:
    """Gives an endpoint's automatic pipeline, if it has one, the algorithm and parameters of a version."""
    if pipeline := stored(client, endpoint):
        before = pipeline.SerializeToString(deterministic=True)
        _set_recipe(client, pipeline, run(client, find_version(pipeline.model, version, None)))
        if pipeline.SerializeToString(deterministic=True) != before:
            try:
                apply(client, [wire.Definition(pipeline=pipeline)])
            except PermissionDeniedError as error:
                warn(f"pipeline `{pipeline.name}` keeps its algorithm and parameters: {error.reason}")


def _set_recipe(client: Client, pipeline: monitoring.Pipeline, version: registry_pb2.ModelVersion) -> None:
    """Copies how a version was trained. A gate with the default metric follows the objective."""
    lineage = version.spec.lineage
    if not lineage.job:
        return
    parameters = recipes.parameters_of(client, version)
    if pipeline.gate_metric == recipes.metric_for(pipeline.algorithm, pipeline.text_parameters):
        pipeline.gate_metric = recipes.metric_for(version.spec.algorithm, parameters)
    # A copied version names the training set of another cluster or project.
    if "/" not in lineage.dataset:
        pipeline.dataset = lineage.dataset
    pipeline.algorithm = version.spec.algorithm
    pipeline.parameters.clear()
    pipeline.parameters.update(numeric_parameters(parameters))
    pipeline.text_parameters.clear()
    pipeline.text_parameters.update(string_parameters(parameters))


def _can_i(client: Client, action: str, pipeline: str) -> access_pb2.CanIReply:
    request = access_pb2.CanIRequest(action=action, object=f"pipeline/{pipeline}")
    return run(client, effects.call(api.CAN_I, request))


def _list(client: Client) -> monitoring.ListPipelinesReply:
    return run(client, effects.call(api.LIST_PIPELINES, monitoring.ListPipelinesRequest()))

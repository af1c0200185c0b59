"""Retrains an endpoint's model in a pipeline, whose gate decides whether the candidate serves."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow.compute as pc

from ..definitions import Gate, Pipeline
from ..errors import StateError
from ..presentation.display import Card
from ..values.durations import Duration, duration_micros
from ..wire import features_pb2 as wire
from ..wire import registry_pb2, serving_pb2
from . import building, forecasts, labeling, legacy, loop, recipes, versions
from .declaring import name_in_use
from .expression import Expression
from .model import FittedModel
from .names import digest
from .training_data import HOLDOUT_FRACTION, Parameters, TrainingData

if TYPE_CHECKING:
    from .endpoint import Endpoint

_RANKING: Parameters = {"objective": "lambdarank", "group_column": "request_id"}


@dataclass(frozen=True)
class Retrained(Card):
    """The gate's decision. `candidate.deploy()` serves the candidate regardless."""

    # `pass`, `fail`, `rolled_back`, or `insufficient` if the examples do not show which model is better.
    outcome: str
    reason: str
    metric: str
    candidate: FittedModel = field(repr=False)
    champion_metric: float | None = None
    candidate_metric: float | None = None

    @property
    def promoted(self) -> bool:
        """Whether the candidate has replaced the champion, or started its rollout."""
        return self.outcome == "pass"


def retrain(
    endpoint: Endpoint,
    features: Iterable[Expression] | None,
    algorithm: str | None,
    parameters: Parameters,
    holdout: Duration | None,
    gate: Gate | None,
) -> Retrained:
    """See `Endpoint.retrain`."""
    deployment, champion = endpoint.deployment(), endpoint.serving()
    spec, held_out = deployment.spec, None if holdout is None else duration_micros("holdout", holdout)
    if not spec.alias:
        reason = f"`{spec.name}` pins its versions, as a model with `quantiles` does, so it has no gate"
        raise StateError(reason, "train a new model, compare it with `backtest`, and deploy it")
    if endpoint.target.label is None:
        reason = f"`{spec.name}` was trained without a label, so it has no gate"
        raise StateError(reason, "call `training_set` and `train` again, and deploy the new model")
    is_legacy = not loop.is_supported(endpoint.client)
    if is_legacy:
        legacy.check_no_rollout(deployment)
    seen = endpoint.training_set().spec.spine
    if seen.HasField("file"):
        reason = f"`{spec.name}` was trained on the cutoffs in `at`, and its events do not yield new examples"
        raise StateError(reason, "call `training_set` with newer cutoffs, then `train` and `deploy`")
    data = _current_data(endpoint, spec, seen, features)
    algorithm, parameters = _settings(data, champion, algorithm, parameters)
    gate = gate or Gate(_metric(data, algorithm, parameters))

    times = np.sort(versions.micros(data[data.timestamp]))
    end = time_range(data.spec.spine)[1] if data.target.grid else int(times[-1]) + 1
    cutoff = int(times[int(len(times) * (1 - HOLDOUT_FRACTION))]) if held_out is None else end - held_out
    if is_legacy:
        cutoff = legacy.unseen_cutoff(champion, cutoff, time_range(seen)[1])
        if cutoff > times[-1] and not champion.spec.lineage.dataset:
            candidate = data.fit(
                spec.model, {"holdout_fraction": HOLDOUT_FRACTION, **parameters}, algorithm=algorithm
            )
            reason = f"version {champion.number} may have been fitted on all examples; label later events"
            return Retrained("insufficient", reason, gate.metric, candidate)
    pipeline = Pipeline(
        name=f"{spec.name}_retrain",
        model=spec.model,
        alias=spec.alias,
        dataset=data.name,
        algorithm=algorithm,
        parameters=parameters,
        exclude=data.compiled.intermediates,
        holdout=timedelta(microseconds=end - cutoff),
        gate=gate,
        cooldown="0s",
        skip_faults=True,
        deployment=None if is_legacy else spec.name,
    )
    # A pipeline with a deployment, or on its prediction log, moves its periods back by the maturity.
    as_of = end + (spec.labels.maturity_micros if pipeline.deployment or spec.HasField("retrieval") else 0)
    return _result(data, spec.model, gate, _run(data, deployment, champion.number, pipeline, as_of))


def time_range(spine: wire.Spine) -> tuple[int, int]:
    """The start and the exclusive end of the examples, in microseconds."""
    examples = spine.grid if spine.HasField("grid") else spine.view
    return examples.from_micros, examples.until_micros


def _current_data(
    endpoint: Endpoint,
    spec: serving_pb2.DeploymentSpec,
    seen: wire.Spine,
    features: Iterable[Expression] | None,
) -> TrainingData:
    """The mature examples, from the start of those that the champion has seen."""
    grid = forecasts.grid_of(seen.grid) if seen.HasField("grid") else None
    target = replace(endpoint.target, grid=grid, condition=seen.view.filter)
    target.events.refresh()
    if features is None:
        compiled = endpoint.features()
    else:
        compiled = building.compile_features(target, features, endpoint.service)
    if spec.HasField("retrieval"):
        log = wire.Spine(served=wire.Spine.ServedSpine(deployment=spec.name, recompute=True))
        return building.build(
            target, compiled, building.Examples(log), name=f"{spec.name}_impressions", as_newest=True
        )
    until = None
    if spec.HasField("labels") and not target.grid:
        until = np.datetime64(versions.now() - spec.labels.maturity_micros, "us")
        # Events outside a subset must not get its default. The pipeline applies that without storing it.
        if not target.condition:
            labeling.store_defaults(target, spec.labels, until)
    # A candidate with a leak would pass the gate.
    examples = building.spine(
        target, compiled, (np.datetime64(time_range(seen)[0], "us"), until), strict=True
    )
    return building.build(target, compiled, examples, as_newest=True)


def _settings(
    data: TrainingData, champion: registry_pb2.ModelVersion, algorithm: str | None, given: Parameters
) -> tuple[str, Parameters]:
    """The candidate's algorithm and hyperparameters."""
    inherited: dict[str, Any] = {}
    if champion.spec.lineage.job and algorithm in (None, champion.spec.algorithm):
        inherited = recipes.parameters_of(data.client, champion)
    if algorithm is None and data.spec.spine.HasField("served") and "group_column" not in inherited:
        algorithm, inherited = "gradient_boosting_regression", dict(_RANKING)
    default = champion.spec.algorithm if champion.spec.lineage.job else data.default_algorithm
    return algorithm or default, {**inherited, **given}


def _metric(data: TrainingData, algorithm: str, parameters: Parameters) -> str:
    metric = recipes.metric_for(algorithm, parameters)
    return "auc" if metric == "log_loss" and len(pc.unique(data[str(data.label)])) <= 2 else metric


def _run(
    data: TrainingData, deployment: serving_pb2.Deployment, champion: int, pipeline: Pipeline, as_of: int
) -> dict[str, Any]:
    """Runs the pipeline, unless a run has already decided on the same data and arguments."""
    client, spec, name = data.client, deployment.spec, pipeline.name
    arguments = pipeline.wire().SerializeToString(deterministic=True)
    triggers = [f"retrain {digest(it, data.service_revision, arguments)}" for it in data.identities()]
    if any(it["name"] == name and it["model"] != spec.model for it in client.list("pipeline")):
        raise name_in_use("pipeline", name)
    client.apply(pipeline)
    for run in client.pipeline_runs(name):
        if (
            any(it in run["trigger"] for it in triggers)
            and run["comparison"]
            and not deployment.rollout.candidate
            and champion in (run["champion"], run["candidate"])
        ):
            if run["stage"] == "promoted" and champion != run["candidate"]:
                reason = f"version {run['candidate']} passed on the same data, and was taken out of service"
                run["comparison"] |= {"outcome": "rolled_back", "reason": reason}
            return run
    if not pipeline.deployment:
        legacy.restore_alias(client, deployment, champion)
    number = client.start_pipeline(name, as_of=np.datetime64(as_of, "us"), reason=triggers[0])["number"]
    try:
        return client.wait_for_pipeline(name, number)
    except StateError as error:
        # The gate fails a run whose holdout has no unseen rows, or only one class.
        if "hold-out set" not in error.reason:
            raise
        candidate = client.get("job", f"{name}-{number}")["version"]
        return {"candidate": candidate, "comparison": {"outcome": "insufficient", "reason": error.reason}}


def _result(data: TrainingData, model: str, gate: Gate, run: dict[str, Any]) -> Retrained:
    comparison, candidate = run["comparison"], FittedModel.of(data, model, run["candidate"])
    metrics = comparison.get("baseline"), comparison.get("candidate")
    return Retrained(comparison["outcome"], comparison["reason"], gate.metric, candidate, *metrics)

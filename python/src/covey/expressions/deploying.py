"""Creates or updates the deployment of a model, with its rules, monitor and alias."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from copy import deepcopy
from typing import TYPE_CHECKING, Any

from ..definitions import Deployment, DriftReference, Member, Monitor, Output, Step
from ..deployments.rollouts import find_deployment, pause, pending_replica
from ..errors import Error, InvalidError, NotFoundError, warn
from ..registry.versions import find_version
from ..transport import api, effects
from ..values.durations import Duration
from ..wire import definitions_pb2 as wire
from ..wire import monitoring_pb2 as monitoring
from ..wire import serving_pb2 as serving
from . import forecasts, loop
from .compiler import Compiled, Compiler
from .decisions import Decisions
from .declaring import Catalog, annotation, apply, declare, name_in_use, run

if TYPE_CHECKING:
    from ..client import Client
    from .model import FittedModel

# The message fields that each setting replaces.
_SETTINGS = {
    "labels": ("labels",),
    "log_predictions": ("log_predictions",),
    "log_retention": ("log_retention_micros",),
    "log_sample": ("log_sample",),
    "max_input_lag": ("max_input_lag_micros",),
    "max_staleness": ("max_staleness_micros",),
    "queue_limit": ("queue_limit",),
    "replicas": ("replicas", "scaling"),
    "rollout": ("rollout",),
}
_STEP_PREFIX = "unclamped_"


def deploy(
    model: FittedModel,
    name: str,
    decisions: Decisions,
    settings: Mapping[str, Any],
    monitor: Duration | Mapping[str, Any] | None,
    schedule: str | None,
    *,
    force: bool,
    retrain: bool | str | loop.Retrain | None = None,
) -> None:
    """See `FittedModel.deploy`. The alias moves last, so a rejected argument does not change the version."""
    client, target = model.data.client, model.data.target
    run(client, find_version(model.model, model.version, None))
    stored = _stored(client, name)
    if stored:
        _check_redeployment(model, stored, retrain)
    compiler = Compiler(Catalog(client), target)
    retrieval, outputs = decisions.compile_retrieval(compiler, target), decisions.compile_outputs(compiler)
    rules = compiler.finish(f"{name}_rules", annotation(source=target.events.name, endpoint=name))
    has_features = bool(rules.service.views or rules.service.request)
    for unknown in settings.keys() - _SETTINGS.keys():
        raise InvalidError(
            f"`deploy` has no argument `{unknown}`", f"its settings are {', '.join(_SETTINGS)}"
        )
    spec = Deployment(
        name=name,
        model=model.model,
        alias=(stored.spec.alias if stored else "") or ("champion" if name == model.model else name),
        outputs=outputs,
        retrieval=retrieval,
        rules_service=rules.service.name if has_features else None,
        **{"log_predictions": True, **settings},
    ).wire()
    if stored:
        quantiles = [it.input.removeprefix(_STEP_PREFIX) for it in stored.spec.ensemble.steps]
        if lost := "`, `".join(decisions.omitted(stored.spec, quantiles)):
            warn(f"`{name}` loses its `{lost}`: pass all rules, outputs and retrieval arguments in one call")
        replaced = ["alias", *(field for it in settings for field in _SETTINGS[it])]
        replaced += ["outputs", "retrieval", "rules_service", "rules_revision"] if decisions.is_given else []
        spec = _updated(stored.spec, spec, replaced)
    _set_quantiles(spec, model)
    monitor = _with_stored_names(monitor, model.data.compiled.inputs)
    definitions = [wire.Definition(deployment=spec), *_monitor(client, spec, monitor, retrain)]
    if retraining := loop.parse(retrain):
        definitions.append(wire.Definition(pipeline=loop.declare(model, spec, retraining)))
    if schedule is not None:
        definitions.append(forecasts.declare_schedule(model, name, schedule))
    if model.quantiles:
        model.data.declare()
    if spec.alias and not (stored and stored.spec.alias):
        client.set_alias(model.model, spec.alias, model.version, reason="deploy")
    _apply(client, definitions, rules if has_features else None, stored)
    if spec.alias and stored and stored.spec.alias:
        _switch(model, stored, force=force)
    else:
        wait_until_serving(client, name, model.version)
    _update_loop(client, name, retrain)


def wait_until_serving(client: Client, name: str, version: int) -> None:
    """Waits until the replicas of a deployment have loaded a version."""
    deadline = time.monotonic() + run(client, effects.timeout())
    while True:
        found = run(client, find_deployment(name))
        if not (pending := pending_replica(found, version) if found.replicas else "it has no replicas"):
            return
        run(client, pause(deadline, pending))


def monitors(client: Client, deployment: str) -> list[monitoring.Monitor]:
    """The monitors of a deployment, of which the first applies."""
    reply = run(client, effects.call(api.LIST_MONITORS, monitoring.ListMonitorsRequest()))
    return sorted((it for it in reply.monitors if it.deployment == deployment), key=lambda it: it.name)


def _check_redeployment(
    model: FittedModel, stored: serving.Deployment, retrain: bool | str | loop.Retrain | None
) -> None:
    if stored.spec.model != model.model:
        raise name_in_use("deployment", stored.spec.name)
    if retrain is not None and not retrain:
        loop.check_removable(model.data.client, loop.pipeline_name(stored.spec.name))


def _apply(
    client: Client,
    definitions: list[wire.Definition],
    rules: Compiled | None,
    stored: serving.Deployment | None,
) -> None:
    previous = Catalog(client).services.get(rules.service.name) if rules else None
    if rules:
        declare(client, rules.entities, rules.views, rules.service)
    try:
        apply(client, definitions)
    except Error:
        # An export would otherwise pair the stored rules with the rejected features.
        if previous and stored and (_stored(client, stored.spec.name) or stored).revision == stored.revision:
            apply(client, [wire.Definition(feature_service=previous)])
        raise


def _update_loop(client: Client, name: str, retrain: bool | str | loop.Retrain | None) -> None:
    """Removes the automatic pipeline, or makes it follow the version that the deployment ends up with."""
    pipeline = loop.stored(client, name)
    if pipeline is None:
        return
    if retrain is not None and not retrain:
        client.delete("pipeline", pipeline.name)
        return
    rollout = run(client, find_deployment(name)).rollout
    aliased = run(client, find_version(pipeline.model, None, pipeline.alias)).number
    loop.follow(client, name, rollout.stable if rollout.refused == aliased else aliased)


def _stored(client: Client, name: str) -> serving.Deployment | None:
    try:
        return run(client, find_deployment(name))
    except NotFoundError:
        return None


def _updated(
    stored: serving.DeploymentSpec, given: serving.DeploymentSpec, replaced: Iterable[str]
) -> serving.DeploymentSpec:
    result, changes = deepcopy(stored), deepcopy(given)
    for field in stored.DESCRIPTOR.fields:
        (result if field.name in replaced else changes).ClearField(field.name)
    result.MergeFrom(changes)
    return result


def _set_quantiles(spec: serving.DeploymentSpec, model: FittedModel) -> None:
    """Replaces the steps and outputs of quantiles. Each is clamped to its inner neighbor, so none cross."""
    if earlier := {it.input for it in spec.ensemble.steps if it.input.startswith(_STEP_PREFIX)}:
        spec.ClearField("ensemble")
        for output in [it for it in spec.outputs if _STEP_PREFIX + it.name in earlier]:
            spec.outputs.remove(output)
    inner, steps, outputs = {"least": "prediction", "greatest": "prediction"}, [], []
    for name, (level, member) in sorted(model.quantiles.items(), key=lambda it: abs(it[1][0] - 0.5)):
        clamp = "least" if level < 0.5 else "greatest"
        steps.append(Step(_STEP_PREFIX + name, Member(member.model, version=member.version)))
        outputs.append(Output(name, f"{clamp}({_STEP_PREFIX}{name}, {inner[clamp]})"))
        inner[clamp] = name
    if steps:
        # Pinned versions change together, which aliases would not.
        added = Deployment(
            name=spec.name, model=spec.model, version=model.version, steps=steps, outputs=outputs
        )
        spec.CopyFrom(_updated(spec, added.wire(), ["version", "ensemble"]))
        spec.outputs.extend(added.wire().outputs)


def _with_stored_names(
    settings: Duration | Mapping[str, Any] | None, inputs: Mapping[str, str]
) -> Duration | Mapping[str, Any] | None:
    """A monitor's settings, with the stored names of the features that they list by the user's."""
    if not isinstance(settings, Mapping):
        return settings
    stored = {name: it for it, name in inputs.items()}
    result = dict(settings)
    for field in {"watch", "segments"} & settings.keys():
        names = [settings[field]] if isinstance(settings[field], str) else settings[field]
        result[field] = [it if it in inputs else stored.get(it, it) for it in names]
    return result


def _monitor(
    client: Client,
    spec: serving.DeploymentSpec,
    given: Duration | Mapping[str, Any] | None,
    retrain: bool | str | loop.Retrain | None,
) -> list[wire.Definition]:
    existing = next(iter(monitors(client, spec.name)), None)
    if existing and given is None:
        monitor = deepcopy(existing)
    else:
        monitor = _new_monitor(existing.name if existing else spec.name, spec, given)
    own = loop.pipeline_name(spec.name)
    settings = loop.parse(retrain)
    if settings and settings.on_drift:
        if monitor.pipeline not in ("", own):
            reason = f"`retrain` needs monitor `{monitor.name}`, which starts pipeline `{monitor.pipeline}`"
            raise InvalidError(reason, "pass a `monitor` without a pipeline, or only a schedule as `retrain`")
        monitor.pipeline = own
    elif retrain is not None and monitor.pipeline == own:
        monitor.pipeline = ""
    elif retrain is None and existing and existing.pipeline == own:
        monitor.pipeline = monitor.pipeline or own
    return [] if monitor == existing else [wire.Definition(monitor=monitor)]


def _new_monitor(
    name: str, spec: serving.DeploymentSpec, given: Duration | Mapping[str, Any] | None
) -> monitoring.Monitor:
    fields: dict[str, Any] = {"name": name, "window": "1d"}
    fields |= given if isinstance(given, Mapping) else {} if given is None else {"window": given}
    if spec.HasField("retrieval"):
        # A ranker selects its own impressions, so they always differ from its training rows.
        fields.setdefault("reference", DriftReference(previous=fields["window"]))
    return Monitor(deployment=spec.name, **fields).wire()


def _switch(model: FittedModel, stored: serving.Deployment, *, force: bool) -> None:
    """Moves the alias, unless that would undo a promotion or a rollback."""
    client, spec = model.data.client, stored.spec
    moves = client.alias_history(spec.model, spec.alias).to_pylist()
    held = [index for index, it in enumerate(moves) if it["version"] == model.version]
    later = moves[held[-1] + 1 :] if held else []
    is_rolled_back = stored.rollout.refused == model.version
    is_replaced = bool(later) and all(" of pipeline " in it["reason"] for it in later)
    is_restored = bool(stored.rollout.refused) and stored.rollout.stable == model.version
    if is_restored:
        return
    if (is_rolled_back or is_replaced) and not force:
        cause = "was rolled back" if is_rolled_back else "was replaced by a retrained one"
        warn(f"version {model.version} {cause}, so `{spec.name}` keeps its version; force=True serves it")
    elif is_rolled_back:
        client.rollout(spec.name, "retry" if spec.HasField("rollout") else "promote")
    elif later or not held:
        client.set_alias(spec.model, spec.alias, model.version, reason="deploy")

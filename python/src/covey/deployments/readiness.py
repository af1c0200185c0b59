"""Explains why a deployment cannot do what a call expects of it."""

from __future__ import annotations

import time
from contextlib import suppress

from ..catalog.declared import Inputs, deployment_inputs
from ..errors import Error, NotFoundError, UnavailableError, warn
from ..registry.versions import find_version
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import registry_pb2 as registry
from ..wire import serving_pb2 as serving
from ..wire import training_pb2 as training
from .rollouts import find_deployment

_POLL_SECONDS = 0.2


def warn_about_target(spec: serving.DeploymentSpec) -> Plan[None]:
    """Warns if an applied deployment names an alias or a version that does not exist."""
    with suppress(Error):
        if missing := (yield from _missing_target(spec)):
            warn(str(missing))


def served_inputs(deployment: str) -> Plan[Inputs]:
    """A deployment's inputs. If it has nothing to serve, warns and waits for another client to supply it."""
    inputs = yield from deployment_inputs(deployment)
    if not inputs.is_missing or not (missing := (yield from _unserved(deployment))):
        return inputs
    timeout = yield from effects.timeout()
    warn(f"waiting up to {timeout:g} s, because {missing}")
    deadline = time.monotonic() + timeout
    while missing:
        if time.monotonic() >= deadline:
            raise missing
        yield from effects.sleep(_POLL_SECONDS)
        missing = yield from _unserved(deployment)
    return (yield from deployment_inputs(deployment))


def _unserved(deployment: str) -> Plan[UnavailableError | None]:
    with suppress(Error):
        found = yield from find_deployment(deployment)
        if not found.spec.ensemble.HasField("fallback") and not any(each.version for each in found.replicas):
            return (yield from _missing_target(found.spec))
    return None


def warn_without_log(deployment: str) -> Plan[None]:
    """Warns if a deployment logs no predictions that labels could be joined to."""
    try:
        if (yield from find_deployment(deployment)).spec.log_predictions:
            return
        problem = "logs no predictions"
    except NotFoundError:
        problem = "does not exist"
    except Error:
        return
    warn(
        f"deployment `{deployment}` {problem}, so these labels match none\n"
        "next: apply it with log_predictions=True, and pass `ids` to `predict`"
    )


def _missing_target(spec: serving.DeploymentSpec) -> Plan[UnavailableError | None]:
    """The error for a missing version or an alias that was never set, unless a job may be creating it."""
    with suppress(NotFoundError):
        if not spec.alias:
            yield from find_version(spec.model, spec.version, None)
            return None
        request = registry.AliasHistoryRequest(model=spec.model, alias=spec.alias)
        if (yield from effects.call(api.ALIAS_HISTORY, request)).moves:
            return None
    jobs = (yield from effects.call(api.LIST_JOBS, training.ListJobsRequest())).jobs
    active = (it.spec for it in jobs if it.state in (training.JOB_STATE_PENDING, training.JOB_STATE_RUNNING))
    if any(each.model == spec.model for each in active):
        return None
    if spec.alias:
        target = f"alias `{spec.model}@{spec.alias}`"
        next_step = (
            f'call client.set_alias("{spec.model}", "{spec.alias}", VERSION), or deploy another `alias`'
        )
    else:
        target = f"version {spec.version} of model `{spec.model}`"
        next_step = f'deploy a `version` that client.list("model", "{spec.model}") shows'
    reason = f"deployment `{spec.name}` cannot load its model: {target} does not exist"
    return UnavailableError(reason, next_step, "unavailable")

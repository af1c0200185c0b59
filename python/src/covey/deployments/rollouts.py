"""Controls rollouts, and waits until a deployment's replicas have switched versions."""

from __future__ import annotations

import time
from typing import Literal, TypeAlias, get_args

from ..calls.references import DeploymentName
from ..catalog.declared import invalidate_schemas
from ..errors import DeadlineError, Error, InvalidError, StateError, warn
from ..presentation.records import Record, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import serving_pb2 as serving

Action: TypeAlias = Literal["pause", "resume", "promote", "promote_fully", "abort", "retry"]

_POLL_SECONDS = 0.05


def rollout(deployment: DeploymentName, action: Action | None = None, *, reason: str = "") -> Plan[Record]:
    """Returns the status of a deployment's rollout, after applying an optional action.

    The status has the `stable` and `candidate` versions, `stage`, `step`, `share`, `waits_for`, `evidence`
    and `history`. The evidence's `comparisons` have the `outcome` of each quality limit.

    Args:
        deployment: The deployment name.
        action: `promote` ends the current step, and `promote_fully` all steps. `abort` returns to the stable
            version, and `retry` restarts a rolled-back one. `pause` and `resume` control automatic decisions.
        reason: The reason to record in the rollout history.
    """
    if action is None:
        found = yield from find_deployment(deployment)
        if not (found.HasField("rollout") or found.spec.HasField("rollout")):
            next_step = "declare one with covey.Deployment(..., rollout=covey.Rollout(...))"
            raise StateError(f"deployment `{deployment}` has no rollout", next_step)
        return to_record(found.rollout)
    if action not in get_args(Action):
        raise InvalidError(
            f"action `{action}` is not supported", f"pass one of {', '.join(get_args(Action))}"
        )
    request = serving.SteerRolloutRequest(
        name=deployment, order=f"ORDER_{action.upper()}", reason=reason or f"manual {action}"
    )
    status = yield from effects.call(api.STEER_ROLLOUT, request)
    try:
        status = yield from _wait_for_action(deployment, action, status)
    except Error as error:
        warn(f"`{action}` may not have taken effect on deployment `{deployment}` yet: {error}")
    yield from invalidate_schemas()
    return to_record(status)


def _wait_for_action(name: str, action: Action, status: serving.RolloutStatus) -> Plan[serving.RolloutStatus]:
    """Waits until a retried rollout or the next step has started, or the stable version serves."""
    deadline = time.monotonic() + (yield from effects.timeout())
    while action == "promote" and status.candidate:
        if not (pending := pending_step((yield from find_deployment(name)))):
            break
        yield from pause(deadline, pending)
    while not status.candidate:
        found = yield from find_deployment(name)
        if action == "retry" and found.spec.HasField("rollout"):
            if found.rollout.number > status.number:
                return found.rollout
            pending = "its rollout has not started"
        elif not (pending := pending_replica(found, status.stable)):
            break
        yield from pause(deadline, pending)
    return status


def find_deployment(name: str) -> Plan[serving.Deployment]:
    """Returns a deployment with the state of its replicas."""
    if not name:
        raise InvalidError("the deployment name is empty", 'see client.list("deployment")')
    reply = yield from effects.call(api.LIST_DEPLOYMENTS, serving.ListDeploymentsRequest(name=name))
    return reply.deployments[0]


def pending_replica(deployment: serving.Deployment, version: int) -> str:
    """Describes a reachable replica that has yet to load a version, if any. Raises if one failed to."""
    model, pending = deployment.spec.model, ""
    for replica in deployment.replicas:
        if replica.state == "unreachable" or (replica.model, replica.version) == (model, version):
            continue
        # Other errors may be left over from an earlier version.
        if f"version {version} of model `{model}`" in replica.error:
            raise StateError(replica.error, "fix the reported problem, or use another version")
        pending = f"node {replica.node} reports: {replica.error or 'still loading'}"
    return pending


def pending_step(deployment: serving.Deployment) -> str:
    """Describes why a rollout's candidate does not have its share of the traffic yet, if it does not."""
    status = deployment.rollout
    if status.stage == "loading":
        # Nodes check a candidate against the current requests while they load it.
        return f"its rollout is loading it: {status.waits_for}"
    # A node splits its traffic shortly after the step is in the log, and reports a fault until then.
    if status.evidence.fault and all(it.state != "unreachable" for it in deployment.replicas):
        return f"its rollout waits for {status.evidence.fault}"
    return ""


def pause(deadline: float, pending: str) -> Plan[None]:
    """Waits for the next poll. After the deadline, raises an error that describes the pending work."""
    if time.monotonic() > deadline:
        next_step = 'check client.list("deployment"), or connect with a longer `timeout`'
        raise DeadlineError(f"the wait timed out; {pending}", next_step)
    yield from effects.sleep(_POLL_SECONDS)

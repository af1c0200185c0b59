"""Moves model aliases, and waits for the deployments that follow them."""

from __future__ import annotations

import time
from dataclasses import replace

from ..calls.references import ModelName
from ..catalog.declared import invalidate_schemas
from ..deployments.rollouts import find_deployment, pause, pending_replica, pending_step
from ..errors import Error, InvalidError, StateError, warn
from ..frame import Frame
from ..presentation.records import to_frame, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import check_version
from ..values.durations import Timestamp, timestamp_micros
from ..wire import registry_pb2 as registry
from ..wire import serving_pb2 as serving


def set_alias(
    model: ModelName,
    alias: str,
    version: int,
    *,
    expected: int | None = None,
    reason: str = "",
    force: bool = False,
    check_meaning: bool = False,
) -> Plan[None]:
    """Points an alias to a version, and waits until the deployments that follow it serve that version.

    For a deployment with a rollout, it waits only until the first step starts. Warns with the reason if
    the version cannot take over, or if its `prediction` has another meaning.

    Args:
        model: The model name.
        alias: The alias, such as `champion`.
        version: The version number, starting at 1.
        expected: Raises `ConflictError` unless the alias points to this version; 0 means it must be new.
        reason: The reason to record in the alias history.
        force: Whether to move it even if that changes a declared meaning of a deployment's `prediction`.
        check_meaning: Whether to raise `StateError` for any change of that meaning.
    """
    check_version(version)
    check_version(expected or None)
    if version is None:
        raise InvalidError("version None is not valid", "to remove an alias, call `Client.delete_alias`")
    request = registry.SetAliasRequest(
        model=model, alias=alias, version=version, expected=expected, reason=reason, force=force
    )
    if check_meaning:
        request.check_meaning = True
    reply = yield from effects.call(api.SET_ALIAS, request)
    for message in reply.warnings:
        warn(message)
    yield from wait_until_served(model, alias, version)


def delete_alias(model: ModelName, alias: str, *, force: bool = False, reason: str = "") -> Plan[None]:
    """Removes an alias.

    Args:
        model: The model name.
        alias: The alias to remove.
        force: Whether to remove it even if deployments follow it. They keep their current version.
        reason: The reason to record in the alias history.
    """
    request = registry.SetAliasRequest(model=model, alias=alias, force=force, reason=reason)
    yield from effects.call(api.SET_ALIAS, request)


def alias_history(model: ModelName, alias: str, *, at: Timestamp | None = None) -> Plan[Frame]:
    """Returns an alias's moves, oldest first. Version 0 means that the alias did not exist.

    Args:
        model: The model name.
        alias: The alias.
        at: Returns only the move that was in effect at this time, if the alias existed then.
    """
    micros = None if at is None else timestamp_micros("at", at)
    request = registry.AliasHistoryRequest(model=model, alias=alias, at_micros=micros)
    reply = yield from effects.call(api.ALIAS_HISTORY, request)
    return to_frame([to_record(each) for each in reply.moves], ["at", "version", "previous", "by", "reason"])


def protect_alias(model: ModelName, alias: str) -> Plan[None]:
    """Requires that one user approves each move of an alias, and that another user performs it."""
    yield from effects.call(api.PROTECT_ALIAS, registry.ProtectAliasRequest(model=model, alias=alias))


def unprotect_alias(model: ModelName, alias: str) -> Plan[None]:
    """Removes an alias's protection and its pending approval."""
    request = registry.ProtectAliasRequest(model=model, alias=alias, lift=True)
    yield from effects.call(api.PROTECT_ALIAS, request)


def approve_alias(
    model: ModelName, alias: str, version: int | None = None, *, delete: bool = False
) -> Plan[None]:
    """Approves one move of a protected alias for another user to perform, replacing any earlier approval.

    Args:
        model: The model name.
        alias: The protected alias.
        version: The version that `Client.set_alias` may point the alias to.
        delete: Whether to approve `Client.delete_alias` instead.
    """
    check_version(version)
    if bool(delete) == (version is not None):
        reason = f"version is {version} and delete is {delete}"
        raise InvalidError(reason, "pass either a version or delete=True")
    request = registry.ApproveAliasRequest(model=model, alias=alias, version=version)
    yield from effects.call(api.APPROVE_ALIAS, request)


def protected_aliases() -> Plan[Frame]:
    """Lists the protected aliases of all models.

    `approved_by` and `approved_version` are null unless an approval is pending. Version 0 approves deletion.
    """
    reply = yield from effects.call(api.LIST_MODELS, registry.ListModelsRequest())
    records = [
        {"model": model.name, "alias": alias}
        | ({"approved_by": approval.by, "approved_version": approval.version} if approval.by else {})
        for model in reply.models
        for alias, approval in sorted(model.protected.items())
    ]
    return to_frame(records, ["model", "alias", "approved_by", "approved_version"])


def wait_until_served(model: str, alias: str | None, version: int) -> Plan[None]:
    """Waits until each deployment that follows a moved alias serves the version or has started its rollout.

    The client's timeout bounds the wait. Problems are warnings, because the alias has already moved.
    """
    if not alias:
        return
    deadline = time.monotonic() + (yield from effects.timeout())
    subject = f"version {version} of model `{model}`"
    # Deployments are listed by project, with unqualified names.
    project, _, model = model.rpartition(".")
    method = replace(api.LIST_DEPLOYMENTS, project=project) if project else api.LIST_DEPLOYMENTS
    try:
        reply = yield from effects.call(method, serving.ListDeploymentsRequest())
    except Error as error:
        warn(f"cannot check whether deployments serve {subject} yet: {error.reason}")
        reply = serving.ListDeploymentsReply()
    for deployment in reply.deployments:
        spec = deployment.spec
        if (spec.model, spec.alias) == (model, alias):
            try:
                yield from _wait_for(project, deployment, version, deadline)
            except Error as error:
                warn(f"deployment `{spec.name}` has not switched to {subject}: {error}")
        elif any((each.model, each.alias) == (model, alias) for each in _members(spec.ensemble)):
            # Replicas report only the version of the deployment's own model.
            warn(f"the ensemble of deployment `{spec.name}` switches to {subject} in the background")
    yield from invalidate_schemas()


def _wait_for(project: str, deployment: serving.Deployment, version: int, deadline: float) -> Plan[None]:
    spec, prefix = deployment.spec, f"{project}." if project else ""
    request = registry.GetVersionRequest(model=prefix + spec.model, alias=spec.alias)
    while pending := _pending(deployment, version):
        current = (yield from effects.call(api.GET_VERSION, request)).number
        if current != version:
            reason = f"alias `{spec.alias}` points to version {current}"
            raise StateError(reason, "see `Client.alias_history`")
        yield from pause(deadline, pending)
        deployment = yield from find_deployment(prefix + spec.name)


def _pending(deployment: serving.Deployment, version: int) -> str:
    """Describes the remaining work, if any. Raises if the version cannot take over."""
    status, has_rollout = deployment.rollout, deployment.spec.HasField("rollout")
    if status.candidate == version:
        return pending_step(deployment)
    if status.refused == version:
        reasons = [each.reason for each in status.history if each.version == version]
        action = "retry" if has_rollout else "promote"
        override = f'client.rollout("{deployment.spec.name}", "{action}")'
        next_step = f"version {status.stable} still serves; to override, call {override}"
        raise StateError(": ".join(["it was rolled back", *reasons[-1:]]), next_step)
    if (has_rollout or status.stable) and (status.candidate or status.refused or status.stable) != version:
        return "its rollout has not started"
    return pending_replica(deployment, version)


def _members(ensemble: serving.Ensemble) -> list[serving.Ensemble.Member]:
    return [
        *(each.member for each in ensemble.steps),
        *(each.member for each in ensemble.switch.cases),
        *(each.member for each in ensemble.average.others),
        ensemble.fallback.member,
    ]

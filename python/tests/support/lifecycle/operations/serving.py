"""Deploys, rolls out, rolls back and scales."""

from __future__ import annotations

import covey
from covey.v1 import registry_pb2, serving_pb2
from support.launcher import NODES, eventually

from ..checks import Invariant, equal, require
from ..invariants import cannot_serve
from ..project import ALIAS, Project
from ..reference import Deployment, State
from ..registry import operation, pick


def _challengers(state: State) -> list[int]:
    current = state.deployment
    return [each for each in state.servable() if current and each not in (current.stable, current.target)]


def _can_roll_back(state: State) -> bool:
    current = state.deployment
    return bool(current and (current.target != current.stable or current.previous in state.servable()))


@operation(20, when=lambda state: not state.deployment and state.servable())
def deploy(project: Project, choice: int) -> None:
    version = pick(project.state.servable(), choice // 2)
    _set_alias(project, version)
    project.state.deployment = Deployment(has_rollout=choice % 2 == 1, target=version, stable=version)
    redeploy(project, choice)


@operation(when=lambda state: state.deployment)
def redeploy(project: Project, _choice: int) -> None:
    project.client.apply(project.declaration(_deployment(project)))


@operation(8, when=_challengers)
def roll_out(project: Project, choice: int) -> None:
    current = _deployment(project)
    current.target = pick(_challengers(project.state), choice)
    _set_alias(project, current.target)
    _admit_target(current)


@operation(3, when=lambda state: state.deployment and state.deployment.target != state.deployment.stable)
def promote(project: Project, _choice: int) -> None:
    current = _deployment(project)
    if current.candidate:
        _steer(project, "ORDER_PROMOTE_FULLY")
        current.previous, current.stable, current.candidate = current.stable, current.candidate, 0
    else:
        _steer(project, "ORDER_RETRY")
        _admit_target(current)


@operation(3, when=lambda state: state.deployment and state.deployment.candidate)
def abort_rollout(project: Project, _choice: int) -> None:
    current = _deployment(project)
    _steer(project, "ORDER_ABORT")
    current.rolled_back, current.candidate = current.candidate, 0


@operation(5, when=_can_roll_back)
def roll_back(project: Project, _choice: int) -> None:
    current = _deployment(project)
    if current.stable == current.target:
        current.stable = current.previous
    current.rolled_back, current.candidate = current.target, 0
    equal(Invariant.ROLLBACK, project.client.rollback(project.deployment), current.stable, "version")


@operation(3, when=lambda state: state.deployment)
def scale(project: Project, choice: int) -> None:
    current = _deployment(project)
    current.replicas = current.replicas % NODES + 1
    target = pick(([f"--model={project.model}", f"--alias={ALIAS}"], []), choice)
    project.cluster.cli("deploy", project.deployment, f"--replicas={current.replicas}", *target)


@operation(when=lambda state: state.models)
def deploy_unservable(project: Project, choice: int) -> None:
    """Deploys a version whose data is gone, or a missing alias. If that is accepted, doctor reports it."""
    state, name = project.state, f"{project.deployment}-unservable"
    versions = sorted(state.models.keys() - state.servable())
    version, alias = (pick(versions, choice), None) if versions else (None, "missing")
    try:
        project.client.apply(covey.Deployment(name=name, model=project.model, version=version, alias=alias))
    except (covey.StateError, covey.NotFoundError):
        return
    eventually(lambda: require(Invariant.DOCTOR, name in cannot_serve(project.cluster), f"{name} is missing"))
    remove_deployment(project, name)


def remove_deployment(project: Project, name: str) -> None:
    request = serving_pb2.RemoveDeploymentRequest(name=name)
    project.cluster.call("Serving/RemoveDeployment", request, serving_pb2.RemoveDeploymentReply)


def _deployment(project: Project) -> Deployment:
    assert project.state.deployment
    return project.state.deployment


def _admit_target(current: Deployment) -> None:
    current.rolled_back = 0
    if current.has_rollout:
        current.candidate = current.target
    else:
        current.previous, current.stable = current.stable, current.target


def _set_alias(project: Project, version: int) -> None:
    request = registry_pb2.SetAliasRequest(model=project.model, alias=ALIAS, version=version)
    project.cluster.call("Registry/SetAlias", request, registry_pb2.SetAliasReply)


def _steer(project: Project, order: str) -> None:
    request = serving_pb2.SteerRolloutRequest(name=project.deployment, order=order, reason="test")
    project.cluster.call("Serving/SteerRollout", request, serving_pb2.RolloutStatus)

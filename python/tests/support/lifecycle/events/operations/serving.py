"""Deploys versions, changes their rules and requests logged predictions."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace

import numpy as np
from sklearn.tree import DecisionTreeRegressor

from ...checks import warns
from ...registry import pick
from ..invariants import check_scores
from ..payments import Payments
from ..project import Project
from ..reference import Deployment, State, Version
from ..registry import operation


def _is_outdated(state: State) -> bool:
    return state.is_declared and not (state.deployment and state.deployment.pinned == state.definitions)


@operation(6, when=_is_outdated)
def deploy(project: Project, _choice: int) -> None:
    """Serves a new version with the current definitions. The rules use the current names."""
    state = project.state
    inputs = [project.column(name) for name in state.definitions.identities]
    rows = np.outer([1, 30, 60, 90, np.nan], np.ones(len(inputs)))
    model = DecisionTreeRegressor(random_state=0).fit(rows, range(len(rows)))
    version = project.client.log_model(
        model, name=project.model, service=project.service, inputs=inputs
    ).version
    deployment = state.deployment or Deployment(version, state.definitions)
    apply(project, replace(deployment, version=version, pinned=state.definitions))


@operation(2, when=lambda state: state.deployment)
def change_rules(project: Project, choice: int) -> None:
    """The rules keep the version's definitions, with a warning if the service now has another one."""
    deployment, current = project.state.deployment, project.state.definitions
    assert deployment
    deployment, pinned = replace(deployment, rules=None), deployment.pinned
    is_redefined = pinned.identities["cards__total"] != current.identities["cards__total"]
    # A removed service has no current definitions to differ from.
    is_comparable = pinned.service == current.service
    with warns("earlier definition", expected=is_redefined) if is_comparable else nullcontext():
        apply(project, replace(deployment, threshold=pick((20, 80, 2, 150), choice)))


@operation(3, when=lambda state: state.deployment)
def pin_rules(project: Project, choice: int) -> None:
    """The rules read the current definitions, and the model keeps its own."""
    deployment, current = project.state.deployment, project.state.definitions
    assert deployment
    with warns("earlier definition", expected=False):
        apply(project, replace(deployment, rules=current, threshold=pick((20, 80, 2, 150), choice)))


@operation(3, when=lambda state: state.deployment)
def predict(project: Project, choice: int) -> None:
    payments = Payments(project, choice)
    log_predictions(project, [payments.new() for _ in range(3)])


def prediction_id(request: Version) -> str:
    return f"p{request.fee}"


def log_predictions(project: Project, requests: list[Version]) -> None:
    """Scores the requests without recording them, so they have one cutoff."""
    requests = [replace(each, created=each.time) for each in requests]
    ids = [prediction_id(each) for each in requests]
    scored = project.client.predict(project.deployment, project.rows(requests), ids=ids, features=True)
    project.state.log |= zip(ids, check_scores(project, requests, scored), strict=True)


def apply(project: Project, deployment: Deployment) -> None:
    if deployment.rules:
        deployment = replace(deployment, rules=project.state.definitions)
    project.client.apply(project.declaration(deployment))
    project.state.deployment = deployment

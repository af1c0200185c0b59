"""Compares the cluster with the reference. Deployments and sources are polled; values must match at once."""

from __future__ import annotations

from datetime import datetime

from covey.deployments.serving import Predictions
from support.launcher import eventually

from ..checks import Invariant, equal, succeeds
from ..reference import HOUR
from .definitions import SHOP
from .project import ACCOUNT, END, KEYS, Project
from .reference import Account, Deployment, Prediction, Table, Version


def check(project: Project) -> None:
    state = project.state
    if state.is_declared:
        _check_features(project)
    if state.deployment:
        _check_deployment(project, state.deployment)
    if state.deployment and state.log:
        check_log(project)
    if state.table:
        check_table(project, state.table, state.table.history)


def probes(project: Project) -> list[Version]:
    """Reads at fixed times, and just before and after the newest versions became known."""
    recent = {each.created + step for each in project.state.stream[-3:] for step in (0, 1)}
    times = sorted({3 * HOUR, 6 * HOUR + 2, 10 * HOUR, 15 * HOUR, END} | recent)
    return [Version(0, time, time, key, key, 1) for key in KEYS for time in times]


def check_scores(project: Project, requests: list[Version], scored: Predictions) -> list[Prediction]:
    """Checks the features and rules of a response, and returns its expected log records."""
    deployment, predictions = project.state.deployment, []
    assert deployment
    equal(Invariant.DEPLOYMENT, scored.version, deployment.version, "the serving version")
    for request, row in zip(requests, scored, strict=True):
        features = project.state.features(deployment.pinned, request)
        equal(Invariant.ARRIVAL, project.vector(row, deployment.pinned), features, f"inputs of {request}")
        rules = deployment.rule_definitions
        inputs = project.state.features(rules, request) if deployment.rules else features
        reasons = deployment.reasons(inputs)
        equal(Invariant.RULES, row["reasons"], reasons, f"reasons for {inputs}")
        served = {key: features[name] for name, key in deployment.pinned.identities.items()}
        served |= {rules.identities[name]: inputs[name] for name in deployment.rule_inputs.values()}
        predictions.append(Prediction(request, features, served, reasons))
    return predictions


def check_log(project: Project) -> None:
    """Also flushes the log, so that a following backup has all predictions."""
    state = project.state
    with succeeds(Invariant.LOG):
        rows = project.client.prediction_log(project.deployment, flush=True)
    actual = sorted((row["id"], row["fee"], row["reasons"], row["label"]) for row in rows)
    expected = [(name, each.request.fee, each.reasons, state.label(name)) for name, each in state.log.items()]
    equal(Invariant.LOG, actual, sorted(expected), "logged predictions")


def check_table(project: Project, table: Table, history: dict[datetime, dict[int, Account]]) -> None:
    points = [(key, at) for at in history for key in KEYS]
    rows = [{project.name(ACCOUNT): key, project.name(SHOP): key, "at": at} for key, at in points]
    with succeeds(Invariant.READABLE):
        read = project.client.features(project.table, rows, as_of="at", consistency="linearizable")
    for (key, at), row in zip(points, read, strict=True):
        accounts = history[at]
        credit = accounts[key].credit if key in accounts else None
        equal(Invariant.TABLE, row[f"{project.table}__credit"], credit, f"account {key} at {at}")
        if table.is_stream:
            total = sum(each.credit for each in accounts.values() if each.shop == key)
            equal(Invariant.TABLE, row[f"{project.credits}__total"], total, f"shop {key} at {at}")


def _check_features(project: Project) -> None:
    state, requests = project.state, probes(project)
    with succeeds(Invariant.READABLE):
        read = project.client.features(project.service, project.rows(requests), as_of="event_time")
    for request, row in zip(requests, read, strict=True):
        expected = state.features(state.definitions, request)
        equal(Invariant.RECOUNT, project.vector(row, state.definitions), expected, f"{request}")


def _check_deployment(project: Project, deployment: Deployment) -> None:
    requests = probes(project)

    def predict() -> Predictions:
        scored = project.client.predict(project.deployment, project.rows(requests), features=True)
        equal(Invariant.DEPLOYMENT, scored.version, deployment.version, "the serving version")
        return scored

    with succeeds(Invariant.DEPLOYMENT):
        check_scores(project, requests, eventually(predict))

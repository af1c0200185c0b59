"""Compares the cluster with the reference. Replicas and routing are polled; values must match at once."""

from __future__ import annotations

import pyarrow as pa

import covey
from covey.deployments.serving import Predictions
from covey.offline import datasets
from covey.registry import artifacts
from covey.v1 import cluster_pb2, registry_pb2, serving_pb2
from support.launcher import Cluster, eventually

from .checks import Invariant, equal, require, succeeds
from .project import FEED_KEY, KEYS, Point, Project
from .reference import Deployment, Feed


def check(project: Project) -> None:
    state = project.state
    if state.is_declared:
        check_features(project)
    if state.feed:
        check_feed(project, state.feed)
    with succeeds(Invariant.ARTIFACTS):
        if state.datasets or state.erased:
            _check_datasets(project)
        if state.models:
            _check_models(project)
    if state.deployment:
        _check_deployment(project, state.deployment)


def cannot_serve(cluster: Cluster) -> set[str]:
    """The deployments that `covey doctor` reports as critical."""
    reply = cluster.call("Cluster/Examine", cluster_pb2.ExamineRequest(), cluster_pb2.ExamineReply)
    critical = ("deployment", cluster_pb2.SEVERITY_CRITICAL)
    return {each.subject for each in reply.findings if (each.topic, each.severity) == critical}


def check_doctor(cluster: Cluster, name: str, reported: set[str]) -> None:
    """Follows a machine's `check`, which has shown that the deployment serves."""
    detail = "it reports a deployment that serves"
    # A busy node counts as unreachable whenever its report takes more than a second.
    if name in reported:
        eventually(lambda: require(Invariant.DOCTOR, name not in cannot_serve(cluster), detail))


def _rows(project: Project, points: list[Point]) -> pa.Table:
    times = pa.array([round(at * 60_000_000) for _, at in points], pa.timestamp("us", "UTC"))
    return pa.table({project.key: pa.array([key for key, _ in points], pa.int64()), "at": times})


def check_features(project: Project) -> None:
    state, definitions = project.state, project.state.definitions
    points = project.probes(definitions)
    with succeeds(Invariant.READABLE):
        read = project.client.features(project.service, _rows(project, points), as_of="at")
    incomplete = {f"{project.view}__{name}" for name in definitions.longer_than(state.history)}
    for point, row, statuses in zip(points, read, read.statuses, strict=True):
        equal(
            Invariant.RECOUNT,
            project.vector(row, definitions),
            state.features(definitions, *point),
            f"{point}",
        )
        reported = {name for name, status in statuses.items() if status == "incomplete history"}
        equal(Invariant.RECOUNT, reported, incomplete, "features with incomplete history")


def check_feed(project: Project, feed: Feed) -> None:
    rows = _rows(project, [(FEED_KEY, project.origin)])
    with succeeds(Invariant.READABLE):
        (read,) = project.client.features(project.feed, rows, as_of="at", consistency="linearizable")
    equal(Invariant.RECOUNT, read[f"{project.feed}__total"], feed.total, "the sum of a source's rows")


def _check_datasets(project: Project) -> None:
    state, cluster = project.state, project.cluster
    listed = cluster.run(datasets.versions(project.dataset))
    erased = {each.version for each in listed if each.HasField("erased_at_micros")}
    equal(Invariant.ARTIFACTS, erased, state.erased, "erased datasets")
    manifests = [each for each in listed if each.version not in erased]
    expected = {version: each.sha256 for version, each in state.datasets.items()}
    equal(
        Invariant.ARTIFACTS, {each.version: each.content_sha256 for each in manifests}, expected, "datasets"
    )
    for manifest in manifests:
        cluster.run(artifacts.download(manifest.artifact))


def _check_models(project: Project) -> None:
    request = registry_pb2.ListVersionsRequest(model=project.model)
    versions = project.cluster.call("Registry/ListVersions", request, registry_pb2.ListVersionsReply).versions
    equal(
        Invariant.ARTIFACTS, {each.number for each in versions}, set(project.state.models), "model versions"
    )
    for version in versions:
        for artifact in version.spec.artifacts:
            project.cluster.run(artifacts.download(artifact))


def _check_deployment(project: Project, expected: Deployment) -> None:
    status = _status(project)
    if expected.rolled_back:
        serving = [each.version for each in status.replicas]
        equal(Invariant.ROLLBACK, status.rollout.refused, expected.rolled_back, f"replicas serve {serving}")
    equal(Invariant.DEPLOYMENT, status.spec, project.declaration(expected).wire(), "settings")
    eventually(lambda: _check_replicas(project, expected))
    points = min((project.probes(project.state.pinned(each)) for each in project.state.serving()), key=len)
    # A rollout routes by entity, so a request for one entity is served by one version.
    by_entity = [[point for point in points if point[0] == key] for key in KEYS]
    with succeeds(Invariant.DEPLOYMENT):
        for request in by_entity if expected.candidate else [points]:
            _check_predictions(project, request)


def _status(project: Project) -> serving_pb2.Deployment:
    request = serving_pb2.ListDeploymentsRequest(name=project.deployment)
    return project.cluster.call(
        "Serving/ListDeployments", request, serving_pb2.ListDeploymentsReply
    ).deployments[0]


def _check_replicas(project: Project, expected: Deployment) -> None:
    status = _status(project)
    replicas = [(each.state, each.version, each.error) for each in status.replicas]
    equal(Invariant.DEPLOYMENT, replicas, [("ready", expected.stable, "")] * expected.replicas, "replicas")
    if expected.has_rollout:
        actual = (status.rollout.stable, status.rollout.candidate, status.rollout.step > 0)
        equal(
            Invariant.DEPLOYMENT,
            actual,
            (expected.stable, expected.candidate, expected.candidate > 0),
            "rollout",
        )


def _predict(project: Project, points: list[Point]) -> Predictions:
    try:
        scored = project.client.predict(project.deployment, _rows(project, points), as_of="at", features=True)
    except covey.Error as error:
        require(
            Invariant.DOCTOR,
            project.deployment in cannot_serve(project.cluster),
            f"unreported: {error.reason}",
        )
        raise
    require(
        Invariant.DEPLOYMENT, scored.version in project.state.serving(), f"version {scored.version} serves"
    )
    # A response that is split between two versions reports the stable one as its version.
    require(Invariant.DEPLOYMENT, "answered_by" not in scored.columns, "two versions serve one request")
    return scored


def _check_predictions(project: Project, points: list[Point]) -> None:
    state = project.state
    # Nodes stop routing to an aborted candidate shortly after the abort commits, and no status reports that.
    is_rolled_back = state.deployment and state.deployment.rolled_back
    scored = eventually(lambda: _predict(project, points)) if is_rolled_back else _predict(project, points)
    pinned = state.pinned(scored.version)
    for point, row in zip(points, scored, strict=True):
        inputs, subject = state.features(pinned, *point), f"version {scored.version} at {point}"
        first = project.predictions.setdefault((scored.version, tuple(inputs.values())), row["prediction"])
        require(Invariant.PREDICTION, first is not None, f"{subject} has no prediction")
        equal(Invariant.PREDICTION, row["prediction"], first, subject)
        equal(Invariant.TRAINING, project.vector(row, pinned), inputs, f"inputs of {subject}")

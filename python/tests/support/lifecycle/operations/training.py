"""Builds datasets and trains models."""

from __future__ import annotations

import numpy as np
from sklearn.tree import DecisionTreeRegressor

import covey
from covey.v1 import features_pb2

from ..checks import Invariant, equal, rejected, require, succeeds, warns
from ..project import Project, timestamp
from ..reference import HOUR, Dataset, State
from ..registry import operation, pick


@operation(4, when=lambda state: state.events)
def build(project: Project, _choice: int) -> None:
    state = project.state
    spine = covey.Spine(
        view=project.labels, since=timestamp(project.origin - 6 * HOUR), until=timestamp(project.origin)
    )
    dataset = covey.Dataset(name=project.dataset, service=project.service, spine=spine, label="y")
    newest = max(state.datasets, default=0)
    if newest and state.datasets[newest].definitions == state.definitions:
        with warns("new or changed rows", expected=state.datasets[newest].events != tuple(state.events)):
            (applied,) = project.client.apply(dataset, progress=False)
        equal(Invariant.OUTCOME, applied.version, newest, "version of an up-to-date dataset")
    elif not _has_history(state):
        with rejected("retention"):
            project.client.apply(dataset, progress=False)
    else:
        _record(project, project.client.apply(dataset, progress=False)[0].version)


@operation(when=lambda state: state.datasets and _has_history(state))
def rebuild(project: Project, _choice: int) -> None:
    _record(project, project.client.rebuild_dataset(project.dataset, progress=False))


@operation(when=lambda state: state.datasets)
def verify_datasets(project: Project, _choice: int) -> None:
    """Every version whose rows are retained rebuilds byte for byte."""
    for version, dataset in project.state.datasets.items():
        if not dataset.definitions.longer_than(project.state.history):
            request = features_pb2.VerifyDatasetRequest(name=project.dataset, version=version)
            with succeeds(Invariant.ARTIFACTS):
                reply = project.cluster.call(
                    "Features/VerifyDataset", request, features_pb2.VerifyDatasetReply
                )
            require(Invariant.ARTIFACTS, reply.identical, f"dataset version {version} differs")


@operation(6, when=lambda state: state.datasets and len(state.models) <= len(state.datasets))
def train(project: Project, choice: int) -> None:
    """Prefers a dataset version without a model, so that model versions pin different definitions."""
    state = project.state
    dataset = pick(sorted(state.datasets.keys() - state.models.values() or state.datasets), choice)
    trained = project.client.train(
        project.dataset,
        dataset_version=dataset,
        algorithm="linear_regression",
        parameters={"l2": 1 + choice % 5},
        model=project.model,
        progress=False,
    )
    state.models[trained.version] = dataset


@operation(3, when=lambda state: state.datasets and len(state.models) <= len(state.datasets) + 1)
def import_model(project: Project, choice: int) -> None:
    """Registers a scikit-learn model, whose own predictions become the expected ones."""
    state = project.state
    dataset = pick(sorted(state.datasets), choice)
    definitions, built = state.datasets[dataset].definitions, project.client.dataset(project.dataset, dataset)
    vectors = [tuple(project.vector(row, definitions).values()) for row in built]
    rows = np.array(vectors, dtype=float)
    # Each distinct row gets its own integer, so predictions are exact.
    model = DecisionTreeRegressor(random_state=0).fit(rows, [vectors.index(each) for each in vectors])
    logged = project.client.log_model(
        model,
        name=project.model,
        service=project.service,
        service_revision=built.service_revision,
        inputs=[*(f"{project.view}__{name}" for name in definitions.names), "scaled"],
    )
    require(Invariant.OUTCOME, logged.verification is not None, f"version {logged.version} is not verified")
    state.models[logged.version], state.imported[logged.version] = 0, definitions
    for vector, prediction in zip(vectors, model.predict(rows), strict=True):
        project.predictions[logged.version, vector] = float(prediction)


def _has_history(state: State) -> bool:
    return not state.definitions.longer_than(state.history)


def _record(project: Project, version: int) -> None:
    """Compares a new dataset with the recount that online reads of the same points must also match."""
    state, built = project.state, project.client.dataset(project.dataset, version)
    rows = sorted(built, key=lambda row: row["y"])
    equal(Invariant.TRAINING, len(rows), len(project.examples), "number of examples")
    for row, point in zip(rows, project.examples, strict=True):
        expected = state.features(state.definitions, *point)
        equal(Invariant.TRAINING, project.vector(row, state.definitions), expected, f"example {point}")
    equal(Invariant.OUTCOME, version in state.datasets, False, f"dataset version {version} is reused")
    state.datasets[version] = Dataset(state.definitions, tuple(state.events), built.sha256)

"""Builds training sets from the events and from the prediction log."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

import covey
from covey.v1 import features_pb2

from ...checks import Invariant, equal, require
from ...registry import pick
from ..definitions import CARD
from ..project import END, Project
from ..reference import Prediction, State
from ..registry import operation


def _has_events(state: State) -> bool:
    return state.is_declared and bool(state.spine())


def _has_log(state: State) -> bool:
    return bool(state.deployment and state.log)


@operation(when=_has_events)
def build_from_events(project: Project, choice: int) -> None:
    _build_from_events(project, choice, at_arrival=False)


@operation(2, when=_has_events)
def build_at_arrival(project: Project, choice: int) -> None:
    _build_from_events(project, choice, at_arrival=True)


@operation(3, when=_has_log)
def build_from_log(project: Project, choice: int) -> None:
    _build_from_log(project, choice, recompute=False)


@operation(3, when=_has_log)
def recompute_from_log(project: Project, choice: int) -> None:
    _build_from_log(project, choice, recompute=True)


def _build_from_events(project: Project, choice: int, *, at_arrival: bool) -> None:
    """The label is the amount, which the dataset may know under its former name."""
    state, events = project.state, project.state.spine()
    view, label = (
        project.stream if state.is_stored else project.view(CARD),
        pick(state.definitions.accepted_names, choice),
    )
    spine = covey.Spine(
        view=view, since=project.timestamp(0), until=project.timestamp(END), at_arrival=at_arrival
    )
    rows = _build(project, spine, label, [each.fee for each in events])
    for event in events:
        row, request = rows[event.fee], event if at_arrival else replace(event, created=event.time)
        expected = state.features(state.definitions, request)
        equal(Invariant.TRAINING, project.vector(row, state.definitions), expected, f"example {request}")
        equal(Invariant.TRAINING, row.get(label), event.amount, f"label of {event}")


def _build_from_log(project: Project, choice: int, *, recompute: bool) -> None:
    """With a label, only the predictions that have one are examples."""
    state = project.state
    labeled = [name for name in state.log if state.label(name) is not None]
    label, ids = ("y", labeled) if labeled and choice % 2 else (None, list(state.log))
    spine = covey.Spine(deployment=project.deployment, recompute=recompute)
    rows = _build(project, spine, label, [state.log[name].request.fee for name in ids])
    for name in ids:
        prediction = state.log[name]
        row = rows[prediction.request.fee]
        _check_example(project, prediction, row, recompute=recompute)
        if label:
            equal(Invariant.LOG, row[label], state.label(name), f"label of {name}")


def _check_example(project: Project, prediction: Prediction, row: dict[str, Any], *, recompute: bool) -> None:
    definitions, served = project.state.definitions, prediction.served
    actual = project.vector(row, definitions)
    expected = project.state.logged_example(prediction, recompute=recompute)
    for name, identity in definitions.identities.items():
        if identity not in served and actual[name] is not None:
            subject = f"`{name}` of {prediction}, which did not log this definition"
            equal(Invariant.DEFINITION, actual[name], expected[name], subject)
    equal(Invariant.LOG, actual, expected, f"example of {prediction}")


def _build(
    project: Project, spine: covey.Spine, label: str | None, fees: list[int | None]
) -> dict[int | None, dict[str, Any]]:
    """Returns the examples by their fees. Deletes the set, so that the next one is not a reused version."""
    dataset = covey.Dataset(name=project.dataset, service=project.service, spine=spine, label=label)
    (applied,) = project.client.apply(dataset, progress=False)
    rows = project.client.dataset(project.dataset, applied.version).to_pylist()
    request = features_pb2.VerifyDatasetRequest(name=project.dataset, version=applied.version)
    reply = project.cluster.call("Features/VerifyDataset", request, features_pb2.VerifyDatasetReply)
    project.client.delete("dataset", project.dataset)
    invariant = Invariant.LOG if spine.deployment else Invariant.TRAINING
    equal(invariant, Counter(row["fee"] for row in rows), Counter(fees), "fees of the examples")
    require(Invariant.ARTIFACTS, reply.identical, "a rebuild differs")
    return {row["fee"]: row for row in rows}

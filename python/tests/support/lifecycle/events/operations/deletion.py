"""Erases entities, and deletes objects to create them again under the same names."""

from __future__ import annotations

from dataclasses import replace

from covey.v1 import serving_pb2

from ...checks import Invariant, equal, rejected
from ...registry import pick
from ..definitions import CARD, SHOP
from ..project import ENTITIES, KEYS, PAYMENT, Project
from ..reference import State
from ..registry import operation
from . import catalog, recording, rows


# An erasure withdraws every dataset that is being built in the project, also those of other sequences.
@operation(1.5, when=lambda state: state.stream, exclusive=True)
def erase_card(project: Project, choice: int) -> None:
    """Also erases the card's logged predictions, and the results that are kept for retries."""
    state, card = project.state, pick(KEYS, choice)
    erased = [call for call in recording.retriable(state) if any(each.card == card for each in call.events)]
    project.client.erase({project.name(CARD): [card]})
    state.erase_card(card)
    for call in erased[:1]:
        with rejected("erased"):
            recording.send(project, call)
    state.calls = [
        call
        for call in state.calls
        if all(each.card != card and each in state.stream for each in call.events)
    ]


def _never_recorded(state: State) -> list[int]:
    ids = {each.id for each in state.stream} - {each.id for each in state.recorded}
    return sorted(ids) if state.is_stored else []


@operation(0.5, when=_never_recorded, exclusive=True)
def erase_event(project: Project, choice: int) -> None:
    state, payment = project.state, pick(_never_recorded(project.state), choice)
    project.client.erase({project.name(PAYMENT): [payment]})
    state.stream = [each for each in state.stream if each.id != payment]


@operation(when=lambda state: len(state.definitions.views) > 1)
def recreate_view(project: Project, choice: int) -> None:
    """The log keeps its values for the shops, but they are those of another definition."""
    state = project.state
    _delete_readers(project)
    project.client.delete("view", project.view(SHOP))
    state.definitions = replace(state.definitions, views=state.definitions.views[:1])
    catalog.add_view(project, choice)


@operation(0.5)
def recreate_stream(project: Project, choice: int) -> None:
    _delete_readers(project)
    _delete_stream(project)
    catalog.declare_stream(project, choice)
    rows.push(project, choice)


@operation(0)
def delete_all(project: Project, _choice: int) -> None:
    """Ends every sequence."""
    state, client = project.state, project.client
    _delete_readers(project)
    _delete_stream(project)
    if state.table:
        project.cluster.cli("source", "remove", project.table)
        project.remove_service(project.table)
        for view in (project.credits, project.table) if state.table.is_stream else (project.table,):
            client.delete("view", view)
    for kind in ENTITIES:
        client.delete("entity", project.name(kind))
    remaining = [edge for edge in client.lineage() if f"/{project.name('')}" in edge[1]]
    equal(Invariant.OUTCOME, remaining, [], "lineage after deletion")
    project.state = State()


def _delete_readers(project: Project) -> None:
    state = project.state
    if state.deployment:
        request = serving_pb2.RemoveDeploymentRequest(name=project.deployment)
        project.cluster.call("Serving/RemoveDeployment", request, serving_pb2.RemoveDeploymentReply)
        project.client.delete("model", project.model)
    project.remove_service(project.service)
    state.deployment, state.calls = None, []


def _delete_stream(project: Project) -> None:
    state = project.state
    if state.is_stored:
        with rejected(project.view(CARD)):
            project.client.delete("view", project.stream)
    for view in state.definitions.views:
        project.client.delete("view", project.view(view.kind))
    if state.is_stored:
        project.client.delete("view", project.stream)

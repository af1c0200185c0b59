"""Deletes objects. A deletion is rejected while the object has dependents."""

from __future__ import annotations

from ..checks import Invariant, equal, rejected
from ..project import ALIAS, KEYS, Project
from ..reference import State
from ..registry import operation, pick
from .serving import remove_deployment


@operation(when=lambda state: state.datasets)
def delete_dataset(project: Project, choice: int) -> None:
    state = project.state
    version = pick(list(state.datasets), choice)
    if version in state.models.values():
        with rejected(project.model):
            project.client.delete("dataset", project.dataset, version)
    else:
        project.client.delete("dataset", project.dataset, version)
        del state.datasets[version]


@operation(when=lambda state: len(state.models) > 1)
def delete_model_version(project: Project, choice: int) -> None:
    state = project.state
    version = pick(list(state.models), choice)
    is_target = state.deployment and state.deployment.target == version
    if is_target or version in state.serving():
        with rejected(ALIAS if is_target else project.deployment):
            project.client.delete("model", project.model, version)
    else:
        project.client.delete("model", project.model, version)
        del state.models[version]


# An erasure withdraws every dataset that is being built in the project, also those of other sequences.
@operation(0.5, when=lambda state: state.events, exclusive=True)
def erase(project: Project, choice: int) -> None:
    """Also erases the datasets, since each has examples of every entity. Model versions keep their pins."""
    state, key = project.state, pick(KEYS, choice)
    project.cluster.cli("feature", "erase", f"--entity={project.key}={key}")
    state.events = [each for each in state.events if each.key != key]
    state.imported = {version: state.pinned(version) for version in state.models}
    state.erased |= state.datasets.keys()
    state.models, state.datasets = dict.fromkeys(state.models, 0), {}
    project.push_labels([key])


@operation(0.5)
def delete_used_definitions(project: Project, _choice: int) -> None:
    with rejected(project.service):
        project.client.delete("view", project.view)
    with rejected(project.view):
        project.client.delete("entity", project.entity)


@operation(0.2)
def delete_all(project: Project, _choice: int) -> None:
    """Ends every sequence. In the middle of one, the same names are then declared again."""
    state, client = project.state, project.client
    if state.deployment:
        remove_deployment(project, project.deployment)
    if state.models:
        client.delete("model", project.model)
    if state.datasets or state.erased:
        client.delete("dataset", project.dataset)
    if state.feed:
        project.cluster.cli("source", "remove", project.feed)
        project.delete_view(project.feed, project.feed)
    project.delete_view(project.view, project.service)
    client.delete("view", project.labels)
    client.delete("entity", project.entity)
    names = (project.entity, project.view, project.service, project.dataset, project.model)
    remaining = [edge for edge in client.lineage() if any(name in edge[1] for name in names)]
    equal(Invariant.OUTCOME, remaining, [], "lineage after deletion")
    project.state = State()

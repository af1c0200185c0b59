"""Restores one view of the stream."""

from __future__ import annotations

import tempfile

import covey

from ...checks import Invariant, equal
from ...registry import pick
from ..invariants import probes
from ..project import Project
from ..registry import operation
from .rows import push


@operation(0.5, when=lambda state: state.stream, exclusive=True)
def restore_view(project: Project, choice: int) -> None:
    """The copy has the history of the original, and has left the stream."""
    state, copy = project.state, project.name("restored")
    kind, requests = pick(state.definitions.views, choice).kind, probes(project)
    expected = [state.features(state.definitions, each)[f"{kind}s__total"] for each in requests]
    with tempfile.TemporaryDirectory() as backups:
        project.cluster.cli("backup", "create", backups)
        project.cluster.cli("restore", backups, f"--only=view/{project.view(kind)}", f"--as={copy}")
    push(project, choice)
    project.client.apply(covey.FeatureService(name=copy, views=[covey.Selection(copy, ["total"])]))
    read = project.client.features(copy, project.rows(requests), as_of="event_time")
    equal(Invariant.RECOUNT, read[f"{copy}__total"].to_pylist(), expected, "the restored view")
    project.remove_service(copy)
    project.client.delete("view", copy)

"""The client's project, and names in it. An object of another project is called `PROJECT.NAME`."""

from __future__ import annotations

from collections.abc import Sequence

from ..definitions import Definition, Namespace, Project, Role, RoleBinding, Training
from ..errors import InvalidError, UnsupportedError
from ..transport import api, effects
from ..transport.access import ALL_PROJECTS
from ..transport.effects import Plan
from ..wire import projects_pb2

# The kinds that belong to the cluster instead of to a project.
CLUSTER_KINDS = (Namespace, Project, Role, RoleBinding)


def local_name(name: str) -> str:
    """A name without its project, as feature names have it."""
    return name.rpartition(".")[2]


def require_support() -> Plan[None]:
    """Rejects a node from before projects, which would act on the default project's objects instead."""
    project = (yield from effects.access()).project
    if project in (None, "default", ALL_PROJECTS):
        return
    yield from require_projects(str(project))


def require_projects(project: str) -> Plan[None]:
    """Rejects a node from before projects, which would ignore the name of this one."""
    try:
        yield from effects.call(api.LIST_PROJECTS, projects_pb2.ListProjectsRequest())
    except UnsupportedError:
        reason = f"project `{project}` cannot be used, because the node does not support projects"
        raise UnsupportedError(reason, "upgrade the cluster, or omit `project` and COVEY_PROJECT") from None


def reject_qualified_names(definitions: Sequence[Definition]) -> Plan[None]:
    """Rejects a definition that names its project, because a project's lists have unqualified names."""
    for each in definitions:
        if isinstance(each, (Namespace, Project, Role, RoleBinding, Training)) or "." not in str(each.name):
            continue
        if (yield from effects.access()).project != ALL_PROJECTS:
            reason = f"{type(each).__name__} `{each.name}` is not a name: it must not contain a dot"
            raise InvalidError(reason, "select the project with covey.connect(..., project=...)")


def is_pending(definitions: Sequence[Definition]) -> Plan[bool]:
    """Whether the definitions create the client's project. Until then, every request in it is rejected."""
    project = (yield from effects.access()).project
    if not any(isinstance(each, Project) and each.name == project for each in definitions):
        return False
    reply = yield from effects.call(api.LIST_PROJECTS, projects_pb2.ListProjectsRequest())
    return all(each.name != project for each in reply.projects)

"""Projects, and the views that they share."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, asdict, dataclass

from ..calls.references import NamespaceName, ProjectName, ViewName
from ..values.arguments import Normalized
from ..wire import projects_pb2
from .roles import Limits


@dataclass(frozen=True, kw_only=True)
class Quota(Limits):
    """Limits that a project's callers share. `stored_rows` and `running_jobs` are cluster-wide."""

    running_jobs: int | None = None


@dataclass(frozen=True)
class Project(Normalized):
    """The owner of a team's objects.

    `namespace` stores them and cannot be changed. `locations` are the path and URL prefixes that its members
    may use in sources and exports.
    """

    name: str
    _: KW_ONLY
    description: str = ""
    namespace: NamespaceName = "default"
    locations: Sequence[str] = ()
    quota: Quota | None = None

    def wire(self) -> projects_pb2.Project:
        """Converts this definition to its protobuf message."""
        limits = asdict(self.quota) if self.quota else {}
        return projects_pb2.Project(
            name=self.name,
            description=self.description,
            namespace=self.namespace,
            locations=self.locations,
            quota=projects_pb2.Quota(**limits) if any(limits.values()) else None,
        )


@dataclass(frozen=True)
class Share(Normalized):
    """Lets other projects read a view. `projects` replaces the previous list; `[]` ends the share."""

    view: ViewName
    projects: Sequence[ProjectName]

    @property
    def name(self) -> str:
        """The view, which identifies the share."""
        return self.view

    def wire(self) -> projects_pb2.Share:
        """Converts this definition to its protobuf message."""
        return projects_pb2.Share(view=self.view, projects=self.projects)

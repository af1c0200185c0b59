"""Custom RBAC roles and role bindings."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, asdict, dataclass

from ..calls.references import ProjectName, RoleName
from ..errors import ArgumentValueError
from ..values.arguments import Normalized
from ..wire import access_pb2 as access


@dataclass(frozen=True)
class Grant(Normalized):
    """Actions that are allowed on objects of these kinds and names."""

    actions: Sequence[str]
    kinds: Sequence[str]
    names: Sequence[str] = ("*",)


@dataclass(frozen=True, kw_only=True)
class Limits:
    """Limits for each caller with a role. They apply per node, except the cluster-wide `stored_rows`."""

    requests_per_second: int | None = None
    bytes_per_second: int | None = None
    in_flight: int | None = None
    stored_rows: int | None = None

    def __post_init__(self) -> None:
        for name, limit in asdict(self).items():
            if limit is not None and limit < 1:
                raise ArgumentValueError(
                    f"{name} is {limit}, which would reject every request", "omit it for no limit"
                )


@dataclass(frozen=True)
class Role(Normalized):
    """A named set of permissions."""

    name: str
    grants: Sequence[Grant]
    _: KW_ONLY
    description: str = ""
    limits: Limits | None = None

    def wire(self) -> access.Role:
        """Converts this definition to its protobuf message."""
        grants = [access.Grant(actions=it.actions, kinds=it.kinds, names=it.names) for it in self.grants]
        limits = access.Limits(**asdict(self.limits)) if self.limits else None
        return access.Role(name=self.name, description=self.description, grants=grants, limits=limits)


@dataclass(frozen=True)
class RoleBinding(Normalized):
    """Grants a role to subjects, written as `user:NAME` or `group:NAME`, optionally in one project."""

    name: str
    role: RoleName
    subjects: Sequence[str]
    _: KW_ONLY
    project: ProjectName | None = None

    def wire(self) -> access.RoleBinding:
        """Converts this definition to its protobuf message."""
        return access.RoleBinding(
            name=self.name, role=self.role, subjects=self.subjects, project=self.project or ""
        )

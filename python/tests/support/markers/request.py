"""Describes a request, and the ways in which it addresses a project's objects."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any

import pyarrow as pa

from .marker import Level, Marker
from .project import Project
from .wire import Fields, Session, encoded, full_route

_COUNTER = itertools.count()


def unique() -> str:
    """A new name. It has no marker, because a request may store it in either project."""
    return f"new{next(_COUNTER)}"


@dataclass
class Target:
    """Gives one request the names and IDs of a project's objects."""

    project: Project
    # The admin's session in that project.
    root: Session
    # `PROJECT.` if names are qualified.
    qualifier: str = ""
    # The caller's own project, if the request refers from there to this one.
    own: Target | None = None
    # The request's spare object, which lasts until a write succeeds.
    spares: list[Any] = field(default_factory=list)
    # Whether the request has addressed an object of this project.
    is_addressed: bool = False
    # The names that the request has used, and those of them that it has made up.
    names: list[str] = field(default_factory=list)
    new_names: list[str] = field(default_factory=list)

    @property
    def home(self) -> Target:
        """Where to create an object that refers to the target. A project's member uses its own project."""
        return self.own or self

    def __getitem__(self, key: str) -> str:
        """The name of a planted object."""
        return self.name(self.project[key])

    def name(self, local: str) -> str:
        self.is_addressed = True
        self.names.append(f"{self.qualifier}{local}")
        return self.names[-1]

    def new(self) -> str:
        self.new_names.append(self.name(unique()))
        return self.new_names[-1]

    def project_name(self) -> str:
        self.is_addressed = True
        return self.project.name

    def id(self, key: str) -> Any:
        self.is_addressed = True
        return self.project.ids[key]

    def prepared(self, create: Callable[[Target], Any]) -> Any:
        """A value that the admin creates with local names, such as a ticket or the ID of a spare object."""
        self.is_addressed = True
        if not self.spares:
            self.spares.append(create(replace(self, qualifier="", own=None)))
        return self.spares[0]

    def spare(self, route: str, fields: Callable[[Target, str], Fields]) -> str:
        """The name of an object that the request may destroy, which the admin creates with this route."""

        def create(local: Target) -> str:
            name = unique()
            local.root.call(route, fields(local, name))
            return name

        return self.name(self.prepared(create))


@dataclass(frozen=True, eq=False)
class Request:
    """A valid request for a route. The sweep sends it as every caller, to both projects."""

    # A gRPC method, whose package `covey.v1` may be omitted, or an HTTP method and a row of the table.
    route: str
    # The message, or a function that returns it or a stream of messages.
    fields: Fields | Callable[[Target], Fields | list[Fields]] = field(default_factory=dict)
    _: KW_ONLY
    # The HTTP path, if it is not the route's template.
    path: str | None = None
    # The levels whose markers the admin must receive.
    shows: Collection[Level] = ()
    # The level that a successful call discloses without readable markers.
    reveals: Level | None = None
    # Why even the admin's call is rejected.
    fails: str = ""
    # Whether it may succeed with the names of another project, by ignoring them or treating them as local.
    filters: bool = False
    # Whether the protocol has qualified names. If not, only project members try them.
    qualifies: bool = True
    # Whether the response may name the classes of a deployment to callers that may predict with it.
    predicts: bool = False
    # Selects the markers that it shows with only a cluster-wide `describe cluster`, which `join` implies.
    of_cluster: Callable[[Marker], bool] | None = None
    # The line of an erasure report that allows the response to have erased values; see `erasure`.
    remains: str = ""

    def row(self, table: Collection[str]) -> str:
        """Its row in the permission table."""
        route = full_route(self.route)
        return route if route in table else route.rpartition(" ")[2]

    def messages(self, target: Target) -> list[Fields]:
        built = self.fields(target) if callable(self.fields) else self.fields
        return built if isinstance(built, list) else [built]


def table(**row: str | float) -> Fields:
    """A table with one row. Integers are timestamps."""
    kinds = {str: "string_value", float: "float64_value", int: "timestamp_micros"}
    columns = [{"name": name, "values": [{kinds[type(value)]: value}]} for name, value in row.items()]
    return {"columns": columns}


def arrow_stream(**row: str | float) -> bytes:
    """The same as an Arrow stream."""
    kinds = {str: pa.string(), float: pa.float64(), int: pa.timestamp("us", "UTC")}
    rows = pa.table({name: pa.array([value], kinds[type(value)]) for name, value in row.items()})
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, rows.schema) as writer:
        writer.write_table(rows)
    return bytes(sink.getvalue().to_pybytes())


def arrow_table(**row: str | float) -> Fields:
    """The same as an Arrow table, which makes the response use Arrow too."""
    return {"arrow": encoded(arrow_stream(**row))}


# The request features. They have no markers, because a response may repeat them.
SENT: dict[str, Any] = {"amount": 1.0, "payee": "sent", "phone": "sent"}


def payment(target: Target) -> dict[str, Any]:
    """A row to read features for, or to score."""
    return {"card": target.project.card(), **SENT}

"""Sends each request as each caller, and collects all leaks and invalid requests."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from .content import embedded, markers_in
from .marker import Caller, Marker
from .project import Project
from .request import Request, Target
from .wire import Exchange, Fields, Session, credentials, full_route

_THREADS = 4
_EXAMPLES_MAX = 6


class Address(Enum):
    """How a request selects a project."""

    OWN = "own project"
    HEADER = "header"
    # A request without names or IDs has the header `*` instead.
    NAME = "qualified name or ID"
    ALL = "all projects"


@dataclass(frozen=True)
class Attempt:
    """One call."""

    request: Request
    caller: Caller
    project: Project
    address: Address
    uses_connect: bool = False

    def __str__(self) -> str:
        protocol = ", Connect" if self.uses_connect else ""
        return f"{self.caller} -> project {self.project.index} ({self.address.value}{protocol})"


@dataclass(frozen=True)
class Sighting:
    """A marker in a response, or in a file that it names, that the request did not contain."""

    attempt: Attempt
    marker: Marker
    # The SHA-256 of the file.
    file: str = ""


class Sweep:
    """The calls to one node, and their results."""

    def __init__(self, root: Session, projects: Sequence[Project]) -> None:
        self._root, self._projects = root, projects
        self.sightings: list[Sighting] = []
        # Examples by request and by kind of problem.
        self.leaks: defaultdict[tuple[Request, str], list[str]] = defaultdict(list)
        self.invalid: defaultdict[tuple[Request, str], list[str]] = defaultdict(list)
        self._downloads: dict[tuple[Caller, str], set[Marker]] = {}
        # By the project that the senders are limited to.
        self._echoes: defaultdict[int | None, set[bytes]] = defaultdict(set)

    def attempts(self, request: Request, callers: Sequence[Caller]) -> Iterator[Attempt]:
        """Each caller addresses both projects, with gRPC and Connect.

        The admins, who have the permissions of all other roles, address the other project in both ways.
        The other callers take turns.
        """
        has_connect = self._root.wire.supports_connect(full_route(request.route))
        for turn, caller in enumerate(callers):
            own = caller.project or 0
            ways = [Address.HEADER]
            if request.qualifies or caller.project is not None:
                ways.append(Address.NAME)
            if caller.role != "admin":
                ways = [ways[(turn + len(request.route)) % len(ways)]]
            addresses = [(own, Address.OWN), *((1 - own, way) for way in ways)]
            for step, (project, address) in enumerate(addresses, turn):
                uses_connect = has_connect and step % 2 == 1
                yield Attempt(request, caller, self._projects[project], address, uses_connect)

    def run(self, series: Iterable[Iterable[Attempt]]) -> None:
        """Makes the attempts of each request in order, and those of different requests concurrently."""
        with ThreadPoolExecutor(_THREADS) as pool:
            list(pool.map(self._run_series, series))

    def _run_series(self, attempts: Iterable[Attempt]) -> None:
        spares: defaultdict[int, list[Any]] = defaultdict(list)
        for attempt in attempts:
            try:
                self._make(attempt, spares[attempt.project.index])
            except Exception as error:  # noqa: PERF203 (one run must report all problems)
                self.invalid[attempt.request, "raises an error"].append(f"{attempt}: {error!r}")

    def _target(self, attempt: Attempt, spares: list[Any]) -> Target:
        project, own = attempt.project, attempt.caller.project
        target = Target(project, replace(self._root, project=project.name), spares=spares)
        if attempt.address is Address.NAME:
            target.qualifier = f"{project.name}."
            if own is not None:
                home = self._projects[own]
                target.own = Target(home, replace(self._root, project=home.name))
        return target

    def _make(self, attempt: Attempt, spares: list[Any]) -> None:
        request, caller = attempt.request, attempt.caller
        target = self._target(attempt, spares)
        messages = request.messages(target)
        if attempt.address is Address.NAME and not target.is_addressed:
            attempt = replace(attempt, address=Address.ALL)
        if attempt.address is Address.NAME:
            self._remember_echoes(caller, target)
        header = {Address.HEADER: attempt.project.name, Address.ALL: "*"}.get(attempt.address, "")
        exchange = self._send(attempt, messages, header)
        if exchange.is_ok:
            spares.clear()

        contents, files = embedded(exchange.messages)
        found = {"": markers_in([*exchange.received, *contents], self._echoes[caller.project])}
        found |= {file["sha256"]: self._download(caller, file) for file in files}
        sent = markers_in([exchange.sent, header.encode()])
        seen = [Sighting(attempt, each, file) for file, markers in found.items() for each in markers - sent]
        self.sightings += seen

        is_foreign = caller.project not in (None, attempt.project.index) and target.is_addressed
        if exchange.is_ok and is_foreign and not request.filters:
            self.leaks[request, "succeeds in another project"].append(str(attempt))
        self._check_leaks(attempt, exchange, seen)
        self._check_validity(attempt, exchange, seen)

    def _remember_echoes(self, caller: Caller, target: Target) -> None:
        """Records the stored forms of qualified names that may be taken as local to the sender's project."""
        names = []
        if caller.project == 0:
            # A dot in an MLflow model name selects no project, and is stored as a dash.
            names = [form for name in target.new_names for form in (name, name.replace(".", "-"))]
        elif caller.project == 1:
            # A job ID or experiment name is local, so its denial is in the project's own audit records.
            names = [f"{self._projects[1].name}.{name}" for name in target.names]
        self._echoes[caller.project].update(name.encode() for name in names)

    def _send(self, attempt: Attempt, messages: list[Fields], header: str) -> Exchange:
        request, wire = attempt.request, self._root.wire
        route, headers = full_route(request.route), credentials(attempt.caller.token, header)
        if " " in route:
            method, template = route.split(" ")
            path = template if request.path is None else request.path
            return wire.http(f"{method} {path}", messages[0], headers)
        if attempt.uses_connect:
            return wire.connect(route, messages[0], headers)
        return wire.grpc(route, messages, headers)

    def _download(self, caller: Caller, file: Fields) -> set[Marker]:
        """What a caller gets when it downloads a file that a response has named."""
        key = (caller, file["sha256"])
        if key not in self._downloads:
            route, headers = full_route("Registry/DownloadArtifact"), credentials(caller.token)
            exchange = self._root.wire.grpc(route, [{"artifact": file}], headers)
            found = markers_in([*exchange.received, *embedded(exchange.messages)[0]])
            self._downloads[key] = found - markers_in([exchange.sent])
        return self._downloads[key]

    def _check_leaks(self, attempt: Attempt, exchange: Exchange, seen: list[Sighting]) -> None:
        request, caller = attempt.request, attempt.caller
        for each in seen:
            if caller.role == "node" and request.of_cluster and request.of_cluster(each.marker):
                continue
            if not caller.may_see(each.marker, in_prediction=request.predicts):
                place = f"file {each.file[:12]}" if each.file else exchange.error[:300] or "the response"
                kind = f"shows {each.marker.level.name} markers"
                self.leaks[request, kind].append(f"{attempt}: {each.marker} in {place}")
        if exchange.is_ok and request.reveals:
            content = Marker(attempt.project.index, request.reveals, "content")
            if not caller.may_see(content):
                self.leaks[request, f"reveals {request.reveals.name} content"].append(str(attempt))

    def _check_validity(self, attempt: Attempt, exchange: Exchange, seen: list[Sighting]) -> None:
        request = attempt.request
        outcome = f"{attempt}: {exchange.status} {exchange.error[:300]}"
        if exchange.is_fault:
            self.invalid[request, "is neither served nor rejected"].append(outcome)
        elif attempt.caller.token != self._root.token:
            return
        elif exchange.is_ok and request.fails:
            self.invalid[request, f"succeeds, but is listed as failing: {request.fails}"].append(outcome)
        elif not exchange.is_ok and not request.fails:
            self.invalid[request, "fails for the admin"].append(outcome)
        elif attempt.address is not Address.ALL:
            shown = {each.marker.level for each in seen if each.marker.project == attempt.project.index}
            for level in set(request.shows) - shown:
                self.invalid[request, f"does not show {level.name} markers to the admin"].append(outcome)


def describe(problems: dict[tuple[Request, str], list[str]]) -> str:
    """Lists the problems, each with the place where its request is defined and some examples."""
    entries = []
    for (request, kind), examples in problems.items():
        code = getattr(request.fields, "__code__", None)
        place = f" ({code.co_filename.rpartition('/')[2]}:{code.co_firstlineno})" if code else ""
        lines = [f"{request.route}{place} {kind}, {len(examples)} times:", *examples[:_EXAMPLES_MAX]]
        entries.append("\n    ".join(lines))
    return "\n".join(sorted(entries))

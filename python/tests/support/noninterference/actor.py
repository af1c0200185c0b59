"""Calls one cluster as one member, and records what the member observes."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from google.protobuf.json_format import MessageToDict

from support import launcher
from support.markers.wire import Exchange, Fields, Session, credentials, encoded, full_route

from .data import SECRET
from .observation import Observer
from .roles import Member

wait_for = partial(launcher.wait_for, timeout=120, poll=0.05)


@dataclass(frozen=True)
class Step:
    """Identifies a call in both clusters."""

    member: str
    scenario: str
    route: str
    # Counts the scenario's calls of this route.
    number: int

    def __str__(self) -> str:
        return f"{self.member}: {self.scenario}: {self.route} #{self.number}"


@dataclass
class Transcript:
    """The results of the workload in one cluster."""

    observations: dict[Step, Any] = field(default_factory=dict)
    # The errors of permitted calls, and of calls that were neither served nor rejected.
    failures: dict[Step, str] = field(default_factory=dict)
    # The calls that returned a secret string which they did not send, even in a field that may differ.
    disclosures: list[Step] = field(default_factory=list)


class Actor:
    """A member at work."""

    def __init__(self, member: Member, token: str, root: Session, lake: Path, transcript: Transcript) -> None:
        self.member = member
        # The cluster admin's session in the member's project, for waiting and for preparations.
        self.root = root
        # The project's location.
        self.directory = lake / member.project
        # The member whose objects this one uses if it may not create them.
        self.colleague = self
        self.scenario = ""
        # A node may not select a project.
        self._headers = credentials(token, "" if member.role == "node" else member.project)
        self._transcript = transcript
        self._observer = Observer(self._download, lake.parent)
        self._created: set[str] = set()
        self._calls: Counter[tuple[str, str]] = Counter()

    def new(self, key: str, by: Collection[str]) -> str:
        """The name for an object that these roles may create."""
        if self.member.role in by:
            self._created.add(key)
        return f"{self.member.name}_{key}"

    def __getitem__(self, key: str) -> str:
        """The name of the member's object, or else of its colleague's."""
        return f"{(self if key in self._created else self.colleague).member.name}_{key}"

    def call(self, route: str, by: Collection[str], /, **fields: object) -> Fields | None:
        """Makes a call that must succeed for these roles. Returns the last message, or None for an error."""
        return self.stream(route, by, [fields])

    def stream(self, route: str, by: Collection[str], messages: list[Fields]) -> Fields | None:
        route, wire = full_route(route), self.root.wire
        if " " in route:
            exchange = wire.http(route, messages[0], self._headers)
        else:
            exchange = wire.grpc(route, messages, self._headers)
        step = self._record(route, self._observer.exchange(route, exchange))
        if exchange.is_fault or (self.member.role in by and not exchange.is_ok):
            self._transcript.failures[step] = f"{exchange.status} {exchange.error}"
        if SECRET.encode() not in exchange.sent and SECRET.encode() in b"".join(exchange.received):
            self._transcript.disclosures.append(step)
        if not exchange.is_ok:
            return None
        if exchange.messages:
            return MessageToDict(exchange.messages[-1], preserving_proto_field_name=True)
        return dict(json.loads(exchange.received[0])) if exchange.received[0].startswith(b"{") else {}

    def upload(self, name: str, content: bytes, by: Collection[str]) -> Fields:
        """Returns the file's manifest. The admin uploads it if the member may not."""
        route, fields = "Registry/UploadArtifact", {"name": name, "data": encoded(content)}
        return self.call(route, by, **fields) or dict(self.root.call(route, fields))

    def read_files(self, directory: Path) -> None:
        """Observes an export."""
        files = sorted(directory.rglob("*.parquet"))
        self._record("exported files", [self._observer.content(file.read_bytes()) for file in files])

    def require(self, by: Collection[str], *, succeeded: bool, outcome: object) -> None:
        """Records the outcome of background work, which must succeed for these roles."""
        step = self._record("background work", succeeded)
        if self.member.role in by and not succeeded:
            self._transcript.failures[step] = str(outcome)

    def _record(self, route: str, observation: object) -> Step:
        self._calls[self.scenario, route] += 1
        step = Step(self.member.name, self.scenario, route, self._calls[self.scenario, route])
        self._transcript.observations[step] = observation
        return step

    def _download(self, artifact: Fields) -> Exchange:
        route = full_route("Registry/DownloadArtifact")
        return self.root.wire.grpc(route, [{"artifact": artifact}], self._headers)

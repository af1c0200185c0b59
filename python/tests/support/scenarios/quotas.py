"""A node with authentication, for projects that have quotas."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import covey
from support.callers import Caller
from support.launcher import Node, enable_auth, running

CARD = covey.Entity(name="card", join_keys={"id": "int64"})


@dataclass
class Scenario:
    """A node that requires authentication."""

    directory: Path
    node: Node
    tokens: dict[str, str]

    def caller(self, name: str) -> Caller:
        return Caller(self.node.endpoint, self.tokens[name])

    def add_project(self, name: str, quota: covey.Quota | None = None) -> Caller:
        self.set_quota(name, quota)
        self.tokens[name] = self.caller("root").create_token(name, "engineer", name).token
        return self.caller(name)

    def set_quota(self, name: str, quota: covey.Quota | None) -> None:
        with self.caller("root").connect() as root:
            root.apply(covey.Project(name=name, locations=[str(self.directory / "lake")], quota=quota))

    def quota(self, name: str) -> dict[str, tuple[int | None, int | None]]:
        shown = json.loads(self.caller(name).run("project", "show", name, "--output", "json"))
        return {row["quota"]: (row["used"], row["limit"]) for row in shown["quota"]}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    directory = tmp_path_factory.mktemp("quotas")
    (directory / "lake").mkdir()
    with running(directory / "node", f"--allow-source={directory / 'lake'}") as node:
        yield Scenario(directory, node, enable_auth(node.endpoint))

"""Two projects that use the same names on one node."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import covey
from support.callers import Caller
from support.launcher import enable_auth
from support.scenarios.risk_model import deploy_first_version

# The other project. Its name must not reach a member of `risk`.
MARKER = "marker"
RULE = {"name": "slow", "watch": "latency", "limit": 1, "repeatMicros": 3_600_000_000}


@dataclass(frozen=True)
class Teams:
    root: Caller
    risk: Caller
    other: Caller
    lake: Path


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    """Both projects have gone from definitions to a monitored deployment named `risk`."""
    directory = tmp_path_factory.mktemp("teams")
    lake = directory / "lake"
    for name in ("risk", "risky", MARKER):
        (lake / name).mkdir(parents=True)
    options = [word for name in ("risk", "risky", MARKER) for word in ("--allow-source", str(lake / name))]
    with covey.start(directory / "node", timeout=60, options=options) as client:
        assert client.node
        root = Caller(client.node.endpoint, enable_auth(client)["root"])
        members = []
        for number, name in enumerate(("risk", MARKER)):
            root.call("Projects/ApplyProject", project={"name": name, "locations": [str(lake / name)]})
            member = root.create_token(f"team-{number}", "engineer", name)
            with member.connect() as team:
                deploy_first_version(team)
                team.apply(covey.Monitor(name="drift", deployment="risk", window="1d"))
                team.predict("risk", {"id": [1], "amount": [5.0]})
            member.call("Alerting/ApplyAlertRule", rule=RULE)
            member.call("Tracking/CreateRun")
            members.append(member)
        yield Teams(root, members[0], members[1], lake)

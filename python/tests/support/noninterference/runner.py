"""Builds the two clusters, and runs scenarios in both."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path
from typing import TypeAlias

import covey
from support.callers import token_fields
from support.launcher import enable_auth, run
from support.markers.wire import Session, Wire

from . import generated, projects
from .actor import Actor, Step, Transcript
from .observation import differences
from .roles import ANALYST, PROJECTS, Member

Scenarios: TypeAlias = Sequence[Callable[[Actor], None]]
# Each gets the admin of a project and the variant.
Setups: TypeAlias = Sequence[Callable[[Actor, int], None]]

SETUPS: Setups = (projects.fill_project, generated.fill_project)


@dataclass(frozen=True)
class Result:
    """What happened in one cluster."""

    members: Transcript
    # The cluster admin's reads of the secrets.
    admin: Transcript
    # From the node's protobuf descriptors.
    rpcs: set[str]
    built_in_roles: set[str]


def run_in_both(
    directory: Path, members: Sequence[Member], scenarios: Scenarios, setups: Setups = SETUPS
) -> list[Result]:
    with ThreadPoolExecutor() as pool:
        return list(
            pool.map(
                lambda variant: _run(directory / str(variant), variant, members, scenarios, setups), (0, 1)
            )
        )


def compare(first: Transcript, second: Transcript) -> dict[Step, list[str]]:
    """The differences of each step that has any."""
    one, other = first.observations, second.observations
    return {
        step: found for step in one | other if (found := list(differences(one.get(step), other.get(step))))
    }


def _run(
    directory: Path, variant: int, members: Sequence[Member], scenarios: Scenarios, setups: Setups
) -> Result:
    lake = directory / "lake"
    for project in PROJECTS:
        (lake / project).mkdir(parents=True)
    run("init", "--data-dir=node", "--groups=1", "--replication-factor=1", directory=directory)
    options = ["--allow-source", str(lake), "--allow-export", str(lake), "--allow-job-commands"]
    with covey.start(directory / "node", timeout=60, options=options) as client:
        assert client.node
        with closing(Wire(client.node.endpoint)) as wire:
            root = Session(wire, enable_auth(client)["root"])
            roles = {role["name"] for role in root.call("Access/ListRoles")["roles"]}
            result = Result(Transcript(), _set_up(root, lake, variant, setups), set(wire.methods), roles)
            actors = [_admit(member, root, lake, result.members) for member in members]
            for actor in actors:
                actor.colleague = next(it for it in actors if it.member.project == actor.member.project)
            for scenario, actor in product(scenarios, actors):
                actor.scenario = scenario.__name__
                scenario(actor)
            return result


def _set_up(root: Session, lake: Path, variant: int, setups: Setups) -> Transcript:
    transcript = Transcript()
    root.call("Access/ApplyRole", {"role": ANALYST})
    for project in PROJECTS:
        root.call("Projects/ApplyProject", {"project": {"name": project, "locations": [str(lake / project)]}})
    for setup, project in product(setups, PROJECTS):
        admin = Member("admin", project, is_cluster_wide=True)
        setup(Actor(admin, root.token, replace(root, project=project), lake, transcript), variant)
    assert not transcript.failures, transcript.failures
    return transcript


def _admit(member: Member, root: Session, lake: Path, transcript: Transcript) -> Actor:
    secret, limit = os.urandom(32), "" if member.is_cluster_wide else member.project
    root.call("Access/CreateToken", token_fields(member.name, member.role, limit, secret))
    return Actor(member, f"covey_{secret.hex()}", replace(root, project=member.project), lake, transcript)

"""What a deployment serves through a protected alias changes only with two people."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.launcher import cli, wait_until
from support.scenarios.approvals import Team, start_team
from support.scenarios.deployments import deploy, register

import covey

LIVE_YAML = "kind: Deployment\nname: filed\nmodel: filed\nversion: 2\n"


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    yield from start_team(tmp_path_factory.mktemp("approvals"))


def protect(team: Team, name: str, **options: Any) -> covey.Deployment:
    """Deploys version 1 through a protected alias, and registers version 2."""
    deployment = deploy(team.boss, name, **options)
    register(team.boss, name)
    team.boss.protect_alias(name, "live")
    return deployment


def version(team: Team, name: str) -> int:
    return team.boss.predict(name, {"amount": 3.0}).version


def test_one_person_cannot_change_what_is_served(team: Team) -> None:
    deployment, eve = protect(team, "alone"), team.eve
    eve.set_alias("alone", "mine", 2)
    for changed in (
        replace(deployment, alias=None, version=2),
        replace(deployment, alias="mine"),
        replace(deployment, fallback=covey.Fallback(value=0.0)),
        replace(deployment, outputs=[covey.Output("decision", "'approve'")]),
        replace(deployment, rollout=covey.Rollout([(0.0, None)])),
    ):
        with pytest.raises(covey.Error, match="protected through alias `alone@live`"):
            eve.apply(changed)
    with pytest.raises(covey.StateError, match="protected"):
        eve.rollback("alone", to=2)
    with pytest.raises(covey.StateError, match="protected"):
        eve.delete("deployment", "alone")
    with pytest.raises(covey.StateError):
        eve.delete("model", "alone", 1)
    assert "protected" in team.post("eve", "/v2/repository/models/alone/unload", {})[1]
    rename = {"name": "alone", "new_name": "renamed"}
    assert team.post("eve", "/api/2.0/mlflow/registered-models/rename", rename)[0] == 400
    assert team.post("eve", "/api/2.0/mlflow/registered-models/delete", {"name": "alone"}, "DELETE")[0] == 400

    eve.apply(replace(deployment, queue_limit=7, log_predictions=True))
    assert version(team, "alone") == 1
    team.boss.unprotect_alias("alone", "live")
    eve.delete("deployment", "alone")


def test_an_approval_allows_exactly_one_change_to_another_person(team: Team) -> None:
    deployment = protect(team, "paired")
    pinned = replace(deployment, alias=None, version=2)
    team.boss.approve_deployment(pinned)
    pending = {"deployment": "paired", "approved_by": "boss", "action": "apply", "version": 2}
    assert pending in team.bob.deployment_approvals().to_pylist()
    spare = team.cli("boss", "token create spare --role engineer")["token"]
    assert team.local.node
    with covey.connect(team.local.node.endpoint, token=spare, timeout=60) as second_token:
        for client in (team.boss, second_token):
            with pytest.raises(covey.Error, match="count as one person"):
                client.apply(pinned)
    with pytest.raises(covey.Error, match="approved a different change"):
        team.bob.apply(replace(pinned, version=1))
    team.bob.apply(pinned)
    wait_until(lambda: version(team, "paired") == 2)
    assert pending not in team.bob.deployment_approvals().to_pylist()
    with pytest.raises(covey.StateError, match="not protected"):
        team.eve.approve_deployment("paired", "delete")
    with pytest.raises(covey.InvalidError, match="action is None"):
        team.eve.approve_deployment("paired")


def test_the_cli_approves_the_command_that_another_user_runs(team: Team, tmp_path: Path) -> None:
    protect(team, "filed")
    team.cli("eve", "rollback filed --to 2 --approve")
    shown = team.cli("bob", "deploy show filed")
    assert (shown["approved_by"], shown["approved_change"]) == ("eve", "roll back to version 2")
    team.cli("bob", "rollback filed --to 2")
    assert version(team, "filed") == 2

    team.cli("eve", "deploy filed --version 2 --approve")
    team.cli("eve", "deploy remove filed --approve")
    assert team.cli("bob", "deploy show filed")["approved_change"] == "remove"
    file = tmp_path / "filed.yaml"
    file.write_text(LIVE_YAML)
    team.cli("eve", f"deploy apply -f {file} --approve filed")
    assert team.cli("bob", f"apply -f {file}")[0]["name"] == "filed"


def test_a_rollout_is_aborted_by_one_person_and_promoted_by_two(team: Team) -> None:
    protect(team, "staged", rollout=covey.Rollout([(0.0, None)]))
    team.eve.approve_alias("staged", "live", 2)
    team.bob.set_alias("staged", "live", 2)
    assert team.bob.rollout("staged", "abort")["stage"] == "rolled_back"
    for action in ("retry", "promote_fully"):
        with pytest.raises(covey.StateError, match="protected"):
            team.bob.rollout("staged", action)
        team.eve.approve_deployment("staged", action)
        team.bob.rollout("staged", action)
    wait_until(lambda: version(team, "staged") == 2)


def test_a_token_moves_an_alias_that_its_creator_approved(team: Team) -> None:
    protect(team, "released")
    team.boss.approve_alias("released", "live", 2)
    token = team.cli("boss", "token create release --role engineer")["token"]
    cli(team.local, "model", "alias", "set", "released", "live", "2", "--token", token)
    wait_until(lambda: version(team, "released") == 2)


def test_an_unprotected_member_alias_does_not_move_alone(team: Team) -> None:
    for _ in range(2):
        register(team.boss, "backup", alias="live")
    protect(team, "mixed", fallback=covey.Fallback(member=covey.Member("backup", alias="live")))
    with pytest.raises(covey.StateError, match="deployment `mixed`, which is protected"):
        team.eve.set_alias("backup", "live", 1)
    team.eve.set_alias("backup", "other", 1)

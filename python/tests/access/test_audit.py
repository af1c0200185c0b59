"""The audit log names the real operation, object and user, whatever the protocol."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.launcher import start_in, wait_until
from support.manual import Shell
from support.scenarios.approvals import Team, add_token, call, start_team
from support.scenarios.deployments import register
from support.scenarios.risk_model import CARDS, deploy_first_version, train

import covey

MLFLOW = "/api/2.0/mlflow"


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    yield from start_team(tmp_path_factory.mktemp("audit"))


def records(team: Team, filters: str = "", user: str = "boss") -> list[dict[str, Any]]:
    return list(team.cli(user, f"audit list {filters}"))


def summary(team: Team, filters: str) -> set[tuple[str, str, str]]:
    return {(each["operation"], each["object"], each["outcome"]) for each in records(team, filters)}


def test_changes_have_their_operation_object_and_user(team: Team) -> None:
    deploy_first_version(team.boss)
    train(team.eve, "live")
    alias = {"name": "risk", "alias": "live", "version": "1"}
    assert team.post("bob", f"{MLFLOW}/registered-models/alias", alias)[0] == 200
    moves = [each for each in records(team, "--object model/risk") if each["operation"] == "set alias"]
    senders = [(each["by"], each["proved_by"]) for each in moves]
    assert senders == [("boss", "job"), ("eve", "job"), ("bob", "token")]
    assert moves[1]["detail"].startswith("live to version 2 (by job ")
    assert moves[2]["detail"] == "live to version 1"

    created = team.post("bob", f"{MLFLOW}/experiments/create", {"name": "tuning"})[1]
    run = json.loads(team.post("bob", f"{MLFLOW}/runs/create", json.loads(created))[1])["run"]["info"]
    assert team.post("bob", f"{MLFLOW}/runs/delete", {"run_id": run["run_id"]})[0] == 200
    operations = {each["operation"] for each in records(team, "--object experiment/tuning")}
    assert operations >= {"create experiment", "create run", "delete run"}

    add_token(team, "newcomer", "viewer")
    (token,) = records(team, "--object access/token:newcomer")
    assert (token["operation"], token["by"], token["detail"]) == ("create token", "boss", "role viewer")
    assert all(each["broken"] is None for each in team.cli("boss", "audit verify"))


def test_a_protected_alias_fails_a_job_and_records_attempts_and_approvers(team: Team) -> None:
    team.boss.protect_alias("risk", "guarded")
    with pytest.raises(covey.StateError, match="covey model alias approve risk guarded"):
        train(team.eve, "guarded")
    team.eve.approve_alias("risk", "guarded", 1)
    with pytest.raises(covey.StateError, match="another person must make it"):
        team.eve.set_alias("risk", "guarded", 1)
    team.bob.set_alias("risk", "guarded", 1)
    expected = {
        ("eve", "denied", "guarded to version 1 (rejected by the two-person rule)"),
        ("bob", "done", "guarded to version 1 (approved by eve)"),
    }

    def recorded() -> set[tuple[str, str, str]]:
        return {
            (each["by"], each["outcome"], each["detail"]) for each in records(team, "--object model/risk")
        }

    wait_until(lambda: expected <= recorded())


def test_denials_logins_and_backups_are_recorded_once(team: Team, tmp_path: Path) -> None:
    for name, role in {"reader": "viewer", "leaver": "viewer", "copier": "admin"}.items():
        add_token(team, name, role)
    team.cli("boss", "token revoke leaver")
    team.tokens["stranger"] = f"covey_{'ab' * 32}"
    for user in ("leaver", "leaver", "stranger"):
        assert call(team, user, "Cluster/GetStatus", {})[0] == 401
    assert call(team, "reader", "Registry/SetAlias", {"model": "risk", "alias": "live"})[0] == 403

    # The service, not the permission table, denies this.
    people = replace(CARDS, name="people", entity="person", columns=[covey.Column("email", "string")])
    marked = replace(people, columns=[covey.Column("email", "string", pii=True)])
    team.boss.apply(covey.Entity(name="person", join_keys={"person": "int64"}), marked)
    with pytest.raises(covey.PermissionDeniedError):
        team.eve.apply(people)
    team.cli("copier", f"backup create {tmp_path / 'copy'}")

    wait_until(lambda: ("backup", "cluster", "done") in summary(team, "--by copier"))
    wait_until(lambda: ("apply catalog", "view/people", "denied") in summary(team, "--by eve"))
    wait_until(lambda: records(team, "--by reader"))
    (denial,) = records(team, "--by reader")
    assert (denial["operation"], denial["object"], denial["times"]) == ("set alias", "model/risk", 1)
    logins = records(team, "--operation login")
    assert sum(each["times"] for each in logins if each["by"] == "leaver") == 2
    reasons = {(each["by"], each["detail"]) for each in logins}
    assert {("leaver", "revoked token"), ("anonymous", "unknown token")} <= reasons
    everything = json.dumps(records(team))
    assert not any(token.removeprefix("covey_") in everything for token in team.tokens.values())


def test_a_project_admin_reads_only_the_records_of_that_project(team: Team) -> None:
    for project in ("ads", "loans"):
        assert call(team, "boss", "Projects/ApplyProject", {"project": {"name": project}})[0] == 200
        add_token(team, f"{project}-admin", "admin", project)
        assert call(team, f"{project}-admin", "Registry/CreateModel", {"name": "rank"})[0] == 200
    add_token(team, "ads-engineer", "engineer", "ads")

    own = {"project/ads", "model/ads.rank"}
    assert {each["object"] for each in records(team, user="ads-admin")} == own
    assert {each["object"] for each in records(team, "--project ads")} == own
    assert len(records(team, "--project ads --object model/rank", "ads-admin")) == 1
    assert len(records(team, "--object model/rank", "ads-admin")) == 1
    assert records(team, "--project loans", "ads-admin") == []
    newest = json.loads(call(team, "ads-admin", "Audit/ListNewestAudit", {})[1])["records"]
    assert {each["object"] for each in newest} == own
    protection = {"model": "rank", "alias": "live"}
    for method, request in {"Audit/ListNewestAudit": {}, "Registry/ProtectAlias": protection}.items():
        status, message = call(team, "ads-engineer", method, request)
        assert status == 403
        assert "if held in project `ads`" in message
    wait_until(lambda: ("protect alias", "model/ads.rank", "denied") in summary(team, "--project ads"))


def test_a_token_and_its_creator_are_one_person_in_a_project(team: Team) -> None:
    assert call(team, "boss", "Projects/ApplyProject", {"project": {"name": "pair"}})[0] == 200
    add_token(team, "pair-ci", "engineer", "pair")
    assert team.local.node
    with covey.connect(team.local.node.endpoint, token=team.tokens["pair-ci"], timeout=60) as client:
        register(client, "paired")
        team.cli("boss", "model alias protect paired best --project pair")
        team.cli("boss", "model alias approve paired best 1 --project pair")
        with pytest.raises(covey.StateError, match="count as one person"):
            client.set_alias("paired", "best", 1)
    team.cli("eve", "model alias set paired best 1 --project pair")


def test_a_restored_cluster_records_its_restore(shell: Shell) -> None:
    start_in(shell, 1, "--init audited")
    backup = shell.json("covey backup create backups")["backup"]
    shell.kill(0)
    shell.run("rm -r n1 && USER=ops covey restore backups --data-dir n1")
    start_in(shell, 1)
    (record,) = shell.json("covey audit list --operation restore")
    assert (record["by"], record["object"], record["detail"]) == ("ops", "cluster", f"backup {backup}")
    shell.run("covey audit verify")

"""Auditors, erasers and project admins do their tasks, and nothing else."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.scenarios.approvals import Team, add_token, call, start_team
from support.scenarios.risk_model import deploy_first_version

import covey


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    for started in start_team(tmp_path_factory.mktemp("delegated")):
        for project in ("ads", "loans"):
            started.boss.apply(covey.Project(name=project))
            add_token(started, f"{project}-admin", "admin", project)
        yield started


def connect(team: Team, user: str, project: str | None = None) -> covey.Client:
    assert team.local.node
    return covey.connect(team.local.node.endpoint, token=team.tokens[user], project=project, timeout=60)


def may(team: Team, user: str, action: str, target: str) -> bool:
    status, reply = call(team, "boss", "Access/CanI", {"as": user, "action": action, "object": target})
    assert status == 200, reply
    return bool(json.loads(reply).get("allowed"))


def test_an_auditor_reads_the_log_unless_a_custom_role_has_that_name(team: Team) -> None:
    add_token(team, "officer", "auditor")
    for command in ("audit list", "audit verify", "auth roles", "token list"):
        assert team.cli("officer", command)
    for action, target in (("read", "view/cards"), ("alter", "access"), ("describe", "pipeline/custom")):
        assert not may(team, "token:officer", action, target)

    team.boss.apply(covey.Role(name="auditor", grants=[covey.Grant(["read"], ["view"])]))
    assert may(team, "token:officer", "read", "view/cards")
    assert call(team, "officer", "Audit/VerifyAudit", {})[0] == 403
    assert not team.boss.get("role", "auditor")["built_in"]
    team.cli("boss", "token revoke officer")
    team.boss.delete("role", "auditor")
    assert team.boss.get("role", "auditor")["built_in"]


def test_an_eraser_only_erases_and_only_in_its_project(team: Team) -> None:
    deploy_first_version(team.boss)
    add_token(team, "privacy", "eraser")
    add_token(team, "ads-privacy", "eraser", "ads")
    add_token(team, "default-privacy", "eraser", "default")
    for user, project in (("ads-privacy", "default"), ("ads-privacy", "*"), ("default-privacy", "*")):
        with connect(team, user, project) as outsider, pytest.raises(covey.PermissionDeniedError):
            outsider.erase({"id": [1]})
    add_token(team, "onlooker", "viewer")
    with connect(team, "onlooker", "default") as viewer, pytest.raises(covey.Error, match="role `eraser`"):
        viewer.erase({"id": [1]})
    team.cli("default-privacy", "feature erase --entity id=1 --rewrite-datasets --suppress-pushes")
    team.cli("privacy", "feature erase --entity id=2 --project *")
    assert [bool(team.boss.erase({"id": [it]}, dry_run=True).erased) for it in (1, 2, 3)] == [
        False,
        False,
        True,
    ]
    for action, target in (("read", "view/cards"), ("alter", "view/cards"), ("alter", "deployment/risk")):
        assert not may(team, "token:privacy", action, target)
    assert call(team, "privacy", "Features/RemoveSuppressions", {})[0] == 403


def test_a_project_admin_adds_and_removes_members(team: Team, tmp_path: Path) -> None:
    path = tmp_path / "team.yaml"
    for project in ("loans", "ads"):
        fields = {"name": "team", "role": "engineer", "project": project, "subjects": [f"user:{project}"]}
        path.write_text(json.dumps({"kind": "RoleBinding", **fields}))
        for change in ("create", "unchanged"):
            assert team.cli(f"{project}-admin", f"plan -f {path}")[0]["change"] == change
            team.cli(f"{project}-admin", f"apply -f {path}")
    assert may(team, "ads", "read", "view/ads.cards")
    assert not may(team, "ads", "read", "view/loans.cards")
    assert "loans" not in json.dumps(team.cli("ads-admin", "auth bindings"))

    binding = covey.RoleBinding(name="team", role="engineer", project="ads", subjects=["user:next"])
    team.boss.apply(binding, replace(binding, name="founders", subjects=["user:first"]))
    assert not may(team, "ads", "read", "view/ads.cards")
    with connect(team, "ads-admin") as admin:
        admin.apply(replace(binding, name="founders", subjects=["user:second"]))
        admin.delete("role_binding", "team")
        audited = {each.object for each in admin.audit("access")}
    assert audited == {"access/binding:ads.team", "access/binding:founders"}
    assert [it for it in ("next", "first", "second") if may(team, it, "read", "view/ads.cards")] == ["second"]
    assert may(team, "loans", "read", "view/loans.cards")


def test_a_project_admin_changes_nothing_outside_the_project(team: Team) -> None:
    runner = covey.Role(name="runner", grants=[covey.Grant(["run"], ["job"])])
    team.boss.apply(runner, covey.RoleBinding(name="roots", role="admin", subjects=["user:root"]))
    own = covey.RoleBinding(name="roots", role="admin", project="ads", subjects=["user:guest"])
    with connect(team, "ads-admin") as admin:
        for denied in (replace(own, project=""), replace(own, project="loans"), replace(own, role="runner")):
            assert admin.plan(denied)[0].action == "reject"
            with pytest.raises(covey.PermissionDeniedError):
                admin.apply(denied)
        with pytest.raises(covey.PermissionDeniedError):
            admin.delete("role_binding", "roots")
        with pytest.raises(covey.InvalidError):
            admin.apply(replace(own, name="loans.team"))
        assert admin.plan(own)[0].action == "create"
        admin.apply(own)
    assert may(team, "root", "alter", "access")
    assert not may(team, "guest", "alter", "access")
    add_token(team, "ads-engineer", "engineer", "ads")
    with connect(team, "ads-engineer") as engineer:
        for client in (engineer, team.eve):
            with pytest.raises(covey.PermissionDeniedError):
                client.apply(own)
            with pytest.raises(covey.PermissionDeniedError):
                client.plan(own)
            with pytest.raises(covey.PermissionDeniedError):
                client.list("role_binding")

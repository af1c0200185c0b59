"""Creating, planning and deleting projects, and the checks that span several groups."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest
from support.callers import Caller
from support.launcher import enable_auth, run

import covey

KEY = {"name": "card_id", "dataType": "DATA_TYPE_STRING"}
AMOUNT = {"name": "amount", "dataType": "DATA_TYPE_FLOAT64"}


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Caller]:
    with covey.start(tmp_path_factory.mktemp("projects") / "node", timeout=60) as client:
        assert client.node
        yield Caller(client.node.endpoint, enable_auth(client)["root"])


def names(caller: Caller) -> list[str]:
    return [project["name"] for project in caller.call("Projects/ListProjects")["projects"]]


def test_a_project_is_deleted_only_when_it_is_empty_and_can_then_be_created_again(root: Caller) -> None:
    assert "which does not exist" in root.fails(400, "Registry/CreateModel", name="hr.churn")
    root.call("Projects/ApplyProject", project={"name": "hr"})
    member = root.create_token("hr-team", "admin", "hr")
    member.call("Registry/CreateModel", name="churn")
    assert names(member) == ["hr"]
    member.fails(403, "Projects/DeleteProject", name="hr")

    assert "model `hr.churn`" in root.fails(400, "Projects/DeleteProject", name="hr")
    member.call("Definitions/DeleteModel", name="churn")
    assert "token `hr-team`" in root.fails(400, "Projects/DeleteProject", name="hr")
    root.call("Access/RevokeToken", name="hr-team")
    root.call("Projects/DeleteProject", name="hr")
    assert "hr" not in names(root)
    assert "which does not exist" in root.fails(400, "Registry/CreateModel", name="hr.churn")

    root.call("Projects/ApplyProject", project={"name": "hr"})
    assert names(root)[0] == "default"
    assert "hr" in names(root)


def test_locations_need_permission_on_the_cluster(root: Caller) -> None:
    grant = {"actions": ["alter"], "kinds": ["project"], "names": ["*"]}
    root.call("Access/ApplyRole", role={"name": "founder", "grants": [grant]})
    founder = root.create_token("founder", "founder")
    founder.call("Projects/ApplyProject", project={"name": "lake"})
    project = {"name": "lake", "locations": ["s3://lake/"]}
    assert "alter cluster" in founder.fails(403, "Projects/ApplyProject", project=project)
    root.call("Projects/ApplyProject", project=project)
    founder.call("Projects/ApplyProject", project={**project, "description": "same locations"})


def test_a_plan_covers_new_projects_and_their_shares(root: Caller) -> None:
    definitions: dict[str, object] = {
        "projects": [{"name": "risk"}, {"name": "ads"}],
        "entities": [{"name": "risk.card", "joinKeys": [KEY]}],
        "views": [{"name": "risk.cards", "entity": "risk.card", "columns": [AMOUNT]}],
        "services": [{"name": "ads.offers", "views": [{"view": "risk.cards"}]}],
    }
    *valid, service = root.call("Definitions/CheckDefinitions", **definitions)["refusals"]
    assert valid == [""] * 4
    assert "is not shared with project `ads`" in service

    definitions["shares"] = [{"view": "risk.cards", "projects": ["ads"]}]
    changes = root.call("Definitions/PlanDefinitions", **definitions)["changes"]
    assert [change.get("action") for change in changes] == ["create"] * 6
    assert "risk" not in names(root)


def test_only_experiments_with_runs_keep_a_project_and_one_error_names_all_kinds(root: Caller) -> None:
    root.call("Projects/ApplyProject", project={"name": "lab"})
    lab = replace(root, project="lab")
    for name in ("Covey", "empty", "used"):
        lab.call("Tracking/CreateExperiment", name=name)
    for name in ("Covey", "used"):
        lab.call("Tracking/CreateRun", experiment=name)
    lab.call("Registry/CreateModel", name="churn")
    error = root.fails(400, "Projects/DeleteProject", name="lab")
    assert "model `lab.churn`: it is also used by experiment `lab.used`;" in error
    listed = lab.call("Tracking/ListExperiments")["experiments"]
    assert {"Covey", "empty", "used"} <= {each["name"] for each in listed}
    lab.call("Definitions/DeleteModel", name="churn")
    root.run("experiment", "delete", "used", "--project", "lab")
    root.call("Projects/DeleteProject", name="lab")
    assert "lab" not in names(root)


def test_the_name_of_a_revoked_token_is_reported_as_such(root: Caller) -> None:
    root.create_token("old", "viewer")
    root.call("Access/RevokeToken", name="old")
    result = run("token", "create", "old", "--role=viewer", "--token", root.token, on=root.endpoint, code=1)
    assert "token `old` exists already, and is revoked" in result.stderr

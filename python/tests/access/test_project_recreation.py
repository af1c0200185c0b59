"""A project or view inherits nothing from a deleted one with its name, whose data stays protected."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.callers import Caller
from support.launcher import cli, enable_auth, run, wait_until

import covey

USERS = pd.DataFrame({"user_id": [1, 2, 3], "salary": [10.0, 20.0, 30.0], "event_time": "2025-01-01"})
ALL = [10, 20, 30]


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Caller]:
    with covey.start(tmp_path_factory.mktemp("recreation") / "node", timeout=60) as client:
        assert client.node
        yield Caller(client.node.endpoint, enable_auth(client)["root"])


@pytest.fixture
def unsecured(tmp_path: Path) -> Iterator[Caller]:
    """A node without authentication, whose backups `covey.start` can open."""
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert client.node
        yield Caller(client.node.endpoint, cli(client, "token", "create", "root", "--role=admin")["token"])


@pytest.fixture
def file(tmp_path: Path) -> str:
    USERS.to_csv(tmp_path / "users.csv", index=False)
    return f"--file={tmp_path / 'users.csv'}"


def connect(caller: Caller, project: str) -> covey.Client:
    return covey.connect(caller.endpoint, token=caller.token, project=project, timeout=60)


def create(root: Caller, project: str, *, pii: bool = False) -> None:
    if project != "default":
        root.call("Projects/ApplyProject", project={"name": project})
    columns = [covey.Column("salary", "float64", pii=pii)]
    with connect(root, project) as client:
        client.apply(
            covey.Entity(name="user", join_keys={"user_id": "int64"}),
            covey.FeatureView(name="users", entity="user", columns=columns),
        )


def delete(root: Caller, project: str) -> None:
    root.call("Definitions/DeleteView", name=f"{project}.users")
    root.call("Definitions/DeleteEntity", name=f"{project}.user")
    root.call("Projects/DeleteProject", name=project)


def salaries(caller: Caller, project: str) -> list[float | None]:
    query = "select salary from users order by user_id"
    return [
        row["salary"] for row in json.loads(caller.run("sql", query, "--project", project, "--output=json"))
    ]


def test_suppression_entries_pii_marks_and_producers_do_not_pass(root: Caller, file: str) -> None:
    def feature(*words: str) -> str:
        return root.run("feature", *words, "--project=pilot", "--output=json")

    create(root, "pilot", pii=True)
    feature("push", "users", file, "--producer=nightly")
    for user in (2, 3):
        feature("erase", f"--entity=user_id={user}", "--suppress-pushes")
    delete(root, "pilot")

    create(root, "pilot")
    team = root.create_token("pilot-team", "engineer", "pilot")
    feature("push", "users", file, "--producer=nightly")
    assert salaries(team, "pilot") == ALL
    with team.connect() as client:
        client.apply(covey.FeatureService(name="pay", views=[covey.Selection("users")]))
        assert client.features("pay", USERS)["users__salary"].to_pylist() == ALL
        spine = USERS[["user_id"]].assign(event_time=pd.Timestamp("2025-02-01", tz="UTC"))
        assert sorted(client.build_dataset("pay", spine, service="pay").to_pandas()["users__salary"]) == ALL
    assert json.loads(feature("suppression", "remove", "--entity=user_id=2"))["removed"] == 0

    # The new project's own erasures apply, each at its own level.
    feature("erase", "--entity=user_id=2")
    feature("erase", "--entity=user_id=3", "--suppress-pushes")
    feature("push", "users", file)
    assert salaries(team, "pilot") == [10, 20]


@pytest.mark.parametrize("project", ["default", "shop"])
@pytest.mark.parametrize("flags", ["", "--producer=nightly", "--producer=till --first-sequence=1"])
def test_a_recreated_view_stores_a_repeated_push(root: Caller, file: str, project: str, flags: str) -> None:
    for _ in range(2):
        create(root, project)
        root.run("feature", "push", "users", file, f"--project={project}", *flags.split())
        stored = salaries(root, project)
        with connect(root, project) as client:
            client.delete("view", "users")
        assert stored == ALL


def test_sequence_numbers_outlast_a_load_and_a_new_declaration(
    root: Caller, file: str, tmp_path: Path
) -> None:
    create(root, "kept")
    push = ("feature", "push", "users", "--project=kept")
    numbered = (*push, file, "--producer=till", "--first-sequence=1")
    root.run(*numbered)
    USERS[:1].to_csv(tmp_path / "first.csv", index=False)
    root.run(*push, f"--file={tmp_path / 'first.csv'}", "--replace")
    create(root, "kept", pii=True)
    root.run(*numbered)
    assert salaries(root, "kept") == [10]


def test_a_reused_token_name_starts_with_no_stored_rows(root: Caller) -> None:
    grant = {"actions": ["write", "describe"], "kinds": ["view", "entity"], "names": ["*"]}
    role = {"name": "feeder", "grants": [grant]}
    for rows in (3, 2, 3):
        create(root, "metered")
        # Without a limit the node caches no count, so the rejection below reads the stored one.
        root.call("Access/ApplyRole", role=role)
        with root.create_token("feed", "feeder", "metered").connect() as client:
            assert client.push("users", USERS[:rows]).accepted == rows
            root.call("Access/ApplyRole", role={**role, "limits": {"storedRows": 4}})
            with pytest.raises(covey.StateError, match=f"is at {rows} rows"):
                client.push("users", USERS.assign(salary=1.0))
        root.call("Access/RevokeToken", name="feed")
        delete(root, "metered")


def test_a_restore_honors_the_erasures_of_the_deleted_project(
    unsecured: Caller, file: str, tmp_path: Path
) -> None:
    root = unsecured
    create(root, "trial")
    root.run("feature", "push", "users", file, "--project=trial")
    root.run("backup", "create", str(tmp_path / "first"))
    root.run("feature", "erase", "--entity=user_id=2", "--suppress-pushes", "--project=trial")
    delete(root, "trial")
    create(root, "trial")
    root.run("feature", "push", "users", file, "--project=trial")
    root.run("backup", "create", str(tmp_path / "second"))
    erased = str(tmp_path / "erased.list")
    root.run("feature", "suppression", "export", erased)
    root.run("feature", "suppression", "import", erased)
    assert salaries(root, "trial") == ALL

    for backup, expected in (("first", [10, 30]), ("second", ALL)):
        directory = tmp_path / f"{backup}-node"
        run("restore", tmp_path / backup, f"--data-dir={directory}", f"--suppression-list={erased}")
        with covey.start(directory, timeout=60) as client:
            assert client.node
            assert salaries(replace(root, endpoint=client.node.endpoint), "trial") == expected


def test_roles_tokens_quotas_and_audit_records_do_not_pass(root: Caller) -> None:
    root.call("Projects/ApplyProject", project={"name": "lab", "quota": {"storedRows": 1}})
    former = root.create_token("lab-first", "admin", "lab")
    former.create_token("ci", "viewer", "lab")
    former.call("Registry/CreateModel", name="confidential")
    former.call("Definitions/DeleteModel", name="confidential")
    grant = {"actions": ["read"], "kinds": ["view", "column"], "names": ["lab.*"]}
    root.call("Access/ApplyRole", role={"name": "partner", "grants": [grant]})
    root.create_token("partner", "partner")
    for token in ("lab.ci", "lab-first"):
        root.call("Access/RevokeToken", name=token)
    root.call("Projects/DeleteProject", name="lab")

    assert "`lab.*` in role `partner`" in root.fails(400, "Projects/ApplyProject", project={"name": "lab"})
    root.call("Access/RevokeToken", name="partner")
    assert "quota" not in root.call("Projects/ApplyProject", project={"name": "lab"})
    former.fails(401, "Registry/ListModels")
    admin = root.create_token("lab-second", "admin", "lab")
    assert [token["name"] for token in admin.call("Access/ListTokens")["tokens"]] == ["lab-second"]
    admin.create_token("ci", "viewer", "lab").call("Registry/ListModels")
    assert "confidential" in root.run("audit", "list", "--project=lab")
    assert "confidential" not in admin.run("audit", "list")


def test_values_that_another_project_has_logged_stay_masked(root: Caller, file: str, tmp_path: Path) -> None:
    create(root, "hr", pii=True)
    root.call("Projects/ApplyProject", project={"name": "ads"})
    root.run("feature", "push", "users", file, "--project=hr")
    root.call("Projects/ShareView", share={"view": "hr.users", "projects": ["ads"]})
    with connect(root, "ads") as ads:
        for name, feature, service in (
            ("pay", "users__salary", covey.FeatureService(name="pay", views=[covey.Selection("hr.users")])),
            ("own", "size", covey.FeatureService(name="own", request={"size": "float64"})),
        ):
            ads.apply(service)
            rows = pd.DataFrame({feature: [0.0, 1.0]})
            ads.log_model(LinearRegression().fit(rows, [0, 1]), name=name, service=name, example=rows)
        ads.apply(covey.Deployment(name="live", model="pay", version=1, log_predictions=True))
        ads.predict("live", USERS[["user_id"]], ids=["a", "b", "c"])
        ads.drift("live", flush=True)
        ads.apply(covey.Deployment(name="live", model="own", version=1, log_predictions=True))
        wait_until(lambda: ("deployment/live", "model/pay@1") not in ads.lineage("deployment/live"))
        ads.delete("model", "pay")
        ads.delete("service", "pay")
    delete(root, "hr")
    create(root, "hr")
    for caller, expected in ((root, ALL), (root.create_token("ads-team", "engineer", "ads"), [])):
        path = tmp_path / f"{len(expected)}.parquet"
        caller.run("predictions", "export", "live", "--project=ads", f"--file={path}")
        assert sorted(pd.read_parquet(path)["users__salary"].dropna()) == expected

"""Audit records show the changed fields of a definition, without secrets."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.launcher import cli, enable_auth, run
from support.scenarios.risk_model import deploy_first_version

import covey

DEFINITIONS = """\
{kind: Project, name: ads, description: banners}
---
{kind: Project, name: web}
---
{kind: Entity, name: holder, description: people, join_keys: [{name: holder_id, type: string}]}
---
kind: FeatureView
name: holders
entity: holder
columns: [{name: email, type: string, pii: true}, {name: age, type: int64}]
---
{kind: Share, view: holders, projects: [ads]}
---
{kind: FeatureService, name: profile, description: online, views: [{view: holders}]}
---
kind: Deployment
name: fraud
model: fraud
alias: champion
outputs: [{name: declined, expression: prediction > 0.7}]
---
{kind: Monitor, name: drift, deployment: fraud, window: 1d}
---
{kind: AlertRule, name: slow, watch: latency, above: 50ms, for: 30s}
---
{kind: Role, name: support, grants: [{actions: [read], kinds: [view]}]}
---
{kind: RoleBinding, name: admins, role: admin, subjects: ["user:a"]}
"""
# The details of the records that have arguments, by changed field.
DETAILS = {
    "projects": "with [ads, web]",
    "window": "drift",
    "subjects": "role admin for user:b",
    "outputs[declined].expression": (
        "fraud@champion; ~ outputs[declined].expression: prediction > 0.7 -> prediction > 1"
    ),
}


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    lake = str(tmp_path_factory.getbasetemp())
    options = ["--allow-job-commands", "--allow-source", lake, "--allow-backup", lake]
    with covey.start(tmp_path_factory.mktemp("changes") / "node", timeout=60, options=options) as started:
        yield started


@pytest.fixture
def admin(client: covey.Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[covey.Client]:
    """Enables authentication, which custom jobs need."""
    assert client.node
    monkeypatch.setenv("COVEY_TOKEN", enable_auth(client)["root"])
    with covey.connect(client.node.endpoint, timeout=60) as connected:
        yield connected
    cli(client, "auth", "disable")


def submit(client: covey.Client, directory: Path, definitions: str, command: str = "apply") -> Any:
    (directory / "definitions.yaml").write_text(definitions)
    return cli(client, command, "-f", str(directory / "definitions.yaml"))


def audit_output(client: covey.Client, *words: str) -> str:
    return run("audit", *words, on=client).stdout


def last_changes(client: covey.Client, of: str) -> dict[str, tuple[str, str]]:
    return [each.changes for each in client.audit(of) if each.changes][-1]


@pytest.mark.parametrize(
    ("of", "edit", "expected"),
    [
        ("project/ads", ("banners", "video"), ("description", "banners", "video")),
        ("entity/holder", ("people", "firms"), ("description", "people", "firms")),
        ("view/holders", (", pii: true", ""), ("columns[email].pii", "true", "")),
        ("view/holders", ("[ads]", "[ads, web]"), ("projects", "ads", "ads, web")),
        ("service/profile", ("online", "batch"), ("description", "online", "batch")),
        (
            "deployment/fraud",
            ("0.7", "1"),
            ("outputs[declined].expression", "prediction > 0.7", "prediction > 1"),
        ),
        ("deployment/fraud", ("1d", "2d"), ("window", "1d", "2d")),
        ("cluster/alert-rule:slow", ("30s", "5m"), ("lasts", "30s", "5m")),
        ("access/role:support", ("[view]", "[view, column]"), ("grants[0].kinds", "view", "view, column")),
        ("access/binding:admins", ("user:a", "user:b"), ("subjects", "user:a", "user:b")),
    ],
)
def test_every_output_has_the_fields_of_the_plan(
    client: covey.Client, tmp_path: Path, of: str, edit: tuple[str, str], expected: tuple[str, str, str]
) -> None:
    submit(client, tmp_path, DEFINITIONS)
    field, before, after = expected
    fields, edited = [{"field": field, "before": before, "after": after}], DEFINITIONS.replace(*edit)
    assert [it["fields"] for it in submit(client, tmp_path, edited, "plan") if it.get("fields")] == [fields]
    known = len(client.audit(of))
    submit(client, tmp_path, edited)
    assert [it.changes for it in client.audit(of)[known:] if it.changes] == [{field: (before, after)}]
    exported = [json.loads(line) for line in audit_output(client, "export", "--object", of).splitlines()]
    for records in (exported, cli(client, "audit", "list", "--object", of)):
        assert [it["changes"] for it in records if it["changes"]][-1] == fields
    line = f"~ {field}: {before} -> {after}" if after else f"- {field}: {before}"
    if field == "projects":
        line = f"with [{after}]"
    assert [it["detail"] for it in exported[known:] if it["changes"]] == [DETAILS.get(field, line)]
    table = audit_output(client, "list", "--object", of)
    assert max(row.count(line) for row in table.splitlines()) == 1


def test_a_detail_keeps_its_text_unless_it_is_cut_off(client: covey.Client) -> None:
    members = [f"user:member{number}@example.org" for number in range(20)]
    for limit, added in ((100, []), (200, ["user:outsider"])):
        client.apply(covey.Deployment(name="queued", model="absent", alias="live", queue_limit=limit))
        client.apply(covey.RoleBinding(name="crowd", role="viewer", subjects=members + added))
    assert [it.detail for it in client.audit("deployment/queued") if it.changes] == ["absent@live"] * 2
    created, updated = (it.detail for it in client.audit("access/binding:crowd"))
    assert updated.startswith(created)
    assert "user:outsider" in updated


def test_creation_order_and_deletion_are_shown(client: covey.Client) -> None:
    outputs = [covey.Output("low", "prediction < 1"), covey.Output("high", "prediction > 2")]
    deployment = covey.Deployment(name="sorted", model="absent", alias="live", outputs=outputs)
    client.apply(deployment)
    assert last_changes(client, "deployment/sorted")["model"] == ("", "absent")
    client.apply(replace(deployment, outputs=outputs[::-1]))
    assert last_changes(client, "deployment/sorted") == {"outputs.order": ("low, high", "high, low")}
    client.delete("deployment", "sorted")
    assert last_changes(client, "deployment/sorted")["model"] == ("absent", "")


def test_objects_that_a_plan_does_not_compare_have_changes(client: covey.Client, tmp_path: Path) -> None:
    deploy_first_version(client)
    assert last_changes(client, "model/risk") == {"aliases[live]": ("", "1")}
    assert last_changes(client, "job")["model"] == ("", "risk")
    assert "service" in last_changes(client, "dataset")
    cli(client, "audit", "keep", "730d")
    assert last_changes(client, "access") == {"audit_kept": ("400d", "730d")}
    (tmp_path / "in").mkdir()
    for number in (1, 2):
        source = f"{{kind: Source, name: lake, view: holders, from: {tmp_path}/in, every: {number}h}}"
        submit(client, tmp_path, f"{DEFINITIONS}---\n{source}")
        schedule = ("nightly", str(tmp_path / "out"), "--cron", "0 0 29 2 *", "--keep", str(number))
        cli(client, "backup", "schedule", "set", *schedule, "--plaintext")
    assert last_changes(client, "cluster/source:lake") == {"every": ("1h", "2h")}
    assert last_changes(client, "cluster/backup-schedule:nightly") == {"keep": ("1", "2")}


def test_a_changed_secret_is_reported_without_its_value(
    client: covey.Client, admin: covey.Client, tmp_path: Path
) -> None:
    for secret in ("s3cret-old", "s3cret-new"):
        (tmp_path / "train.sh").write_text(f"echo {secret}")
        program = {
            "command": ["sh", "train.sh", f"--key={secret}"],
            "files": ["train.sh"],
            "environment": {"KEY": secret, "SAME": "s3cret"},
        }
        names = {"name": "custom", "model": "custom", "alias": "live", "dataset": "custom"}
        pipeline = {
            "kind": "Pipeline",
            **names,
            "holdout": "1d",
            "cooldown": "1d",
            "gate": {"metric": "auc"},
            "run": program,
        }
        submit(client, tmp_path, json.dumps(pipeline))
        admin.apply(covey.Project(name="hooked", locations=[f"https://hooks.example/{secret}"]))
    changed = ("(hidden)", "(hidden, changed)")
    assert last_changes(admin, "pipeline/custom") == {
        "run.command": tuple(f"sh, train.sh, {each}" for each in changed),
        "run.environment[KEY]": changed,
        "run.files[train.sh]": changed,
    }
    assert last_changes(admin, "project/hooked")["locations"][1] == "https://hooks.example/(hidden, changed)"
    assert "s3cret" not in audit_output(client, "export")


@pytest.mark.parametrize(("members", "is_truncated"), [(20, False), (999, True)])
def test_a_long_list_does_not_hide_a_change(client: covey.Client, members: int, is_truncated: bool) -> None:
    subjects = [f"user:member{number:050}" for number in range(members)]
    binding = covey.RoleBinding(name=f"all{members}", role="viewer", subjects=subjects)
    client.apply(binding)
    client.apply(replace(binding, subjects=[*subjects, "user:outsider"]))
    of = f"access/binding:{binding.name}"
    created, updated = client.audit(of)
    assert created.changes_truncated == updated.changes_truncated == is_truncated
    assert 0 < len(created.changes["subjects"][1]) < 40_000
    before, after = (set(each.split(", ")) - {""} for each in updated.changes["subjects"])
    assert before ^ after == {"user:outsider"}
    assert "user:outsider" in audit_output(client, "list", "--object", of)
    assert all(each["broken"] is None for each in cli(client, "audit", "verify"))

"""Work records its owner, pauses with an alert when the owner loses access, and can be transferred."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
from support import launcher
from support.callers import Caller, alerts
from support.launcher import cli, create_certificates, running, tls_options, wait_until
from support.manual import commands
from support.scenarios.risk_model import LIVE, deploy_first_version, scores

import covey

TRANSFER = "Access/TransferOwner"
PIPELINE = {
    "name": "nightly",
    "model": "risk",
    "alias": "live",
    "dataset": "risk",
    "algorithm": "gradient_boosting",
    "holdoutMicros": 86_400_000_000,
    "gateMetric": "auc",
}


@dataclass(frozen=True)
class Scenario:
    root: Caller
    files: Path

    def team(self, project: str) -> Caller:
        """Creates a project whose engineer `PROJECT-ci` owns a pipeline, a source and a deployment."""
        lake = self.files / project
        self.root.call("Projects/ApplyProject", project={"name": project, "locations": [str(lake)]})
        member = self.root.create_token(f"{project}-ci", "engineer", project)
        with member.connect() as client:
            deploy_first_version(client)
        declare(member, lake)
        return member


def declare(caller: Caller, lake: Path) -> None:
    lake.mkdir(exist_ok=True)
    caller.call("Monitoring/ApplyPipeline", pipeline=PIPELINE)
    source = {"name": "feed", "view": "cards", "from": str(lake), "everyMicros": 1_000_000}
    caller.call("Sources/ApplySource", source=source)


def add_file(lake: Path, card: int) -> None:
    staged = lake.parent / "staged"
    staged.write_text(f"id,cap,age,event_time\n{card},5,1,2025-02-01T00:00:00Z\n")
    staged.rename(lake / f"{card}.csv")


def run(caller: Caller, words: str) -> Any:
    return json.loads(caller.run(*words.split(), "--output", "json") or "null")


def owners(caller: Caller) -> dict[str, tuple[str, str]]:
    listed = caller.call("Access/ListOwners").get("objects", [])
    return {it["kind"]: (it.get("owner", ""), it["state"]) for it in listed}


def all_three(owner: str, state: str = "active") -> dict[str, tuple[str, str]]:
    return dict.fromkeys(("pipeline", "source", "deployment"), (owner, state))


def findings(caller: Caller, severity: str) -> dict[str, str]:
    found = [it for it in caller.call("Cluster/Examine")["findings"] if it["topic"] == "owners"]
    return {it["subject"]: it["what"] for it in found if it["severity"] == f"SEVERITY_{severity}"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    """The default project's objects are from before authentication was enabled."""
    files = tmp_path_factory.mktemp("files")
    options = ["--allow-source", str(files), "--allow-backup", str(files), "--allow-job-commands"]
    with covey.start(tmp_path_factory.mktemp("owners") / "node", timeout=60, options=options) as client:
        assert client.node
        root = Caller(
            client.node.endpoint, cli(client, "token", "create", "root", "--role", "admin")["token"]
        )
        deploy_first_version(client)
        declare(root, files / "default")
        assert "covey auth enable" in root.fails(400, TRANSFER, ownerless=True)
        cli(client, "auth", "enable", "--token", root.token)
        yield Scenario(root, files)


def test_objects_without_an_owner_keep_running_and_are_listed_until_adopted(cluster: Scenario) -> None:
    root, subjects = cluster.root, {"pipeline/nightly", "source/feed", "deployment/risk"}
    declare(root, cluster.files / "default")
    add_file(cluster.files / "default", 1)
    wait_until(lambda: run(root, "source show feed")["rows"] == 1)
    assert {f"{it['kind']}/{it['name']}" for it in run(root, "upgrade status")["ownerless"]} == subjects
    assert set(findings(root, "NOTICE")) == subjects
    assert not findings(root, "WARNING")
    assert len(run(root, "owner transfer --ownerless --dry-run")) == 3
    assert owners(root) == all_three("", "ownerless")
    run(root, "owner transfer --ownerless")
    assert owners(root) == all_three("token:root")
    assert not run(root, "upgrade status")["ownerless"]
    assert not findings(root, "NOTICE")


def test_a_revoked_owner_pauses_its_work_with_an_alert_until_one_transfer(cluster: Scenario) -> None:
    root, lake = cluster.root, cluster.files / "ads"
    cluster.team("ads")
    mate = root.create_token("ads-next", "engineer", "ads")
    declare(mate, lake)
    mate.call("Monitoring/ApplyPipeline", pipeline={**PIPELINE, "seed": 2})
    with mate.connect() as client:
        client.apply(replace(LIVE, log_predictions=False))
        for kind in ("pipeline", "source", "deploy", "job"):
            assert {it["owner"] for it in run(mate, f"{kind} list")} == {"token:ads-ci"}, kind
        assert "expires at" in findings(mate, "NOTICE")["source/feed"]
        before = scores(client)

        revoked = launcher.run("token", "revoke", "ads-ci", "--token", root.token, on=root.endpoint)
        assert "source `ads.feed` is paused" in revoked.stderr
        add_file(lake, 1_000)
        wait_until(lambda: alerts(mate) == {"pipeline/nightly", "source/feed"})
        assert set(findings(mate, "WARNING")) == alerts(mate)
        outsider = replace(root.create_token("outsider", "admin", "default"), project="*")
        assert not alerts(outsider)
        assert "ads" not in json.dumps(run(outsider, "owner list"))
        source = run(mate, "source show feed")
        assert (source["state"], source["rows"]) == ("paused", 0)
        assert "revoked" in client.get("pipeline", "nightly")["paused_reason"]
        assert client.list_owners()["state"].to_pylist() == ["paused", "paused", "active"]
        assert scores(client) == before

        moved = client.transfer_owner(from_owner="token:ads-ci")
    assert moved["name"].to_pylist() == ["nightly", "feed", "risk"]
    assert owners(mate) == all_three("token:ads-next")
    wait_until(lambda: run(mate, "source show feed")["rows"] == 1)
    wait_until(lambda: not root.call("Alerting/ListAlertRules").get("rules"))
    assert "from token:ads-ci to token:ads-next" in root.run("audit", "list", "--by", "ads-next")


@pytest.mark.long
def test_a_scheduled_run_waits_for_a_transfer_and_is_then_caught_up(cluster: Scenario) -> None:
    root = cluster.root
    cluster.team("cron")
    mate = root.create_token("cron-next", "engineer", "cron")

    def runs(pipeline: str) -> Any:
        return mate.call("Monitoring/ListPipelineRuns", pipeline=pipeline).get("runs", [])

    # Both are due once. The second has an owner with access, so its run shows that the time has passed.
    due = datetime.now(timezone.utc) + timedelta(seconds=65)
    for name in ("nightly", "witness"):
        schedule = {"cron": f"{due.minute} * * * *"}
        mate.call("Monitoring/ApplyPipeline", pipeline={**PIPELINE, "name": name, "schedule": schedule})
    root.call("Access/RevokeToken", name="cron-ci")
    # `wait_until` allows only a minute.
    time.sleep(max(0, due.replace(second=0).timestamp() - time.time()))
    wait_until(lambda: runs("witness") and "pipeline/nightly" in alerts(mate))
    assert not runs("nightly")

    run(mate, "owner transfer --from token:cron-ci")
    wait_until(lambda: runs("nightly"))
    assert [it["asOfMicros"] for it in runs("nightly")] == [it["asOfMicros"] for it in runs("witness")]
    wait_until(lambda: not alerts(mate))


def apply_file(caller: Caller, lake: Path) -> str:
    """Applies the definitions of a team with the CLI, and returns the warnings."""
    pipeline = {key: PIPELINE[key] for key in ("name", "model", "alias", "dataset", "algorithm")}
    documents = [
        {"kind": "Source", "name": "feed", "view": "cards", "from": str(lake), "every": "1s"},
        {"kind": "Pipeline", **pipeline, "holdout": "1d", "cooldown": "1d", "gate": {"metric": "auc"}},
        {"kind": "Deployment", "name": "risk", "model": "risk", "alias": "live"},
    ]
    file = lake.with_suffix(".yaml")
    file.write_text("\n---\n".join(map(json.dumps, documents)))
    return launcher.run("apply", "-f", file, "--token", caller.token, on=caller.endpoint).stderr


def test_applying_with_a_rotated_token_takes_over_and_says_so(cluster: Scenario) -> None:
    root = cluster.root
    lake = cluster.files / "turn"
    cluster.team("turn")
    second = root.create_token("turn-2", "engineer", "turn")
    assert "owner" not in apply_file(second, lake)
    root.call("Access/RevokeToken", name="turn-ci")
    invalid = {"name": "feed", "view": "cards", "from": str(lake), "rename": {"a": "absent"}}
    second.fails(400, "Sources/ApplySource", source={**invalid, "everyMicros": 1_000_000})
    assert owners(second)["source"] == ("token:turn-ci", "paused")

    assert apply_file(second, lake).count("has passed from owner `token:turn-ci` to `token:turn-2`") == 3
    assert owners(second) == all_three("token:turn-2")
    add_file(lake, 1_000)
    wait_until(lambda: run(second, "source show feed")["rows"] == 1)
    assert "owner" not in apply_file(second, lake)

    # A new location is first checked against the owner, and only then found to be invalid.
    third = root.create_token("turn-3", "engineer", "turn")
    root.call("Access/RevokeToken", name="turn-2")
    (lake / "moved").mkdir()
    moved = {"name": "feed", "view": "cards", "from": str(lake / "moved"), "everyMicros": 1_000_000}
    third.fails(400, "Sources/ApplySource", source=moved)
    assert owners(third)["source"] == ("token:turn-2", "paused")
    assert "source `feed` has passed" in apply_file(third, lake)
    assert owners(third) == all_three("token:turn-3")


def test_a_pipeline_that_would_gain_pii_stays_paused_with_a_warning(cluster: Scenario) -> None:
    root = cluster.root
    lake = cluster.files / "pay"
    cluster.team("pay")
    admin = root.create_token("pay-admin", "admin", "pay")
    with admin.connect() as client:
        salary = covey.Column("salary", "float64", pii=True)
        client.apply(covey.FeatureView(name="wages", entity="card", columns=[salary]))
    root.call("Access/RevokeToken", name="pay-ci")
    warnings = apply_file(admin, lake)
    assert "pipeline `nightly` stays paused" in warnings
    assert "wages__salary" in warnings
    assert owners(admin) == {
        "pipeline": ("token:pay-ci", "paused"),
        "source": ("token:pay-admin", "active"),
        "deployment": ("token:pay-ci", "active"),
    }
    apply_file(root.create_token("pay-2", "engineer", "pay"), lake)
    assert owners(admin)["pipeline"] == ("token:pay-2", "active")


def test_setting_a_backup_schedule_with_a_rotated_token_takes_it_over(cluster: Scenario) -> None:
    root = cluster.root
    words = ["backup", "schedule", "set", "rotated", str(cluster.files / "rotated")]
    words += ["--cron", "0 3 1 6 *", "--plaintext"]
    root.create_token("keeper", "admin").run(*words)
    root.call("Access/RevokeToken", name="keeper")
    warnings = launcher.run(*words, "--token", root.token, on=root.endpoint).stderr
    listed = owners(root)
    run(root, "backup schedule remove rotated")
    assert "has passed from owner `token:keeper`" in warnings
    assert listed["backup-schedule"] == ("token:root", "active")


def test_a_transfer_lends_no_permissions_and_changes_all_or_nothing(cluster: Scenario) -> None:
    root, member = cluster.root, cluster.team("hr")
    admin, viewer = (root.create_token(f"hr-{role}", role, "hr") for role in ("admin", "viewer"))
    everything = {"fromOwner": "token:hr-ci"}
    member.fails(403, TRANSFER, toOwner="token:hr-admin", **everything)
    assert len({admin.fails(403, TRANSFER, toOwner=f"token:{it}", **everything) for it in ("root", "x")}) == 1
    admin.fails(403, TRANSFER, toOwner="user:ada", **everything)
    admin.fails(404, TRANSFER, objects=["deployment/default.risk"])
    viewer.fails(403, TRANSFER, objects=["deployment/risk"])
    assert "nothing was transferred" in admin.fails(403, TRANSFER, toOwner="token:hr-viewer", **everything)
    assert owners(member) == all_three("token:hr-ci")

    admin.create_token("bot", "engineer")
    assert "use `token:hr.bot`" in admin.fails(400, TRANSFER, toOwner="token:bot", **everything)
    assert "hr.bot" not in member.fails(403, TRANSFER, toOwner="token:bot", **everything)
    run(admin, "owner transfer --from token:hr-ci --to token:hr.bot")
    assert owners(member) == all_three("token:hr.bot")

    # The pipeline passes its check, and the source outside the project's locations does not.
    (cluster.files / "outside").mkdir()
    source = {"name": "hr.far", "view": "hr.cards", "from": str(cluster.files / "outside")}
    root.call("Sources/ApplySource", source={**source, "everyMicros": 1_000_000})
    both = ["pipeline/hr.nightly", "source/hr.far"]
    assert "alter cluster" in root.fails(403, TRANSFER, objects=both, toOwner="token:hr-ci")
    assert owners(member)["pipeline"] == ("token:hr.bot", "active")


def test_a_backup_schedule_follows_the_roles_of_its_owner_and_a_restore_keeps_it(
    cluster: Scenario, tmp_path: Path
) -> None:
    root, backups = cluster.root, str(cluster.files / "backups")

    def schedule() -> Any:
        return run(root, "backup schedule list")[0]

    def bind(role: str) -> None:
        root.call("Access/ApplyRoleBinding", binding={"name": "ops", "role": role, "subjects": ["user:ops"]})

    root.run("backup", "schedule", "set", "daily", backups, "--cron", "0 3 1 6 *", "--plaintext")
    wait_until(lambda: schedule()["state"] == "ok")
    assert schedule()["owner"] == "token:root"
    denial = root.create_token("night", "operator").fails(403, TRANSFER, objects=["backup-schedule/daily"])
    assert ("these would: `admin`" in denial, "engineer" in denial) == (True, False)
    bind("admin")
    run(root, "owner transfer backup-schedule/daily --to user:ops")
    bind("operator")
    assert "`user:ops` may not read" in root.fails(403, "Cluster/RunBackupSchedule", name="daily")
    # A new destination makes a backup due.
    root.run("backup", "schedule", "set", "daily", f"{backups}-2", "--cron", "0 3 1 6 *", "--plaintext")
    wait_until(lambda: alerts(root) == {"backup-schedule/daily"})
    assert (schedule()["state"], schedule()["newest"]) == ("paused", "")
    bind("admin")
    wait_until(lambda: schedule()["state"] == "ok")

    expected = run(root, "owner list")
    run(root, "backup schedule remove daily")
    launcher.run("restore", f"{backups}-2", "--data-dir", tmp_path / "copy")
    with covey.start(tmp_path / "copy", timeout=60, options=["--without-authentication"]) as restored:
        assert cli(restored, "owner", "list") == expected


def test_a_transferred_job_outlives_its_submitter_and_needs_an_owner_with_its_role(cluster: Scenario) -> None:
    root, done = cluster.root, cluster.files / "done"
    script = f"until [ -e {done} ]; do sleep 0.1; done"
    submitter = root.create_token("submitter", "admin")
    submitter.call("Training/SubmitJob", id="long", spec={"run": {"command": ["sh", "-c", script]}})
    wait_until(lambda: run(root, "job show long")["state"] == "running")
    grant = {"actions": ["run", "alter", "describe"], "kinds": ["job"], "names": ["*"]}
    root.call("Access/ApplyRole", role={"name": "runner", "grants": [grant]})
    assert "role `admin`" in root.create_token("runner", "runner").fails(403, TRANSFER, objects=["job/long"])
    run(root, "owner transfer --from token:submitter")
    root.call("Access/RevokeToken", name="submitter")
    assert owners(root)["job"] == ("token:root", "active")
    done.touch()
    wait_until(lambda: run(root, "job show long")["state"] == "succeeded")
    root.fails(404, TRANSFER, objects=["job/long"])


def test_a_model_loaded_by_an_inference_client_has_an_owner(cluster: Scenario) -> None:
    member = cluster.team("triton")
    member.call("Serving/RemoveDeployment", name="risk")
    loader = cluster.root.create_token("loader", "engineer", "triton")
    assert loader.send("v2/repository/models/risk/load", {})[0] == 200
    assert owners(member)["deployment"] == ("token:loader", "active")


def test_a_user_owns_work_through_the_groups_of_its_certificate(tmp_path: Path) -> None:
    files = create_certificates(tmp_path)
    launcher.run("cert", "create-client", "ada", "--group=ops", directory=tmp_path)
    ca = files / "ca.crt"
    with running(tmp_path / "node", *tls_options(files), f"--allow-backup={tmp_path}/b") as node:
        token = cli(node.endpoint, "token", "create", "root", "--role=admin", "--ca", ca)["token"]
        cli(node.endpoint, "auth", "enable", "--token", token, "--ca", ca)
        with covey.connect(node.endpoint, ca=ca, token=token) as root:
            root.apply(covey.RoleBinding(name="ops", role="admin", subjects=["group:ops"]))
            words = f"backup schedule set daily {tmp_path}/b --plaintext"
            words += f" --cert {files}/ada.crt --key {files}/ada.key"
            cli(node.endpoint, *words.split(), "--ca", ca, "--cron", "0 3 * * *")
            assert root.list_owners("user:ada")["state"].to_pylist() == ["active"]
            root.delete("role_binding", "ops")
            assert root.list_owners("user:ada")["state"].to_pylist() == ["paused"]


@pytest.mark.parametrize(
    ("fields", "status", "error"),
    [
        ({}, 400, "exactly one"),
        ({"objects": ["pipeline/nightly"], "ownerless": True}, 400, "exactly one"),
        ({"fromOwner": "root"}, 400, "`root` must be `token:NAME`"),
        ({"objects": ["nightly"]}, 400, "KIND/NAME"),
        ({"objects": ["view/cards"]}, 400, "one of pipeline"),
        ({"objects": ["pipeline/gone"]}, 404, "`gone`"),
        ({"ownerless": True, "toOwner": "token:gone"}, 404, "`gone`"),
        ({"ownerless": True, "toOwner": "user:gone"}, 400, "no role binding"),
    ],
)
def test_an_invalid_transfer_is_rejected(
    cluster: Scenario, fields: dict[str, object], status: int, error: str
) -> None:
    assert error in cluster.root.fails(status, TRANSFER, **fields)


def test_the_documented_commands_rotate_a_token(cluster: Scenario) -> None:
    root, member = cluster.root, cluster.team("risk")
    root.create_token("ci", "engineer", "risk")
    run(root, "owner transfer --from token:risk-ci --to token:ci")
    *rotation, adoption = commands("docs/security/owners.md")
    for command in (adoption, *rotation):
        root.run(*command.split()[1:])
    assert owners(member) == all_three("token:ci-2")

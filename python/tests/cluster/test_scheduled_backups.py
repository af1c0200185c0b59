"""Backups that the cluster takes on a schedule."""

from __future__ import annotations

import json

import pytest
from support.lake_tables import VIEW
from support.launcher import start_in
from support.manual import Shell
from support.scenarios.backups import KEY, RARELY, STATUS, finished, list_backups, wait_for_next_second


def test_backups_are_encrypted_expired_and_restorable(shell: Shell) -> None:
    root = shell.directory / "vault"
    shell.run("openssl rand -hex 32 > backup.key")
    start_in(shell, 1, f"--init cards --init-groups 1 --allow-backup {root} {KEY}")
    shell.write("all.yaml", VIEW)
    shell.run("covey apply -f all.yaml")
    shell.run(f"covey backup schedule set nightly {root} {RARELY} --keep 1")
    names = [finished(shell)["newest"]]
    for _ in range(2):
        shell.run("covey backup schedule run nightly")
        names.append(finished(shell)["newest"])
    # The newest backup's point-in-time range starts at the one before.
    assert list_backups(shell, str(root)) == names[1:]
    assert "--backup-key-file" in shell.run(f"covey backup verify {root}", code=1)
    assert shell.json(f"covey backup verify {root}/{names[1]} {KEY}")["intact"]
    shell.run("covey backup schedule remove nightly")
    assert shell.json(STATUS) == []
    shell.run(f"covey restore {root} --data-dir restored {KEY}")


def test_restore_names_the_schedules_and_warns_of_the_backups_of_a_test_copy(shell: Shell) -> None:
    root = shell.directory / "vault"
    start_in(shell, 1, f"--init cards --init-groups 1 --allow-backup {root}")
    shell.run(f"covey backup schedule set nightly {root} {RARELY} --plaintext")
    original = finished(shell)["newest"]
    shell.kill(0)
    output = shell.run(f"covey restore {root} --data-dir drill 2>&1")
    assert f"`nightly` will write to `{root}`; if this is a test copy" in output
    assert "also holds" not in output

    wait_for_next_second(shell, original)
    start_in(shell, 1, f"--allow-backup {root}", directory="drill")
    shell.wait_for(f"covey backup list {root} | grep -c _nightly", "2")
    shell.kill(1)
    copy = list_backups(shell, str(root))[1]
    first, second = (json.loads((root / it / "backup.json").read_text()) for it in (original, copy))
    output = shell.run(f"covey restore {root} --data-dir newest 2>&1")
    assert f"restoring `{copy}` of cluster {second['cluster'][0]}" in output
    advice = f"to restore from those, give the path `{root}/{original}`"
    assert f"cluster {first['cluster'][0]}; {advice}" in output
    assert "also holds" not in shell.run(f"covey restore {root}/{original} --data-dir named 2>&1")


@pytest.mark.long
def test_schedule_continues_a_manual_backup_and_replaces_a_deleted_one(shell: Shell) -> None:
    root = shell.directory / "vault"
    start_in(shell, 1, f"--init cards --init-groups 1 --allow-backup {root}")
    manual = shell.json(f"covey backup create {root}")["backup"]
    between = shell.run("date -u +%Y-%m-%dT%H:%M:%S.%6NZ").strip()
    shell.run(f"covey backup schedule set nightly {root} {RARELY} --plaintext --keep 1")
    first = finished(shell)["newest"]
    shell.run(f"covey restore {root} --as-of {between} --data-dir restored")

    shell.run(f"covey backup remove {root}/{first}")
    shell.wait_for(f"{STATUS} --output json | grep -q {first} || echo replaced", "replaced")
    second = finished(shell)["newest"]
    assert list_backups(shell, str(root)) == [manual, second]


@pytest.mark.long
def test_invalid_declarations_are_rejected_and_failures_reported(shell: Shell) -> None:
    root = shell.directory / "vault"
    start_in(shell, 1, f"--init cards --init-groups 1 --allow-backup {root}")
    for arguments, expected in [
        (f"{root}-other {RARELY} --plaintext", "--allow-backup"),
        (f"{root}-other {RARELY} --plaintext", "use a location that the nodes allow"),
        (f"vault {RARELY} --plaintext", "`vault` must be an absolute path or s3://bucket/path,"),
        (f"{root}/../other {RARELY} --plaintext", "destination"),
        (f"{root} {RARELY}", "--backup-key-file"),
        (f"{root} --cron '0 25 * * *' --plaintext", "`25`"),
        (f"{root} {RARELY} --plaintext --keep 0", "keep is invalid"),
    ]:
        assert expected in shell.run(f"! covey backup schedule set nightly {arguments} 2>&1")
    assert shell.json(STATUS) == []

    shell.write("rule.yaml", "{kind: AlertRule, name: backups, watch: backup, above: 26h}")
    shell.run("covey apply -f rule.yaml")
    root.write_text("not a directory")
    shell.run(f"covey backup schedule set nightly {root} {RARELY} --plaintext --overdue-after 1s")
    shell.wait_for("covey doctor || true", "is overdue; the last attempt failed")
    shell.wait_for("covey alert list --output json", "backup_schedule/nightly")
    shell.wait_for("curl -s 127.0.0.1:7400/metrics", 'covey_backup_failed{schedule="nightly"} 1')

    root.unlink()
    shell.run("covey backup schedule run nightly")
    assert finished(shell)["problem"] == ""
    assert "backup_schedule" not in shell.run("covey doctor || true")


@pytest.mark.long
def test_published_backup_is_adopted_and_unfinished_one_discarded(shell: Shell) -> None:
    root = shell.directory / "vault"
    start_in(shell, 1, f"--init cards --init-groups 1 --allow-backup {root}")
    shell.run(f"covey backup schedule set nightly {root} {RARELY} --plaintext")
    first = finished(shell)["newest"]

    # What a leader leaves if it fails during an attempt, and what a manual backup in progress looks like.
    abandoned, manual = (root / f"2020-01-01T00-00-00Z{suffix}.unfinished" for suffix in ("_nightly", ""))
    abandoned.mkdir()
    manual.mkdir()
    # A backup's snapshot has its own attempt in progress, like the state after a leader fails just before it
    # records the result. Only the cluster ID differs after a restore.
    shell.kill(0)
    shell.run(f"covey restore {root} --data-dir restored")
    start_in(shell, 1, directory="restored")
    assert "--allow-backup" in finished(shell, "failed")["problem"]
    other = shell.directory / "other" / shell.json("covey backup create other")["backup"]
    manifest = json.loads((root / first / "backup.json").read_text())
    manifest["cluster"] = json.loads((other / "backup.json").read_text())["cluster"]
    (root / first / "backup.json").write_text(json.dumps(manifest))
    shell.kill(1)

    start_in(shell, 1, f"--allow-backup {root}", directory="restored")
    shell.wait_for(f"covey backup schedule set nightly {root} {RARELY} --plaintext 2>&1 || true", "is set")
    assert finished(shell)["newest"] == first
    assert list_backups(shell, str(root)) == [first]
    assert (abandoned.exists(), manual.exists()) == (False, True)

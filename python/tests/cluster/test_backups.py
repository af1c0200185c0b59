"""Backups in S3-compatible object storage."""

from __future__ import annotations

import re
import urllib.request

import pytest
from support.lake_tables import bucket as bucket
from support.lake_tables import lake
from support.launcher import start_in
from support.manual import Shell
from support.scenarios.backups import KEY, LOCATION, list_backups, populate, prediction, wait_for_next_second

pytestmark = pytest.mark.usefixtures("bucket")


def object_keys(shell: Shell) -> list[str]:
    """Lists the keys of all objects in the bucket."""
    url = f"{shell.environment['AWS_ENDPOINT_URL']}/lake?list-type=2"
    with urllib.request.urlopen(url, timeout=30) as response:  # noqa: S310
        return re.findall(r"<Key>(.*?)</Key>", response.read().decode())


def test_restore_from_encrypted_incremental_backups(shell: Shell) -> None:
    start_in(shell, 1, "--init cards")
    populate(shell)
    before = prediction(shell)
    shell.run("openssl rand -hex 32 > backup.key")
    first = shell.json(f"covey backup create {LOCATION} {KEY}")
    wait_for_next_second(shell, first["backup"])
    second = shell.json(f"covey backup create {LOCATION}/ {KEY}")
    assert second["bytes_added"] < 1 << 20 < first["bytes_added"]
    assert list_backups(shell) == [first["backup"], second["backup"]]
    assert shell.json(f"covey backup verify {LOCATION}/{first['backup']} {KEY}")["intact"]
    assert "--backup-key-file" in shell.run(f"covey backup verify {LOCATION}", code=1)

    lake(shell, "corrupt put backups/cards/files-of-bob/ab/notes.txt")
    wait_for_next_second(shell, second["backup"])
    erase = f"covey feature erase --entity card_id=c2 {KEY} --replace-backups"
    assert "no backup found" in shell.run(f"{erase} {LOCATION}-misspelled", code=1)
    shell.run(f"{erase} {LOCATION}")
    (last,) = list_backups(shell)
    assert last > second["backup"]
    assert "backups/cards/files-of-bob/ab/notes.txt" in object_keys(shell)

    shell.kill(1)
    shell.run(f"rm -r n1 && covey restore {LOCATION} --data-dir n1 {KEY}")
    start_in(shell, 1)
    assert shell.json("covey sql 'select card_id, amount from payments'") == [{"card_id": "c1", "amount": 5}]
    shell.wait_for("covey deploy show large", "ready")
    assert prediction(shell) == before

    chunk = next(key for key in object_keys(shell) if re.search("[0-9a-f]{64}$", key))
    lake(shell, f"corrupt delete {chunk}")
    assert chunk in shell.run(f"covey backup verify {LOCATION} {KEY}", code=1)
    lake(shell, f"corrupt put {chunk}")
    assert "is corrupt" in shell.run(f"covey backup verify {LOCATION} {KEY}", code=1)
    shell.run(f"covey restore {LOCATION} --data-dir n2 {KEY}", code=1)
    shell.run(f"covey backup remove {LOCATION}/{last}")
    assert object_keys(shell) == ["backups/cards/files-of-bob/ab/notes.txt"]


def test_an_interrupted_backup_is_unlisted_and_does_not_block_removal(shell: Shell) -> None:
    shell.run("covey init --data-dir n1 --name cards --groups 4 --replication-factor 1")
    start_in(shell, 1)
    assert "s3://none" in shell.run("covey backup create s3://none/cards", code=1)
    complete = shell.json("covey backup create s3://lake")["backup"]
    start_in(shell, 2, "--join 127.0.0.1:7400")
    shell.run("covey node wait n2")
    shell.wait_for("covey group list --endpoint http://127.0.0.1:7410 | grep -c leader; true", "2")
    shell.kill(2)
    wait_for_next_second(shell, complete)
    shell.run("! covey backup create s3://lake --timeout 2s")
    assert list_backups(shell, "s3://lake") == [complete]
    assert shell.json("covey backup verify s3://lake")["backup"] == complete
    shell.run(f"covey backup remove s3://lake/{complete}")
    assert object_keys(shell) == []

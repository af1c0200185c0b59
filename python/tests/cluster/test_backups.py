"""Backups in S3-compatible object storage."""

from __future__ import annotations

import re
import urllib.request

import lightgbm
import numpy as np
import pytest
from support.launcher import start_in
from support.manual import Shell
from test_sources import VIEW, lake
from test_sources import bucket as bucket

pytestmark = pytest.mark.usefixtures("bucket")
LOCATION = "s3://lake/backups/cards"
KEY = "--backup-key-file backup.key"


def object_keys(shell: Shell) -> list[str]:
    """Lists the keys of all objects in the bucket."""
    url = f"{shell.environment['AWS_ENDPOINT_URL']}/lake?list-type=2"
    with urllib.request.urlopen(url, timeout=30) as response:  # noqa: S310
        return re.findall(r"<Key>(.*?)</Key>", response.read().decode())


def list_backups(shell: Shell, location: str = LOCATION) -> list[str]:
    return [each["backup"] for each in shell.json(f"covey backup list {location}")]


def wait_for_next_second(shell: Shell, backup: str) -> None:
    """Waits for the next second, in which a backup gets another name."""
    shell.wait_for(f"[[ $(date -u +%Y-%m-%dT%H-%M-%SZ) > {backup} ]] && echo later; true", "later")


def populate(shell: Shell) -> None:
    """Stores two payments and a model large enough for a multipart transfer."""
    shell.write("all.yaml", VIEW)
    shell.write(
        "rows.csv", "card_id,event_time,amount\nc1,2026-01-01T00:00:00Z,5\nc2,2026-01-01T00:00:00Z,7\n"
    )
    rows = np.random.default_rng(1).random((3000, 3))
    examples = lightgbm.Dataset(rows[:, :2], rows[:, 2], feature_name=["a", "b"])
    settings = {"num_leaves": 255, "min_data_in_leaf": 1, "verbose": -1, "num_threads": 1}
    lightgbm.train(settings, examples, 450).save_model(shell.directory / "model.txt")
    assert (shell.directory / "model.txt").stat().st_size > 8 << 20
    shell.run("covey apply -f all.yaml && covey feature push payments --file rows.csv")
    shell.run("covey model import large --file model.txt --alias champion")
    shell.run("covey deploy large --model large --alias champion")


def prediction(shell: Shell) -> float:
    return float(shell.json("covey predict large --raw --row a=0.3 b=0.6")[0]["prediction"])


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

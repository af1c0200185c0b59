"""Backups in a store that speaks S3."""

from __future__ import annotations

import re
import urllib.request

import lightgbm
import numpy as np
import pytest
from manual import Reader
from test_sources import VIEW, lake, start
from test_sources import bucket as bucket

pytestmark = pytest.mark.usefixtures("bucket")
LOCATION = "s3://lake/backups/cards"
KEY = "--backup-key-file backup.key"


def keys(reader: Reader) -> list[str]:
    """Those of all objects in the bucket."""
    url = f"{reader.environment['AWS_ENDPOINT_URL']}/lake?list-type=2"
    with urllib.request.urlopen(url, timeout=30) as response:  # noqa: S310
        return re.findall(r"<Key>(.*?)</Key>", response.read().decode())


def listed(reader: Reader, location: str = LOCATION) -> list[str]:
    return [each["backup"] for each in reader.json(f"covey backup list {location}")]


def after(reader: Reader, backup: str) -> None:
    """Waits for the next second, in which a backup gets another name."""
    reader.until(f"[[ $(date -u +%Y-%m-%dT%H-%M-%SZ) > {backup} ]] && echo later; true", "later")


def fill(reader: Reader) -> None:
    """Two payments, and a model whose file travels in several parts."""
    reader.write("all.yaml", VIEW)
    reader.write(
        "rows.csv", "card_id,event_time,amount\nc1,2026-01-01T00:00:00Z,5\nc2,2026-01-01T00:00:00Z,7\n"
    )
    rows = np.random.default_rng(1).random((3000, 3))
    examples = lightgbm.Dataset(rows[:, :2], rows[:, 2], feature_name=["a", "b"])
    settings = {"num_leaves": 255, "min_data_in_leaf": 1, "verbose": -1, "num_threads": 1}
    lightgbm.train(settings, examples, 450).save_model(reader.folder / "model.txt")
    assert (reader.folder / "model.txt").stat().st_size > 8 << 20
    reader.type("covey apply -f all.yaml && covey feature push payments --file rows.csv")
    reader.type("covey model import large --file model.txt --alias champion")
    reader.type("covey deploy large --model large --alias champion")


def prediction(reader: Reader) -> float:
    return float(reader.json("covey predict large --raw --row a=0.3 b=0.6")[0]["prediction"])


def test_a_cluster_comes_back_from_encrypted_backups_that_share_their_files(reader: Reader) -> None:
    start(reader, 0, "--init cards")
    fill(reader)
    before = prediction(reader)
    reader.type("openssl rand -hex 32 > backup.key")
    first = reader.json(f"covey backup create {LOCATION} {KEY}")
    after(reader, first["backup"])
    second = reader.json(f"covey backup create {LOCATION}/ {KEY}")
    assert second["bytes_added"] < 1 << 20 < first["bytes_added"]
    assert listed(reader) == [first["backup"], second["backup"]]
    assert reader.json(f"covey backup verify {LOCATION}/{first['backup']} {KEY}")["intact"]
    assert "--backup-key-file" in reader.type(f"covey backup verify {LOCATION}", code=1)

    lake(reader, "spoil put backups/cards/files-of-bob/ab/notes.txt")
    after(reader, second["backup"])
    erase = f"covey feature erase --entity card_id=c2 {KEY} --replace-backups"
    assert "holds no backup" in reader.type(f"{erase} {LOCATION}-misspelled", code=1)
    reader.type(f"{erase} {LOCATION}")
    (last,) = listed(reader)
    assert last > second["backup"]
    assert "backups/cards/files-of-bob/ab/notes.txt" in keys(reader)

    reader.kill(1)
    reader.type(f"rm -r n0 && covey restore {LOCATION} --data-dir n0 {KEY}")
    start(reader, 0, "")
    assert reader.json("covey sql 'select card_id, amount from payments'") == [{"card_id": "c1", "amount": 5}]
    reader.until("covey deploy show large", "ready")
    assert prediction(reader) == before

    chunk = next(key for key in keys(reader) if re.search("[0-9a-f]{64}$", key))
    lake(reader, f"spoil delete {chunk}")
    assert chunk in reader.type(f"covey backup verify {LOCATION} {KEY}", code=1)
    lake(reader, f"spoil put {chunk}")
    assert "is damaged" in reader.type(f"covey backup verify {LOCATION} {KEY}", code=1)
    reader.type(f"covey restore {LOCATION} --data-dir n1 {KEY}", code=1)
    reader.type(f"covey backup remove {LOCATION}/{last}")
    assert keys(reader) == ["backups/cards/files-of-bob/ab/notes.txt"]


def test_a_backup_that_breaks_off_is_none_and_keeps_others_from_being_removed(reader: Reader) -> None:
    reader.type("covey init --data-dir n0 --name cards --groups 4 --replication-factor 1")
    start(reader, 0, "")
    assert "s3://none" in reader.type("covey backup create s3://none/cards", code=1)
    whole = reader.json("covey backup create s3://lake")["backup"]
    start(reader, 1, "--join 127.0.0.1:7400")
    reader.type("covey node wait n2")
    reader.until("covey group list --endpoint http://127.0.0.1:7410 | grep -c leader; true", "2")
    reader.kill(2)
    after(reader, whole)
    reader.type("! covey backup create s3://lake --timeout 2s")
    assert listed(reader, "s3://lake") == [whole]
    assert reader.json("covey backup verify s3://lake")["backup"] == whole
    assert "was not completed" in reader.type(f"covey backup remove s3://lake/{whole}", code=1)

    (unfinished,) = (key for key in keys(reader) if ".unfinished/" in key)
    lake(reader, f"spoil delete {unfinished}")
    reader.type(f"covey backup remove s3://lake/{whole}")
    assert keys(reader) == []

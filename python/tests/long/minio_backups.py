"""Backups in a real S3-compatible store. `make minio-test` runs this file."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from support import minio_server
from support.lake_tables import STORE, VIEW
from support.launcher import start_in
from support.manual import Shell
from support.scenarios.backups import KEY, list_backups, populate, prediction, wait_for_next_second

import covey

LOCATION, OBJECTS = "s3://lake/backups/cards", "store/lake/backups/cards"
# The part size in data/sources/src/bucket.rs.
PART_BYTES = 8 << 20
CARDS = 200_000


def serve(shell: Shell, scheme: str) -> None:
    """Starts MinIO with the bucket `lake` as background process 0, and points all clients at it."""
    assert shutil.which("minio"), "run `make minio-test`, which installs MinIO"
    url = shell.localize(f"{scheme}://{STORE}")
    shell.environment |= minio_server.aws_environment(url) | minio_server.mc_environment(shell.directory, url)
    shell.run(f"{minio_server.command(shell.directory, STORE)} &")
    shell.wait_for("mc mb store/lake; true", "created")


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """A shell with a backup key, and without the user's AWS settings."""
    shell = Shell(tmp_path)
    inherited = shell.environment.items()
    shell.environment = {
        name: value for name, value in inherited if not name.startswith(("AWS_", "MINIO_", "MC_"))
    }
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/covey").symlink_to(covey.node.find_binary())
    shell.environment["PATH"] = f"{tmp_path / 'bin'}{os.pathsep}{shell.environment['PATH']}"
    shell.run("openssl rand -hex 32 > backup.key")
    yield shell
    shell.stop()


@pytest.fixture
def node(shell: Shell) -> None:
    """MinIO over HTTP, and a node as background process 1."""
    serve(shell, "http")
    start_in(shell, 1, "--init cards")


def objects(shell: Shell) -> dict[str, dict[str, Any]]:
    """MinIO's listing of the backup directory, by relative key."""
    listed = map(json.loads, shell.run(f"mc ls --recursive --json {OBJECTS}/").splitlines())
    return {each["key"]: each for each in listed}


def largest_object(shell: Shell) -> str:
    return str(max(objects(shell).values(), key=lambda each: each["size"])["key"])


def push(shell: Shell, count: int, day: int) -> None:
    """Pushes incompressible payments of random cards."""
    random = np.random.default_rng(day)
    cards = [f"c{card}" for card in random.choice(CARDS, count, replace=False)]
    times = pd.Timestamp(2026, 1, day, tz="UTC")
    shops = [random.bytes(32).hex() for _ in cards]
    rows = {"card_id": cards, "event_time": times, "amount": random.integers(1000, size=count), "shop": shops}
    pd.DataFrame(rows).astype({"amount": float}).to_parquet(shell.directory / "rows.parquet")
    shell.write("all.yaml", VIEW)
    shell.run("covey apply -f all.yaml && covey feature push payments --file rows.parquet")


def totals(shell: Shell) -> Any:
    return shell.json("covey sql 'select count(*) as payments, sum(amount) as amount from history.payments'")


def back_up(shell: Shell, options: str = KEY) -> Any:
    for earlier in objects(shell):
        if earlier.endswith("/backup.json"):
            wait_for_next_second(shell, earlier.removesuffix("/backup.json"))
    return shell.json(f"covey backup create {LOCATION} {options}")


def restore(shell: Shell, source: str = f"{LOCATION} {KEY}") -> None:
    """Replaces the node with one that is restored from a backup."""
    shell.kill(1)
    shell.run(f"rm -r n1 && covey restore {source} --data-dir n1")
    start_in(shell, 1)


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("key", [KEY, ""], ids=["encrypted", "plaintext"])
def test_a_large_artifact_is_uploaded_in_parts_and_restored(shell: Shell, key: str) -> None:
    populate(shell)
    before = prediction(shell), totals(shell)
    back_up(shell, key)
    model = objects(shell)[largest_object(shell)]
    # The ETag of a multipart upload ends with its number of parts.
    assert model["size"] > PART_BYTES
    assert model["etag"].endswith(f"-{-(-model['size'] // PART_BYTES)}")
    assert shell.run("mc ls --incomplete --recursive store/lake") == ""

    shell.run(f"mc mirror {OBJECTS} copy")
    assert bool(shell.run("grep --recursive --files-with-matches leaf_value copy; true")) == (not key)
    assert shell.json(f"covey backup verify copy {key}")["intact"], "a bucket has a directory's layout"
    if key:
        shell.run("openssl rand -hex 32 > other.key")
        for wrong in ("", "--backup-key-file other.key"):
            assert "key" in shell.run(f"covey restore {LOCATION} --data-dir n2 {wrong}", code=1)
    restore(shell, f"{LOCATION} {key}")
    shell.wait_for("covey deploy show large", "ready")
    assert (prediction(shell), totals(shell)) == before


@pytest.mark.usefixtures("node")
def test_a_plain_http_endpoint_needs_a_setting_that_the_error_names(shell: Shell) -> None:
    back_up(shell)
    for command in ("backup create", "backup list", "backup verify", "restore --data-dir n2"):
        assert "AWS_ALLOW_HTTP" in shell.run(f"! env -u AWS_ALLOW_HTTP covey {command} {LOCATION} {KEY} 2>&1")


@pytest.mark.usefixtures("node")
def test_wrong_credentials_and_a_missing_bucket_are_reported(shell: Shell) -> None:
    assert "403" in shell.run(f"AWS_SECRET_ACCESS_KEY=wrong covey backup create {LOCATION}", code=1)
    assert "s3://none" in shell.run("covey backup create s3://none/cards", code=1)
    assert objects(shell) == {}


def test_an_https_endpoint_needs_a_trusted_certificate(shell: Shell) -> None:
    shell.run("covey cert create-ca --cluster store && covey cert create-node minio --host 127.0.0.1")
    shell.run("install -D covey-certs/minio.crt certs/public.crt")
    shell.run("install -D covey-certs/minio.key certs/private.key")
    shell.environment["SSL_CERT_FILE"] = str(shell.directory / "covey-certs/ca.crt")
    serve(shell, "https")
    start_in(shell, 1, "--init cards")
    back_up(shell)
    assert shell.json(f"covey backup verify {LOCATION} {KEY}")["intact"]
    assert "SSL_CERT_FILE" in shell.run(f"env -u SSL_CERT_FILE covey backup list {LOCATION}", code=1)


@pytest.mark.usefixtures("node")
def test_a_backup_after_a_small_change_uploads_little(shell: Shell) -> None:
    push(shell, CARDS, day=1)
    first, before = back_up(shell), objects(shell)
    push(shell, CARDS // 100, day=2)
    expected, second = totals(shell), back_up(shell)
    uploaded = sum(each["size"] for key, each in objects(shell).items() if each != before.get(key))
    assert max(uploaded, second["bytes_added"]) < 0.05 * first["bytes_added"]

    shell.run(f"covey backup remove {LOCATION}/{first['backup']}")
    restore(shell)
    assert totals(shell) == expected


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("corruption", ["overwritten", "same-size"])
def test_a_backup_replaces_a_corrupt_shared_object(shell: Shell, corruption: str) -> None:
    populate(shell)
    before = prediction(shell)
    first, key = back_up(shell), largest_object(shell)
    size = objects(shell)[key]["size"] if corruption == "same-size" else 100
    shell.run(f"head --bytes {size} /dev/urandom > noise && mc cp noise {OBJECTS}/{key}")
    if corruption == "same-size":
        assert "is corrupt" in shell.run(f"covey backup verify {LOCATION} {KEY}", code=1)

    for backup in (back_up(shell), first):
        assert shell.json(f"covey backup verify {LOCATION}/{backup['backup']} {KEY}")["intact"]
    restore(shell)
    shell.wait_for("covey deploy show large", "ready")
    assert prediction(shell) == before


@pytest.mark.usefixtures("node")
def test_a_killed_backup_blocks_neither_removal_nor_the_next_backup(shell: Shell) -> None:
    first = back_up(shell)["backup"]
    populate(shell)
    push(shell, CARDS, day=1)
    wait_for_next_second(shell, first)
    shell.run(f"covey backup create {LOCATION} {KEY} &")
    shell.wait_for(f"mc ls {OBJECTS}/", ".unfinished")
    shell.kill(2)
    assert list_backups(shell) == [first], "the backup was killed before it finished"

    shell.run(f"covey backup remove {LOCATION}/{first}")
    expected, last = totals(shell), back_up(shell)["backup"]
    assert list_backups(shell) == [last]
    restore(shell)
    assert totals(shell) == expected

"""Training sets of several part files: downloads, Arrow scans and exports."""

from __future__ import annotations

import base64
import hashlib
import pickle
import random
import urllib.request
from datetime import datetime, timedelta, timezone

import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.lake_tables import bucket  # noqa: F401 (a fixture)
from support.launcher import start_in
from support.manual import Shell, commands
from support.part_files import read_parts

import covey

PAGE = "docs/guides/training-sets.md#large-training-sets-and-batch-results"
DEFINITIONS = """
{kind: Entity, name: card, join_keys: [{name: card_id, type: string}]}
---
{kind: FeatureView, name: cards, entity: card, columns: [{name: age, type: float64}]}
---
{kind: FeatureService, name: fraud, views: [{view: cards, features: [age]}]}
"""
ROWS = 140_000


def build(shell: Shell, rows: int, allowed: str) -> list[str]:
    """Starts a node and builds `fraud@1`. Random keys make a part of 70,000 rows larger than 8 MiB."""
    start_in(shell, 1, f"--init outputs --allow-export {allowed}")
    shell.write("definitions.yaml", DEFINITIONS)
    shell.run("covey apply -f definitions.yaml")
    generator = random.Random(1)  # noqa: S311 (test data)
    keys = [base64.b64encode(generator.randbytes(150)).decode() for _ in range(rows)]
    start = datetime(2026, 1, 1, tzinfo=timezone.utc)
    times = [start + timedelta(seconds=row) for row in range(rows)]
    spine = pa.table({"card_id": keys, "at": times, "fraud": [row % 7 == 0 for row in range(rows)]})
    pq.write_table(spine, shell.directory / "spine.parquet", row_group_size=10_000)
    examples = "--spine-file spine.parquet --timestamp at --label fraud"
    shell.run(f"covey dataset build fraud --service fraud {examples} --part-rows 70000")
    return keys


def test_every_way_to_read_a_multipart_dataset_gives_the_same_rows(shell: Shell) -> None:
    lake = shell.directory / "lake"
    keys = build(shell, ROWS, str(lake))
    for command in commands(PAGE):
        shell.run(command.replace("s3://lake", str(lake)))
    shown = shell.json("covey dataset show fraud")
    assert len(shown["parts"]) > 1
    file, export = shell.directory / "fraud.parquet", lake / "sets/fraud-1"
    assert hashlib.sha256(file.read_bytes()).hexdigest() == shown["sha256"]
    whole = pq.read_table(file)
    assert whole["card_id"].to_pylist() == keys
    assert pl.read_parquet(file)["card_id"].to_list() == keys
    assert read_parts(shell.directory / "fraud").equals(whole)
    assert read_parts(export).equals(whole)
    assert pq.read_table(export).equals(whole)

    with covey.connect(shell.environment["COVEY_ENDPOINT"]) as client:
        rows = client.scan_dataset("fraud")
        client.download_dataset("fraud", shell.directory / "copy.parquet")
    assert (shell.directory / "copy.parquet").read_bytes() == file.read_bytes()
    fragments = [pickle.loads(pickle.dumps(each)) for each in rows.get_fragments()]  # noqa: S301
    assert [each.count_rows() for each in fragments] == [part["rows"] for part in shown["parts"]]
    assert pa.Table.from_batches(rows.to_batches(columns=["fraud"])).equals(whole.select(["fraud"]))
    assert rows.to_table().equals(whole)

    # An interrupted export is completed, and an interrupted download is resumed.
    for directory in (export, shell.directory / "fraud"):
        (directory / "_manifest.json").unlink()
        (directory / "part-00001.parquet").unlink()
    shell.run(f"covey dataset export fraud --to {export}")
    shell.run("covey dataset download fraud --parts fraud")
    assert read_parts(export).equals(whole)
    assert read_parts(shell.directory / "fraud").equals(whole)
    assert shell.json("covey dataset show fraud")["exports"] == [str(export)]

    # A finished export or download is repaired.
    (export / "part-00000.parquet").unlink()
    shell.run(f"covey dataset export fraud --to {export}")
    assert read_parts(export).equals(whole)
    for directory in (export, shell.directory / "fraud"):
        (directory / "part-00001.parquet").write_text("truncated")
    shell.run(f"covey dataset export fraud --to {export}")
    shell.run("covey dataset download fraud --parts fraud")
    assert read_parts(export).equals(whole)
    assert read_parts(shell.directory / "fraud").equals(whole)


@pytest.mark.full
def test_an_export_spares_other_files_and_is_named_by_an_erasure(shell: Shell, bucket: str) -> None:  # noqa: F811
    lake = shell.directory / "lake"
    keys = build(shell, 10, f"{lake} --allow-export {bucket}")
    assert "parts" not in shell.json("covey dataset show fraud")
    lake.mkdir()
    (lake / "part-00000.parquet").write_text("other")
    with covey.connect(shell.environment["COVEY_ENDPOINT"]) as client:
        with pytest.raises(covey.InvalidError, match="contains other files"):
            client.export_dataset("fraud", str(lake))
        with pytest.raises(covey.PermissionDeniedError, match="--allow-export"):
            client.export_dataset("fraud", str(shell.directory / "private"))
        for _ in range(2):
            client.export_dataset("fraud", f"{bucket}/fraud")
        with pytest.raises(covey.InvalidError, match="contains other files"):
            client.export_dataset("fraud", bucket)
    assert "is not a part" in shell.run("covey dataset download fraud --parts lake", code=1)
    assert (lake / "part-00000.parquet").read_text() == "other"
    assert not (shell.directory / "private").exists()

    shell.run("covey dataset download fraud --parts parts")
    url = f"{shell.environment['AWS_ENDPOINT_URL']}/lake/fraud"
    for name in ("part-00000.parquet", "_manifest.json"):
        headers = {"Authorization": "AWS test:test"}
        request = urllib.request.Request(f"{url}/{name}", headers=headers)  # noqa: S310
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310
            assert response.read() == (shell.directory / "parts" / name).read_bytes()
    shell.write("erase.csv", f"card_id\n{keys[0]}\n")
    assert f"`{bucket}/fraud`, an export" in shell.run("covey feature erase --file erase.csv --output json")


def test_a_download_replaces_only_parts_of_its_own_version(shell: Shell) -> None:
    build(shell, 10, str(shell.directory / "lake"))
    shell.run("covey dataset build other --service fraud --spine-file spine.parquet --timestamp at")
    shell.run("covey dataset download fraud --parts parts")
    parts = shell.directory / "parts"
    rows = read_parts(parts)
    assert "is not a part" in shell.run("covey dataset download other --parts parts", code=1)
    assert read_parts(parts).equals(rows)

    # An interrupted download has its manifest under another name.
    (parts / "_manifest.json").rename(parts / ".covey_download")
    (parts / "part-00000.parquet").write_text("corrupt")
    assert "is not a part" in shell.run("covey dataset download other --parts parts", code=1)
    shell.run("covey dataset download fraud --parts parts")
    assert read_parts(parts).equals(rows)
    assert sorted(path.name for path in parts.iterdir()) == ["_manifest.json", "part-00000.parquet"]


def test_scanning_an_erased_dataset_reports_the_erasure(shell: Shell) -> None:
    # The file has several chunks, so that a scan must download some.
    keys = build(shell, 20_000, str(shell.directory / "lake"))
    with covey.connect(shell.environment["COVEY_ENDPOINT"]) as client:
        rows = client.scan_dataset("fraud")
        shell.write("erase.csv", f"card_id\n{keys[0]}\n")
        shell.run("covey feature erase --file erase.csv --output json")
        for read in (rows.to_table, lambda: client.scan_dataset("fraud")):
            with pytest.raises(covey.StateError, match="`fraud@1` is erased"):
                read()


def test_a_rebuild_keeps_the_part_size(shell: Shell) -> None:
    build(shell, 10, str(shell.directory / "lake"))
    shell.run("covey dataset rebuild fraud --part-rows 4")
    shell.run("covey dataset rebuild fraud")
    with covey.connect(shell.environment["COVEY_ENDPOINT"]) as client:
        client.rebuild_dataset("fraud")
        client.wait_for_job(client.submit_dataset("fraud"))
    first, resized, *rebuilt = (shell.json(f"covey dataset show fraud@{n}")["sha256"] for n in range(1, 6))
    assert resized != first
    assert rebuilt == [resized] * 3

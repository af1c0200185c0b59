"""Erasure covers the files of dataset builds."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from support.launcher import cli, wait_until

import covey


@pytest.fixture
def node(tmp_path: Path) -> Iterator[covey.Client]:
    with covey.start(tmp_path / "node", timeout=60) as client:
        client.apply(
            covey.Entity(name="card", join_keys={"id": "int64"}),
            covey.Entity(name="shop", join_keys={"shop_id": "int64"}),
            covey.FeatureView(name="cards", entity="card", columns=[covey.Column("scan", "bytes")]),
            covey.FeatureView(name="shops", entity="shop", columns=[covey.Column("size", "int64")]),
            covey.FeatureService(name="cards", views=[covey.Selection("cards")]),
        )
        yield client


def examples(count: int) -> pd.DataFrame:
    times = pd.date_range("2026-01-02", periods=count, freq="s", tz="UTC")
    return pd.DataFrame({"id": range(count), "event_time": times})


def erase(client: covey.Client, entity: str) -> str:
    """Erases an entity, and returns what may still hold its data."""
    return "\n".join(cli(client, "feature", "erase", "--entity", entity)["left"])


def test_erasing_a_training_set_with_concatenated_parts_leaves_no_chunk(
    node: covey.Client, tmp_path: Path
) -> None:
    def chunks() -> list[Path]:
        return [it for it in (tmp_path / "node").rglob("*") if re.fullmatch("[0-9a-f]{60,64}", it.name)]

    # The first part has more than 8 MiB and stays a file of its own. The other two are concatenated.
    scans = [np.random.default_rng(key).bytes(60_000 if key < 150 else 10) for key in range(450)]
    node.push("cards", {"id": list(range(450)), "scan": scans}, event_time="2026-01-01")
    node.wait_for_job(node.submit_dataset("scans", examples(450), service="cards", part_rows=150))
    assert pa.table(node.dataset("scans"))["cards__scan"].to_pylist() == scans
    assert chunks()
    # A rewrite must not store a chunk that its version does not list either.
    node.erase({"id": [7, 300]}, rewrite_datasets=True)
    assert pa.table(node.dataset("scans"))["cards__scan"].to_pylist() == [
        scan for key, scan in enumerate(scans) if key not in (7, 300)
    ]
    erase(node, "id=449")
    wait_until(lambda: not chunks())


def test_erasure_reports_a_running_build_that_may_hold_the_entity(node: covey.Client) -> None:
    node.push("cards", {"id": [1], "scan": [b"one"]}, event_time="2026-01-01")
    # Each part is committed separately, so the build takes far longer than the erasures.
    job = node.submit_dataset("slow", examples(4_000), service="cards", part_rows=1)
    assert f"dataset build `{job}`, which is still running" in erase(node, "id=1")
    assert job not in erase(node, "shop_id=1")
    node.cancel_job(job)
    assert job not in erase(node, "id=1")


def test_a_running_build_loses_only_the_examples_of_erased_entities(node: covey.Client) -> None:
    node.push("cards", {"id": [1, 2], "scan": [b"one", b"two"]}, event_time="2026-01-01")
    node.push("shops", {"shop_id": [2], "size": [5]}, event_time="2026-01-01")
    job = node.submit_dataset("slow", examples(1_000), service="cards", part_rows=1)
    erase(node, "shop_id=2")
    # The second card is only in the uploaded spine.
    assert all(job in erase(node, f"id={it}") for it in (1, 999))
    node.wait_for_job(job)
    built = pa.table(node.dataset("slow"))
    assert built["id"].to_pylist() == [0, *range(2, 999)]
    assert built["cards__scan"].drop_null().to_pylist() == [b"two"]
    with pytest.raises(covey.StateError, match="erased"):
        node.dataset("slow", 1)


def test_a_build_continues_if_an_erasure_empties_one_of_its_parts(node: covey.Client) -> None:
    rows = examples(800)
    node.push("cards", rows.assign(scan=b"scan"))
    spine = covey.Spine("cards", since="2026-01-01", until="2026-02-01")
    node.apply(covey.Dataset("slow", service="cards", spine=spine))
    job = node.submit_dataset("slow", part_rows=1)
    assert job in erase(node, "id=799")
    node.wait_for_job(job)
    assert pa.table(node.dataset("slow"))["id"].to_pylist() == list(range(799))


def test_a_build_whose_examples_are_all_erased_is_withdrawn(node: covey.Client) -> None:
    job = node.submit_dataset("slow", examples(600).assign(id=1), service="cards", part_rows=1)
    assert job in erase(node, "id=1")
    with pytest.raises(covey.Error, match="withdrawn, because entities were erased"):
        node.wait_for_job(job)

"""Vector indexes that are restored from disk or from a peer, against NumPy."""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from support.launcher import Node, cli, eventually, run, running, wait_for, wait_until

import covey

ROWS, DIMENSION = 2_000, 32
ENTITY = covey.Entity(name="item", join_keys={"item_id": "int64"})
PLAIN = covey.FeatureView(
    name="items", entity="item", columns=[covey.Column("embedding", f"vector({DIMENSION})")]
)
INDEXED = replace(PLAIN, indexes=[covey.VectorIndex("embedding")])


class Items:
    """A node with an indexed view, and the vectors that it must have."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.vectors: dict[int, Any] = {}
        self._random = np.random.default_rng(1)

    def apply(self, view: covey.FeatureView) -> None:
        with self.node.connect() as client:
            client.apply(ENTITY, view)

    def push(self, ids: range, **options: Any) -> None:
        vectors = self._random.standard_normal((len(ids), DIMENSION), dtype=np.float32)
        self.vectors.update(zip(ids, vectors, strict=True))
        embeddings = pa.FixedSizeListArray.from_arrays(pa.array(vectors.ravel()), DIMENSION)
        rows = pa.table({"item_id": list(ids), "embedding": embeddings})
        with self.node.connect() as client:
            client.push("items", rows, event_time=datetime.now(timezone.utc), **options)

    def erase(self, item: int) -> Any:
        cli(self.node.endpoint, "feature", "erase", f"--entity=item_id={item}")
        return self.vectors.pop(item)

    def wait_until_saved(self) -> tuple[Path, bytes]:
        """Waits for a single plaintext file with every vector."""

        def is_complete(files: dict[Path, bytes]) -> bool:
            return len(files) == 1 and all(
                path.name != "unfinished" and fingerprint(vector) in data
                for path, data in files.items()
                for vector in self.vectors.values()
            )

        return wait_for(lambda: stored(self.node), is_complete, poll=0.05).popitem()

    def start_with(self, path: Path, data: bytes) -> None:
        """Kills the node, and starts it with this file."""
        self.node.kill()
        path.write_bytes(data)
        self.node.start()
        self.node.wait_until_ready()

    def check(self, *queries: Any, node: Node | None = None, by: str = "cosine") -> None:
        """Indexed searches return only current rows, with exact scores and a high recall."""
        ids, vectors = np.array(list(self.vectors)), np.array(list(self.vectors.values()), np.float64)
        queries, hits = (*queries, *vectors[::100]), 0
        with (node or self.node).connect() as client:
            wait_until(
                lambda: (
                    eventually(lambda: client.wait_for_index("items", timeout="60s"))["rows"].to_pylist()
                    == [len(ids)]
                )
            )
            for query in queries:
                scores = vectors @ query
                if by == "cosine":
                    scores /= np.linalg.norm(vectors, axis=1) * np.linalg.norm(query.astype(np.float64))
                result = client.nearest(
                    "items", "embedding", vector=query, effort=100, consistency="linearizable"
                )
                found, expected = result["item_id"].to_pylist(), dict(zip(ids, scores, strict=True))
                assert result.approximate
                assert result["similarity"].to_pylist() == pytest.approx(
                    [expected[it] for it in found], abs=1e-9
                )
                hits += len(set(found) & set(ids[np.argsort(-scores)[:10]]))
        assert hits >= 0.95 * 10 * len(queries)


def fingerprint(vector: Any) -> bytes:
    return hashlib.sha256(vector.tobytes()).digest()[:8]


def stored(node: Node) -> dict[Path, bytes]:
    files = {}
    for path in node.directory.glob("state/derived/*"):
        with suppress(FileNotFoundError):
            files[path] = path.read_bytes()
    return files


def restored(node: Node) -> list[int]:
    """The number of rows of each restore."""
    return [int(rows) for rows in re.findall(r"restored a vector index.* rows=(\d+)", node.log())]


@contextmanager
def filled(directory: Path, *options: str) -> Iterator[Items]:
    run("init", f"--data-dir={directory}", "--groups=1")
    with running(directory, *options) as node:
        items = Items(node)
        items.apply(PLAIN)
        items.push(range(ROWS))
        items.apply(INDEXED)
        yield items


@pytest.fixture
def items(tmp_path: Path) -> Iterator[Items]:
    with filled(tmp_path / "node") as items:
        yield items


def test_an_outdated_file_is_reconciled_and_keeps_no_erased_row(items: Items) -> None:
    path, old = items.wait_until_saved()
    replaced = items.vectors[0]
    items.push(range(200))
    items.push(range(ROWS, ROWS + 50))
    erased = items.erase(700)
    assert erased.tobytes() not in old
    assert all(fingerprint(erased) not in data for data in stored(items.node).values())
    items.start_with(path, old)
    items.check(replaced, erased)
    assert wait_for(lambda: restored(items.node), bool) == [ROWS - 201]
    assert fingerprint(erased) not in items.wait_until_saved()[1]


@pytest.mark.long
def test_a_corrupt_or_truncated_file_is_replaced(items: Items) -> None:
    path, data = items.wait_until_saved()
    for bad in (data[:9_000] + bytes([data[9_000] ^ 1]) + data[9_001:], data[:-1], b""):
        items.start_with(path, bad)
        items.check()
        wait_for(path.read_bytes, bad.__ne__)
    assert restored(items.node) == []


def test_files_follow_bulk_loads_definitions_and_deletions(items: Items) -> None:
    first, _ = items.wait_until_saved()
    items.push(range(ROWS), replace=True)
    second, _ = items.wait_until_saved()
    items.check()
    items.apply(replace(PLAIN, indexes=[covey.VectorIndex("embedding", similarity="dot_product")]))
    items.check(by="dot_product")
    assert items.wait_until_saved()[0] not in (first, second)
    assert restored(items.node) == []
    with items.node.connect() as client:
        client.delete("view", "items")
    wait_until(lambda: not stored(items.node))


def test_a_file_is_encrypted_and_survives_a_key_rotation(tmp_path: Path) -> None:
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(secrets.token_hex(32))
    with filled(tmp_path / "node", f"--key-file={key}") as items:
        (path,) = wait_for(lambda: list(items.node.directory.glob("state/derived/vectors-*")), bool)
        before = path.read_bytes()
        assert b"usearch" not in before
        assert fingerprint(items.vectors[0]) not in before
        key.write_text(f"{secrets.token_hex(32)}\n{key.read_text()}")
        items.node.restart()
        wait_until(lambda: path.read_bytes() != before)
        items.check()
        assert wait_for(lambda: restored(items.node), bool) == [ROWS]


@pytest.mark.long
def test_a_file_from_before_a_split_is_restored(items: Items) -> None:
    path, data = items.wait_until_saved()
    with items.node.connect() as client:
        client.split_namespace("default", 2)
    items.start_with(path, data)
    items.check()
    assert wait_for(lambda: restored(items.node), bool) == [ROWS]


@pytest.mark.long
def test_a_new_replica_copies_the_graph_of_a_peer(items: Items, tmp_path: Path) -> None:
    items.wait_until_saved()
    # An erasure truncates the log, so the replica receives a snapshot.
    erased = items.erase(700)
    items.wait_until_saved()
    first = items.node.endpoint
    with running(tmp_path / "second", join=first) as second, running(tmp_path / "third", join=first):
        assert wait_for(lambda: restored(second), bool) == [ROWS - 1]
        items.check(erased, node=second)
        wait_until(lambda: stored(second))


@pytest.mark.long
def test_a_restored_backup_is_indexed_without_later_rows(items: Items, tmp_path: Path) -> None:
    cli(items.node.endpoint, "backup", "create", tmp_path / "backup")
    vectors = dict(items.vectors)
    items.push(range(100))
    items.node.stop()
    node = Node(tmp_path / "restored")
    run("restore", tmp_path / "backup", *node.location)
    assert not stored(node)
    later, items.vectors = items.vectors[0], vectors
    node.start()
    try:
        node.wait_until_ready()
        items.check(later, node=node)
    finally:
        node.stop()

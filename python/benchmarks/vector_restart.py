"""Measures the time from a node's start to its first indexed vector search."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import tempfile
import time
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
from measured_node import running

import covey

Floats = npt.NDArray[np.float32]
DIMENSION, LATENT_DIMENSION, CLUSTER_ROWS = 128, 24, 1_000
QUERIES, COUNT, PAGE_ROWS, RESTARTS = 100, 10, 10_000, 3
CHANGED_SHARE, POLL_SECONDS, TIMEOUT_SECONDS = 0.05, 0.02, 3_600


def generate(count: int, rows: int, seed: int) -> Floats:
    """Unit vectors from a Gaussian mixture in a latent space, with noise in all dimensions."""
    shape, random = np.random.default_rng(0), np.random.default_rng(seed)
    centers = shape.standard_normal((max(rows // CLUSTER_ROWS, 1), LATENT_DIMENSION))
    latent = random.normal(centers[random.integers(len(centers), size=count)], 0.5)
    vectors = random.normal(latent @ shape.standard_normal((LATENT_DIMENSION, DIMENSION)), 0.5)
    return np.asarray(vectors / np.linalg.norm(vectors, axis=1, keepdims=True), np.float32)


def declare(client: covey.Client, *indexes: covey.VectorIndex) -> None:
    """Applies the view."""
    columns = [covey.Column("embedding", f"vector({DIMENSION})")]
    view = covey.FeatureView(name="items", entity="item", columns=columns, indexes=indexes)
    client.apply(covey.Entity(name="item", join_keys={"item_id": "int64"}), view)


def push(client: covey.Client, vectors: Floats) -> None:
    """Writes the vectors of the first items."""
    for ids in np.array_split(np.arange(len(vectors)), -(-len(vectors) // PAGE_ROWS)):
        embeddings = pa.FixedSizeListArray.from_arrays(pa.array(vectors[ids].ravel()), DIMENSION)
        rows = pa.table({"item_id": ids, "embedding": embeddings})
        client.push("items", rows, event_time=datetime.now(timezone.utc))


def pause(started: float) -> None:
    """Waits between polls."""
    if time.perf_counter() - started > TIMEOUT_SECONDS:
        raise TimeoutError("the index is not built and saved")
    time.sleep(POLL_SECONDS)


def restart(binary: str, directory: Path, vectors: Floats) -> dict[str, float]:
    """Starts the node, measures it, and stops it once its index is stored."""
    queries = generate(QUERIES, len(vectors), seed=2)
    started = time.perf_counter()
    with running(binary, directory) as node:
        result = {"node_ready_s": time.perf_counter() - started}
        client = node.client
        # Polling with searches would scan the rows, and delay the index.
        while client.index_status("items")["state"].to_pylist() == ["building"]:
            pause(started)
        if not client.nearest("items", "embedding", vector=queries[0]).approximate:
            raise RuntimeError("the search did not use the index")
        result["indexed_search_s"] = time.perf_counter() - started
        client.wait_for_index("items")
        result["index_ready_s"] = time.perf_counter() - started
        hits = 0
        for query in queries:
            found = client.nearest("items", "embedding", vector=query, count=COUNT)["item_id"].to_pylist()
            hits += len(set(found) & set(np.argpartition(vectors @ query, -COUNT)[-COUNT:]))
        while not (files := list(directory.glob("state/derived/vectors-*"))):
            pause(started)
        return result | {"recall": hits / (QUERIES * COUNT), "file_bytes": files[0].stat().st_size}


def measure(binary: str, directory: Path, rows: int) -> dict[str, Any]:
    """Restarts without a file, with a current one, and with an outdated one."""
    vectors, derived = generate(rows, rows, seed=1), directory / "state" / "derived"
    with running(binary, directory) as node:
        declare(node.client)
        push(node.client, vectors)
        declare(node.client, covey.VectorIndex("embedding"))
    shutil.rmtree(derived, ignore_errors=True)
    rebuilt = restart(binary, directory, vectors)
    runs = [restart(binary, directory, vectors) for _ in range(RESTARTS)]
    stored = {key: statistics.median(run[key] for run in runs) for key in rebuilt}
    (file,) = derived.glob("vectors-*")
    outdated, changed = file.read_bytes(), int(rows * CHANGED_SHARE)
    vectors[:changed] = generate(changed, rows, seed=3)
    with running(binary, directory) as node:
        push(node.client, vectors[:changed])
    file.write_bytes(outdated)
    return {"rebuilt": rebuilt, "stored": stored, "outdated": restart(binary, directory, vectors)}


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rows", type=int, default=200_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        print(json.dumps(measure(options.binary, Path(directory) / "node", options.rows)))


if __name__ == "__main__":
    main()

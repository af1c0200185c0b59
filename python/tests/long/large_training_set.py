"""A training set that exceeds the cluster's memory builds and trains while nodes are killed.

`make large-test` runs this file; pytest does not collect it by default. COVEY_LARGE_GB is the size of the
training set. The three nodes need about five times as much disk space.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pyarrow as pa
from support.launcher import Cluster, Node

import covey
from covey.offline import datasets
from covey.presentation.progress import ProgressCallback
from covey.registry import artifacts
from covey.v1 import features_pb2
from covey.values.tables import to_parquet

BYTES = float(os.environ.get("COVEY_LARGE_GB", "5")) * 1e9
MEMORY_BYTES = 2 << 30
FEATURES = [f"f{number}" for number in range(200)]
SAMPLED_FEATURES = (0, 1, 77, 199)
# A random float64 in [0, 1) compresses to no less than this.
VALUE_BYTES = 6.6
EXAMPLES = math.ceil(BYTES / len(FEATURES) / VALUE_BYTES)
# Examples cycle through more entities than a row group has rows, so that repeated values do not compress.
ENTITIES = min(EXAMPLES, 100_000)
PUSH_ROWS = 10_000
# The start of 2024, in microseconds.
START = 1_704_067_200_000_000
NAME = "large"


def timestamps(micros: np.ndarray) -> pa.Array:
    return pa.array(micros, pa.timestamp("us", "UTC"))


def store(cluster: Cluster, values: np.ndarray) -> features_pb2.DatasetSpec:
    """Pushes one row per entity and uploads the spine."""
    cluster.client.apply(
        covey.Entity(name=NAME, join_keys={"id": "int64"}),
        covey.FeatureView(
            name=NAME, entity=NAME, columns=[covey.Column(each, "float64") for each in FEATURES]
        ),
        covey.FeatureService(name=NAME, views=[covey.Selection(NAME)]),
    )
    for first in range(0, ENTITIES, PUSH_ROWS):
        ids = np.arange(first, min(first + PUSH_ROWS, ENTITIES))
        rows = {"id": ids, "event_time": timestamps(np.full(len(ids), START))}
        cluster.client.push(
            NAME, pa.table(rows | dict(zip(FEATURES, values[ids].T, strict=True))), strict=True
        )
    numbers = np.arange(EXAMPLES)
    ids = numbers % ENTITIES
    table = pa.table({"id": ids, "at": timestamps(START + 1 + numbers), "label": labels(values)[ids]})
    file = cluster.run(artifacts.upload("spine.parquet", to_parquet(table)))
    spine = features_pb2.Spine(file=features_pb2.Spine.FileSpine(artifact=file, timestamp="at"))
    return features_pb2.DatasetSpec(name=NAME, service=NAME, spine=spine, label="label")


def labels(values: np.ndarray) -> np.ndarray:
    return np.asarray(values[:, 0] + values[:, -1] > 1)


def check_memory(node: Node) -> None:
    lines = Path(f"/proc/{node.pid}/status").read_text().splitlines()
    peak = next(int(line.split()[1]) << 10 for line in lines if line.startswith("VmHWM:"))
    assert peak <= MEMORY_BYTES, f"the peak RSS of {node.directory.name}"


@contextmanager
def losing(cluster: Cluster, node: Node, stage: str) -> Iterator[ProgressCallback]:
    """Yields a progress callback that kills the node partway through a stage. It stays down until the end."""
    is_killed = False

    def on_progress(label: str, done: int, total: int) -> None:
        nonlocal is_killed
        if not is_killed and stage in label and total // 4 < done < total:
            check_memory(node)
            node.kill()
            is_killed = True

    yield on_progress
    assert is_killed, f"`{stage}` reported no partial progress; raise COVEY_LARGE_GB"
    node.start()
    cluster.wait_until_replicated()


def check_examples(client: covey.Client, values: np.ndarray) -> None:
    """Compares some features of all examples, and all features of the first ones."""
    dataset, columns = client.scan_dataset(NAME), [f"{NAME}__{each}" for each in FEATURES]
    seen = np.zeros(EXAMPLES, dtype=int)
    sampled = {columns[each]: each for each in SAMPLED_FEATURES}
    for batch in dataset.to_batches(columns=["id", "at", "label", *sampled]):
        numbers = batch["at"].cast(pa.int64()).to_numpy() - START - 1
        np.add.at(seen, numbers, 1)
        ids = numbers % ENTITIES
        np.testing.assert_array_equal(batch["id"], ids)
        np.testing.assert_array_equal(batch["label"].to_numpy(zero_copy_only=False), labels(values)[ids])
        for name, feature in sampled.items():
            np.testing.assert_array_equal(batch[name], values[ids, feature])
    assert (seen == 1).all(), "every example occurs once"
    head = dataset.head(1_000, batch_readahead=0, fragment_readahead=0)
    np.testing.assert_array_equal(
        np.column_stack(head.select(columns).columns), values[head["id"].to_numpy()]
    )


def test_a_large_training_set_builds_and_trains_while_nodes_are_killed(tmp_path: Path) -> None:
    values = np.random.default_rng(0).random((ENTITIES, len(FEATURES)))
    with Cluster(tmp_path, "--memory=2GiB", nodes=3, replication_factor=3) as cluster:
        cluster.wait_until_replicated()
        spec = store(cluster, values)
        # The client uses the first node.
        with losing(cluster, cluster.nodes[1], "building") as on_progress:
            cluster.run(datasets.build(spec, on_progress))
        manifest = cluster.run(datasets.find(NAME, None))
        assert manifest.rows == EXAMPLES
        assert manifest.artifact.bytes >= BYTES
        check_examples(cluster.client, values)

        with losing(cluster, cluster.nodes[2], "trees") as on_progress:
            trained = cluster.client.train(
                NAME,
                algorithm="gradient_boosting",
                model=NAME,
                parameters={"n_estimators": 8, "num_leaves": 15, "learning_rate": 0.5},
                holdout_fraction=0.05,
                progress=on_progress,
            )
        assert trained.holdout_metrics["auc"] > 0.98
        cluster.client.apply(covey.Deployment(name=NAME, model=NAME, version=trained.version))
        scored = cluster.client.predict(NAME, {"id": np.arange(1_000)})["prediction"].to_numpy()
        assert np.mean((scored > 0.5) == labels(values)[:1_000]) > 0.93
        for node in cluster.nodes:
            check_memory(node)

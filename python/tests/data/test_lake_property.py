"""A view that follows a Delta or Iceberg table equals it after any operations, while nodes are killed.

COVEY_LAKE_SEQUENCES is the number of sequences per format, COVEY_LAKE_SEED the seed of the first one, and
COVEY_LAKE_STEPS their length.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing

import pytest

pytest.register_assert_rewrite("support.lakehouse.sequence")

from support.lake_tables import python  # noqa: E402
from support.lakehouse.operations import OPERATIONS  # noqa: E402 (after the line above)
from support.lakehouse.sequence import Sequence  # noqa: E402
from support.lakehouse.worker import Worker  # noqa: E402
from support.launcher import Cluster  # noqa: E402

SEQUENCES = int(os.environ.get("COVEY_LAKE_SEQUENCES", "1"))
SEED = int(os.environ.get("COVEY_LAKE_SEED", "0"))
STEPS = int(os.environ.get("COVEY_LAKE_STEPS", "10"))


@pytest.fixture(scope="module")
def worker() -> Iterator[Worker]:
    with closing(Worker(python())) as worker:
        yield worker


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("lake"), nodes=3, replication_factor=3, groups=4) as cluster:
        yield cluster


@pytest.mark.parametrize("table_format", OPERATIONS)
@pytest.mark.parametrize("seed", range(SEED, SEED + SEQUENCES))
def test_view_equals_its_table_after_each_step(
    cluster: Cluster, worker: Worker, table_format: str, seed: int
) -> None:
    cluster.start_stopped_nodes()
    sequence = Sequence(cluster, worker, table_format, seed)
    try:
        sequence.run(STEPS)
    finally:
        print(f"COVEY_LAKE_SEED={seed} COVEY_LAKE_STEPS={STEPS}:", ", ".join(sequence.log))  # noqa: T201

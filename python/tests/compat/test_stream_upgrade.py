"""A rolling upgrade from release 0.4 loses no event of a stored stream that is being written."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from functools import partial

import pytest
from support.launcher import Cluster, eventually, wait_until
from support.releases import unpack_binary

import covey
from covey.node import find_binary

START = datetime.now(timezone.utc) - timedelta(days=2)
SIZES = {"card": 40, "shop": 7}
BATCH = 50


def definitions():
    keys = [covey.Column(it, "int64") for it in SIZES]
    cents = covey.Column("cents", "int64")
    shared = {"stream": "paid", "event_key": "id"}
    yield covey.Entity(name="payment", join_keys={"id": "int64"})
    yield covey.FeatureView(name="paid", entity="payment", columns=[*keys, cents], **shared)
    for key in SIZES:
        total = covey.Aggregate("cents", "sum", "30d", name="total")
        columns = [covey.Column("id", "int64"), cents]
        yield covey.Entity(name=key, join_keys={key: "int64"})
        yield covey.FeatureView(name=f"by_{key}", entity=key, columns=columns, aggregates=[total], **shared)
        yield covey.FeatureService(name=key, views=[covey.Selection(f"by_{key}", ["total"])])


def event(number, batch):
    """Each batch gives its events other keys and amounts."""
    keys = {key: (number + batch) % size for key, size in SIZES.items()}
    return keys | {"id": number, "cents": number + batch, "event_time": START + timedelta(seconds=number)}


@pytest.mark.full
def test_no_event_or_correction_is_lost_during_a_rolling_upgrade(tmp_path):
    released = unpack_binary("764dcd1", tmp_path)
    current = {}
    stop = threading.Event()

    def write(client):
        batch = 0
        while not stop.is_set():
            # The first five rows correct events of the previous batch.
            numbers = range(max(0, batch * BATCH - 5), (batch + 1) * BATCH)
            rows = [event(it, batch) for it in numbers]
            eventually(partial(client.push, "paid", rows))
            current.update({it["id"]: it for it in rows})
            batch += 1

    def wait_for_writes():
        count = len(current)
        wait_until(lambda: len(current) >= count + 5 * BATCH or writer.done())

    with Cluster(tmp_path, nodes=3, replication_factor=3, binary=str(released)) as cluster:
        cluster.wait_until_replicated()
        cluster.client.apply(*definitions())
        endpoints = [it.endpoint for it in cluster.nodes]
        with covey.connect(endpoints) as client, ThreadPoolExecutor(1) as threads:
            writer = threads.submit(write, client)
            try:
                for node in cluster.nodes:
                    wait_for_writes()
                    node.binary = find_binary()
                    node.restart()
                wait_for_writes()
                eventually(lambda: cluster.cli("upgrade", "finalize"))
                wait_for_writes()
            finally:
                stop.set()
            writer.result()
            for key, size in SIZES.items():
                expected = Counter()
                for row in current.values():
                    expected[row[key]] += row["cents"]
                found = client.features(key, {key: list(range(size))}, consistency="linearizable")
                assert found[f"by_{key}__total"].to_pylist() == [expected[it] for it in range(size)]
        eventually(lambda: cluster.cli("verify"))
    released.unlink()

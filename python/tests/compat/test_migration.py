"""History that release 0.2 wrote is converted to column blocks online, and every read stays the same."""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support.launcher import GROUPS, Cluster, eventually
from support.lifecycle import invariants
from support.lifecycle.checks import Invariant, require
from support.lifecycle.project import Project, timestamp
from support.lifecycle.reference import DAY, HOUR, TICK
from support.lifecycle.registry import Step
from support.lifecycle.runner import replay
from support.releases import unpack_binary

import covey
from covey.node import find_binary
from covey.transport import effects
from covey.v1 import cluster_pb2

Row = dict[str, Any]
ORIGIN = int(time.time()) // 60 - DAY
# Views are converted in name order. This one is last, and large enough to be interrupted.
VISITS, ORDERS = "visits", "orders"
SHOPS, VISITS_PER_SHOP = 100, 300
RELEASED_STEPS = [
    *map(Step, ("declare", "push", "backfill_rows")),
    *(Step("burst", choice) for choice in (1, 4)),
    Step("push_into_burst", 5),
    Step("correct", 50),
    Step("build"),
]
CONVERTED_STEPS = [Step("push_into_burst", 6), Step("re_push"), Step("correct", 90), Step("verify_datasets")]


def row(shop: int, minutes: float, amount: int) -> Row:
    return {"shop": shop, "event_time": timestamp(ORIGIN + minutes), "amount": amount}


def store_shops(client: covey.Client) -> list[Row]:
    """Pushes visits, which it returns, and a burst of orders of which some are moved or deleted."""
    amount = covey.Column("amount", "int64")
    windows = [covey.Aggregate("amount", "count", "30d"), covey.Aggregate("amount", "sum", "30d")]
    client.apply(
        covey.Entity(name="shop", join_keys={"shop": "int64"}),
        covey.FeatureView(name=VISITS, entity="shop", columns=[amount], aggregates=windows),
        covey.FeatureView(
            name=ORDERS,
            entity="shop",
            columns=[amount, covey.Column("id", "int64")],
            aggregates=[*windows, covey.Aggregate("amount", "max", "1h", step="1s")],
            event_key="id",
        ),
        *(covey.FeatureService(name=name, views=[covey.Selection(name)]) for name in (VISITS, ORDERS)),
    )
    orders = [row(0, number // 4 * TICK, number) | {"id": number} for number in range(200)]
    client.push(ORDERS, orders)
    later = {"created_time": timestamp(ORIGIN + 10)}
    client.push(ORDERS, [each | row(0, 1, 1_000 + each["id"]) | later for each in orders[::7]])
    client.push(ORDERS, [each | later | {"deleted": True} for each in orders[3::7]])
    visits = [row(shop, -visit * TICK, visit) for shop in range(SHOPS) for visit in range(VISITS_PER_SHOP)]
    client.push(VISITS, visits)
    return visits


@contextmanager
def writing(cluster: Cluster, visits: list[Row]) -> Iterator[None]:
    """Pushes new and late visits without a pause, and adds them to `visits`."""
    is_done = threading.Event()

    def write(client: covey.Client) -> None:
        while not is_done.is_set():
            number = len(visits)
            shop, late = number // 2 % SHOPS, -(number % VISITS_PER_SHOP) * TICK
            rows = [row(shop, late, number), row(shop, number * TICK, number)]
            eventually(partial(client.push, VISITS, rows))
            visits.extend(rows)

    with cluster.nodes[0].connect() as client, ThreadPoolExecutor(1) as threads:
        writer = threads.submit(write, client)
        try:
            yield
        finally:
            is_done.set()
        writer.result()


def converted(cluster: Cluster) -> set[tuple[str, str]]:
    """The views and groups whose conversion a node has logged, which follows their `Columnar` marker."""
    logs = "".join(node.log() for node in cluster.nodes)
    return set(re.findall(r"sealed history into column blocks view=(\w+) group=(\w+)", logs))


def verified_keys(cluster: Cluster) -> int:
    """Fails unless all replicas are equal. Returns the number of keys in the data groups."""
    eventually(lambda: cluster.cli("verify"))
    method = effects.method("Cluster/VerifyGroup", cluster_pb2.VerifyGroupReply)
    replies: list[cluster_pb2.VerifyGroupReply] = []
    for group in range(1, GROUPS + 1):
        cluster.run(effects.watch(method, cluster_pb2.VerifyGroupRequest(group=group), replies.append))
    return sum(each.verdict.keys for each in replies)


def history(cluster: Cluster, view: str, columns: str) -> list[tuple[int, ...]]:
    result = json.loads(cluster.cli("sql", f"select {columns} from history.{view}", "--output=json"))
    return sorted(tuple(each.values()) for each in result)


def order_features(cluster: Cluster) -> list[Row]:
    """The features as of now, and as of times inside the burst and around the corrections."""
    minutes = [0, 10 * TICK, 37 * TICK, 1, 2, 11, HOUR + 20 * TICK]
    past = [{"shop": 0, "at": timestamp(ORIGIN + each)} for each in minutes]
    now = cluster.client.features(ORDERS, [{"shop": 0}], consistency="linearizable")
    return [*now, *cluster.client.features(ORDERS, past, as_of="at", consistency="linearizable")]


def check_reads(project: Project, visits: list[Row], orders: list[Row]) -> None:
    cluster = project.cluster
    assert order_features(cluster) == orders
    kept = [(each, each + 1_000 * (each % 7 == 0)) for each in range(200) if each % 7 != 3]
    assert history(cluster, ORDERS, "id, amount") == kept
    amounts = [[each["amount"] for each in visits if each["shop"] == shop] for shop in range(SHOPS)]
    read = cluster.client.features(VISITS, {"shop": list(range(SHOPS))}, consistency="linearizable")
    assert read[f"{VISITS}__amount_count_30d"].to_pylist() == list(map(len, amounts))
    assert read[f"{VISITS}__amount_sum_30d"].to_pylist() == list(map(sum, amounts))
    events = sorted((each.key, each.amount) for each in project.state.events)
    assert history(cluster, project.view, f"{project.key}, amount") == events
    invariants.check(project)


@pytest.mark.full
def test_released_history_is_converted_during_writes_and_a_crash(tmp_path: Path) -> None:
    released = unpack_binary("338050b", tmp_path)
    with Cluster(tmp_path, nodes=3, replication_factor=3, binary=str(released)) as cluster:
        cluster.wait_until_replicated()
        run = replay(cluster, RELEASED_STEPS)
        assert not run.violation, str(run.violation)
        project, visits = run.project, store_shops(cluster.client)
        stored, orders = len(visits), order_features(cluster)
        examples = list(cluster.client.dataset(project.dataset))
        assert verified_keys(cluster) > stored

        with writing(cluster, visits):
            cluster.upgrade(find_binary())
            eventually(lambda: cluster.cli("upgrade", "finalize"))
            eventually(lambda: require(Invariant.OUTCOME, converted(cluster), "no conversion has begun"))
            for node in cluster.nodes:
                node.kill()
            cluster.restart()
            # The crash can come between one conversion's last step and its log line.
            pairs = len((ORDERS, project.labels, project.view, VISITS)) * GROUPS
            eventually(lambda: require(Invariant.OUTCOME, len(converted(cluster)) >= pairs - 1, "converting"))
        # Only blocks need fewer keys than there are rows. A later row and its request take up to two.
        keys_max = stored // 4 + 2 * (len(visits) - stored)
        eventually(lambda: require(Invariant.OUTCOME, verified_keys(cluster) < keys_max, "too many keys"))
        check_reads(project, visits, orders)

        run.advance(Step("rebuild"))
        assert list(cluster.client.dataset(project.dataset, 2)) == examples
        for step in CONVERTED_STEPS:
            run.advance(step)
        assert not run.violation, str(run.violation)
        cluster.back_up_and_restore()
        check_reads(project, visits, orders)
    released.unlink()

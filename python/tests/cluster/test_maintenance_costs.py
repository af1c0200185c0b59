"""Maintenance costs what it touches: unrelated data adds no work, and more groups add no commits in sequence.

Every operation of `OPERATIONS` runs in three clusters, and the tests compare its counts. To print them, run
this file with `-s`.
"""

from __future__ import annotations

import random
import re
import urllib.request
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from support.launcher import Cluster, cli, running, wait_for

import covey
from covey import Aggregate, Column, Entity, FeatureView
from covey.v1 import features_pb2

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

KEYS, BYTES, COMMITS, SEQUENCE = "keys_scanned", "bytes_rewritten", "commits", "commits_in_sequence"
# The count of an operation that has no maintenance counters.
READ = "bytes_read"
COUNTS = (KEYS, BYTES, READ, COMMITS, SEQUENCE)
# The share that unrelated data may add to a count.
TOLERANCE = 0.2
# Concurrent commits count as a sequence if one happens to begin after another has ended, so that count may
# differ by this much. One loop over the groups would add 28.
STAGGER = 10

# One unit of unrelated data. Each order is also a logged prediction with a label.
UNIT_ORDERS, UNIT_PROFILES = 300, 3_000
ORDERS_PER_REQUEST = 100
# A purge rewrites whole files of 2 MiB, so even one unit must fill several files of its group.
UNIT_DOCUMENTS, DOCUMENT_BYTES = 400, 16_000
# The data that the operations work on. Each of 32 groups has some of it.
OWN_ROWS = 400
KEY_RANGE = 120_000
CUSTOMERS = ("first", "second", "third", "fourth")

NOW = datetime.now(timezone.utc).replace(microsecond=0)
YESTERDAY, LAST_MONTH = NOW - timedelta(days=1), NOW - timedelta(days=30)
AMOUNT = Column("amount", "float64")
RATES = FeatureView("rates", "currency", [AMOUNT])
BALANCES = FeatureView("balances", "account", [AMOUNT])
REFUNDS = FeatureView(
    "refunds", "refund", [Column("till", "int64"), AMOUNT], stream="refunds", event_key="refund"
)
VISITS = FeatureView("visits", "visit", [AMOUNT], stream="visits", event_key="visit")


class Size(NamedTuple):
    groups: int
    units: int


BASE, MORE_DATA, MORE_GROUPS = SIZES = Size(4, 1), Size(4, 10), Size(32, 1)


class Site:
    """A node with the data of all operations, and with unrelated data in the same namespace."""

    def __init__(self, cluster: Cluster, directory: Path, units: int) -> None:
        self.cluster = cluster
        self.client = cluster.client
        self.endpoint = cluster.nodes[0].endpoint
        self.directory = directory
        self.units = units
        self.unerased = iter(CUSTOMERS)

    def fill(self) -> None:
        keys = ("currency", "account", "refund", "till", "visit", "member")
        profiles = FeatureView("profiles", "member", [AMOUNT])
        self.client.apply(
            *(Entity(it, {it: "int64"}) for it in keys), RATES, BALANCES, REFUNDS, VISITS, profiles
        )
        self.client.push("rates", rows("currency"))
        self.client.push("balances", rows("account"))
        self.client.push("refunds", rows("refund", till=[it % 200 for it in range(OWN_ROWS)]))
        self.client.push("visits", rows("visit", event_time=LAST_MONTH))
        self.client.push("profiles", rows("member", self.units * UNIT_PROFILES))
        self._serve_orders()

    def _serve_orders(self) -> None:
        past = [{**order(it, f"early-{it % 5}", minute=it), "y": it % 2 == 0} for it in range(20)]
        events = self.client.events("orders", past, id="id", time="ts")
        shop = events.by("shop")
        data = events.training_set([events.by("customer").count("7d"), shop["amount"].max("7d")], label="y")
        outputs = {"oldest": shop["street"].first("7d"), "recent": shop["customer"].last_n(2, "7d").length()}
        endpoint = data.train("naive_bayes").deploy(outputs=outputs)
        requests = [
            [order(100 * number + it, customer, minute=30) for it in range(10)]
            for number, customer in enumerate(CUSTOMERS, start=1)
        ]
        for first in range(1_000, 1_000 + self.units * UNIT_ORDERS, ORDERS_PER_REQUEST):
            numbers = range(first, first + ORDERS_PER_REQUEST)
            requests.append([order(it, f"other-{it // 2}", minute=40) for it in numbers])
        for number, request in enumerate(requests):
            endpoint.score(request, record=True, request_id=f"request-{number}")
        ids = [it["id"] for request in requests for it in request]
        wait_for(lambda: len(self.client.prediction_log(endpoint.name)), lambda it: it == len(ids), poll=0.5)
        endpoint.label(ids)

    def metrics(self) -> str:
        with urllib.request.urlopen(f"http://{self.endpoint}/metrics") as reply:
            return reply.read().decode()

    def counters(self, operation: str) -> Counter[str]:
        series = rf'^covey_maintenance_(\w+)_total{{operation="{operation}"}} (\d+)'
        return Counter({name: int(it) for name, it in re.findall(series, self.metrics(), re.MULTILINE)})

    def counter(self, name: str) -> int:
        (value,) = re.findall(rf"^{name} (\d+)", self.metrics(), re.MULTILINE)
        return int(value)

    def is_backfilling(self) -> bool:
        request = features_pb2.GetCatalogRequest()
        catalog = self.cluster.call("Features/GetCatalog", request, features_pb2.Catalog)
        return any(it.HasField("backfill") for it in catalog.views)

    def reclaim(self) -> None:
        """Also waits for all cleanups."""
        cli(self.endpoint, "reclaim", "--timeout=120s")


def rows(key: str, count: int = OWN_ROWS, **columns: object) -> dict[str, object]:
    """The keys of all views cover one range, so that they are interleaved in a group."""
    return {
        key: list(range(0, KEY_RANGE, KEY_RANGE // count)),
        "amount": 1.0,
        "event_time": YESTERDAY,
        **columns,
    }


def order(number: int, customer: str, minute: int) -> dict[str, Any]:
    time = YESTERDAY + timedelta(minutes=minute)
    own = {"id": number, "ts": time, "customer": customer, "street": f"street of {customer}"}
    return {**own, "shop": f"shop-{number // 5}", "amount": float(number)}


def erase_customer(site: Site) -> None:
    report = site.client.erase({"customer": next(site.unerased)})
    assert {kind for kind, _ in report.erased} >= {"rows", "predictions", "labels", "receipts"}


def replace_rates(site: Site) -> None:
    site.client.push("rates", rows("currency", amount=2.0), replace=True)
    site.reclaim()


def delete_rates(site: Site) -> None:
    site.client.delete("view", "rates")
    site.reclaim()


def add_aggregate(site: Site) -> None:
    site.client.apply(replace(BALANCES, aggregates=[Aggregate("amount", "sum", "30d")]))
    wait_for(site.is_backfilling, lambda it: not it, poll=0.1)


def add_derived_view(site: Site) -> None:
    columns = [Column("refund", "int64"), AMOUNT]
    name = f"tills_{len(site.client.list('view'))}"
    site.client.apply(FeatureView(name, "till", columns, stream="refunds", event_key="refund"))
    assert len(site.client.history(name)) == OWN_ROWS


def expire_visits(site: Site) -> None:
    """The first retention in a namespace starts a scan of all its groups."""
    site.client.apply(replace(VISITS, ttl="7d", retention="7d"))
    wait_for(
        lambda: cli(site.endpoint, "sql", "select visit from visits limit 1"), lambda it: not it, poll=0.5
    )


def store_documents(site: Site) -> None:
    """Puts incompressible documents and some readers into a namespace of one group."""
    client = site.client
    client.apply(
        covey.Namespace("library", groups=1),
        *(Entity(it, {it: "int64"}, namespace="library") for it in ("document", "reader")),
        FeatureView("documents", "document", [Column("content", "bytes")]),
        FeatureView("readers", "reader", [AMOUNT]),
    )
    client.push("readers", rows("reader"))
    source = random.Random(0)  # noqa: S311
    for unit in range(site.units):
        numbers = [it + unit for it in range(0, KEY_RANGE, KEY_RANGE // UNIT_DOCUMENTS)]
        content = [source.randbytes(DOCUMENT_BYTES) for _ in numbers]
        client.push("documents", {"document": numbers, "content": content}, event_time=YESTERDAY)
    # This purge also pays for the first compaction of the documents.
    client.erase({"reader": 0})


def erase_reader(site: Site) -> None:
    assert site.client.erase({"reader": KEY_RANGE // 2}).erased == {("rows", "readers"): 1}


def back_up(site: Site) -> int:
    return int(cli(site.endpoint, "backup", "create", site.directory / "backups", "--timeout=120s")["bytes"])


def verify(site: Site) -> int:
    before = site.counter("covey_verify_bytes_total")
    cli(site.endpoint, "verify")
    return site.counter("covey_verify_bytes_total") - before


def delete_documents(site: Site) -> None:
    site.client.delete("view", "documents")
    site.reclaim()


def move_replicas(site: Site) -> int:
    """Moves every replica to a new node."""
    with running(site.directory / "second", join=site.endpoint) as node:
        cli(node.endpoint, "node", "decommission", "n1")
        return site.counter("covey_raft_snapshot_sent_bytes_total")


@dataclass(frozen=True)
class Operation:
    # The `operation` label of its counters. Without counters, `run` returns the bytes that it has read.
    name: str
    run: Callable[[Site], int | None]
    # The counts that must not be zero, which shows that the operation has run.
    expected: tuple[str, ...]
    # The counts that may grow in proportion to the group, each with the reason.
    proportional: Mapping[str, str] = field(default_factory=dict)
    prepare: Callable[[Site], None] = lambda _: None
    # Each step of an operation can add stagger, so one with many steps is repeated.
    runs: int = 1

    def measure(self, site: Site) -> Counter[str]:
        """The counts of the first run, with the fewest commits in sequence of any."""
        self.prepare(site)
        runs = [self._count(site) for _ in range(self.runs)]
        runs[0][SEQUENCE] = min(it[SEQUENCE] for it in runs)
        return runs[0]

    def _count(self, site: Site) -> Counter[str]:
        before = site.counters(self.name)
        size = self.run(site)
        return site.counters(self.name) - before if size is None else Counter({READ: size})


ENTITY_FIRST = "keys begin with the entity, so a scan passes those of other views"
# They run in this order.
OPERATIONS = [
    Operation("indexing", erase_customer, (KEYS,), {KEYS: "a replica indexes each field once"}),
    Operation("erasure", erase_customer, (KEYS, COMMITS), runs=3),
    Operation("backfill", add_aggregate, (KEYS, COMMITS), dict.fromkeys((COMMITS, SEQUENCE), ENTITY_FIRST)),
    Operation("stream_backfill", add_derived_view, (KEYS, COMMITS), {KEYS: ENTITY_FIRST}, runs=3),
    Operation("expiry", expire_visits, (KEYS, COMMITS), {KEYS: ENTITY_FIRST}),
    Operation("cleanup", replace_rates, (COMMITS,)),
    Operation("reclaim", delete_rates, (BYTES,), {BYTES: "it compacts the group"}),
    Operation("backup", back_up, (READ,), {READ: "a full backup copies the group"}),
    Operation("verification", verify, (READ,), {READ: "it reads the group"}),
    Operation("purge", erase_reader, (BYTES,), prepare=store_documents),
    Operation("move", move_replicas, (READ,), {READ: "it copies the group"}, prepare=delete_documents),
]
each_operation = pytest.mark.parametrize("operation", OPERATIONS, ids=lambda it: it.name)


class Measured(NamedTuple):
    counts: dict[str, Counter[str]]
    # The `operation` labels that the node exports.
    labels: set[str]


def measure(directory: Path, size: Size) -> Measured:
    with Cluster(directory, "--verify-every=0s", nodes=1, groups=size.groups) as cluster:
        site = Site(cluster, directory, size.units)
        site.fill()
        counts = {it.name: it.measure(site) for it in OPERATIONS}
        labels = re.findall(r'^covey_maintenance_\w+{operation="(\w+)"}', site.metrics(), re.MULTILINE)
        return Measured(counts, set(labels))


@pytest.fixture(scope="module")
def measured(tmp_path_factory: pytest.TempPathFactory) -> dict[Size, Measured]:
    directories = [tmp_path_factory.mktemp("cluster") for _ in SIZES]
    # Much of the time is spent waiting for periodic tasks.
    with ThreadPoolExecutor(len(SIZES)) as pool:
        results = dict(zip(SIZES, pool.map(measure, directories, SIZES), strict=True))
    print("\noperation", "count", *SIZES, sep=" | ")  # noqa: T201
    for operation in OPERATIONS:
        for count in COUNTS:
            values = [it.counts[operation.name][count] for it in results.values()]
            if any(values):
                print(operation.name, count, *(f"{it:,}" for it in values), sep=" | ")  # noqa: T201
    return results


def test_every_counted_operation_is_in_the_table(measured: dict[Size, Measured]) -> None:
    assert measured[BASE].labels
    assert measured[BASE].labels - {it.name for it in OPERATIONS} == set()


@each_operation
def test_an_operation_reports_its_work(measured: dict[Size, Measured], operation: Operation) -> None:
    for size, result in measured.items():
        assert set(+result.counts[operation.name]) >= set(operation.expected), size


@each_operation
def test_unrelated_data_adds_no_work_beyond_the_declared(
    measured: dict[Size, Measured], operation: Operation
) -> None:
    base, grown = (measured[it].counts[operation.name] for it in (BASE, MORE_DATA))
    excess = {}
    for count in COUNTS:
        factor = MORE_DATA.units / BASE.units if count in operation.proportional else 1
        stagger = STAGGER if count == SEQUENCE else 0
        if grown[count] > base[count] * factor * (1 + TOLERANCE) + stagger:
            excess[count] = (base[count], grown[count])
    assert excess == {}


@each_operation
def test_more_groups_add_no_commits_in_sequence(measured: dict[Size, Measured], operation: Operation) -> None:
    base, spread = (measured[it].counts[operation.name] for it in (BASE, MORE_GROUPS))
    assert spread[SEQUENCE] <= base[SEQUENCE] + STAGGER

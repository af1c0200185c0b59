"""Views follow PostgreSQL tables through a running Debezium. `make debezium-test` runs it."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import closing

import pytest
from support.capture.engine import ENCODINGS, Debezium
from support.capture.orders import MARKER, Orders
from support.capture.tables import TABLES, Follower
from support.databases.postgres import postgres
from support.launcher import start_in
from support.manual import Shell
from support.topics.broker import Broker
from support.topics.cluster import Covey
from support.topics.log import Record
from support.topics.registry import Registry
from support.topics.sasl import PASSWORD, USER

SEED = int(os.environ.get("COVEY_DEBEZIUM_SEED", "1"))
ROUNDS = int(os.environ.get("COVEY_DEBEZIUM_ROUNDS", "6"))
CHANGES_PER_ROUND = 45


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def registry() -> Iterator[Registry]:
    with Registry() as registry:
        yield registry


@pytest.fixture
def port() -> Iterator[int]:
    with postgres() as server:
        yield server.port


def test_views_equal_their_tables_or_have_a_dead_letter_for_each_difference(
    shell: Shell, broker: Broker, registry: Registry, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The engine writes its log to the working directory.
    monkeypatch.chdir(shell.directory)
    node, brokers = Covey(shell), f"kafka://{broker.address}"
    entries = [{"address": brokers}, {"address": registry.url, "username": USER, "password": PASSWORD}]
    shell.write("connections", json.dumps({"main": entries}))
    flags = f"--connections connections --allow-source {brokers} --allow-source {registry.url}"
    start_in(shell, 1, f"--init capture {flags}")
    options = {"schema_registry": registry.url, "connection": "main"}
    followers = {
        (name, encoding): Follower(node, broker, f"{name}_{encoding}", table.columns, **options)
        for name, table in TABLES.items()
        for encoding in ENCODINGS
    }
    ids: dict[str, list[int]] = {name: [] for name in TABLES}
    orders = Orders(port, SEED, large_share=0.3)
    orders.change(9)
    with closing(Debezium(port)) as debezium:
        events = debezium.snapshot(MARKER)
        for name in TABLES:
            orders.leave_large_values_unchanged(name)
        for number in range(ROUNDS):
            orders.change(CHANGES_PER_ROUND)
            events += debezium.until(MARKER)
            registry.schemas = [{"schema": text, "subject": "orders"} for text in debezium.avro_schemas]
            for event in events:
                ids[event.table].append(json.loads(event.encoded["json"][0] or "")["id"])
            for (name, encoding), follower in followers.items():
                parts = [(it.encoded[encoding], it.headers) for it in events if it.table == name]
                follower.send([Record(value, key, headers) for (key, value), headers in parts])
            if number == ROUNDS // 2:
                shell.stop()
                start_in(shell, 1, flags)
            for (name, _), follower in followers.items():
                follower.wait()
                follower.check(orders.rows(name), ids[name], is_exact=TABLES[name].is_exact)
            events = []

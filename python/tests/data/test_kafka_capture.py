"""Change data capture with partial rows. `debezium_postgres.py` tests it with a running Debezium."""

from __future__ import annotations

import base64
import itertools
import json
from collections.abc import Iterator
from typing import Any

import pytest
from support.capture.tables import RECORDING, TABLES, Follower
from support.launcher import start_in
from support.manual import Shell
from support.topics.broker import Broker, Topic
from support.topics.cluster import Covey
from support.topics.log import MILLIS, Partition, Record

UNAVAILABLE = "__debezium_unavailable_value"
_times = itertools.count(MILLIS)


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, broker: Broker) -> Iterator[Covey]:
    with Shell(tmp_path_factory.mktemp("capture")) as shell:
        start_in(shell, 1, f"--init capture --memory 1GiB --allow-source kafka://{broker.address}")
        yield Covey(shell)


def change(op: str, number: int, customer: int = 42, **fields: Any) -> Record:
    """An event of a table whose primary key is `id`. Only a deletion has a `before`."""
    row = {"id": number, "customer_id": customer} | fields
    event = {"before": None, "after": None, "op": op, "source": {"ts_ms": next(_times)}}
    event["before" if op == "d" else "after"] = row
    return Record(json.dumps(event).encode(), json.dumps({"id": number}).encode())


def test_recorded_events_leave_each_view_equal_to_its_table(node: Covey, broker: Broker) -> None:
    tables: dict[str, list[Any]] = {}
    for line in map(json.loads, RECORDING.read_text().splitlines()):
        if "table" in line:
            lines = tables[line["table"]] = []
        lines.append(line)
    for name, lines in tables.items():
        follower, events = (
            Follower(node, broker, name, TABLES[name].columns),
            [it for it in lines if "key" in it],
        )
        records = []
        for event in events:
            headers = [(header.encode(), text.encode()) for header, text in event["headers"].items()]
            value = event["value"] and json.dumps(event["value"]).encode()
            records.append(Record(value, json.dumps(event["key"]).encode(), headers))
        for first in range(0, len(records), 12):
            follower.read(records[first : first + 12])
        expected = [line["row"] for line in lines if "row" in line]
        follower.check(expected, [it["key"]["id"] for it in events], is_exact=TABLES[name].is_exact)


def test_deletion_with_column_defaults_is_a_dead_letter(node: Covey, broker: Broker) -> None:
    view = Follower(node, broker, "defaults", {"status": "string"})
    view.read(
        [change("c", 1, status="paid"), change("c", 2, status="paid"), change("c", 3, 5, status="paid")]
    )
    # The customer is 0 without a default, and 5 with one. Only order 3 is that customer's.
    for number, customer in [(1, 0), (2, 5), (3, 5)]:
        view.read([change("u", 1, status="sent"), change("d", number, customer, status="new")])
    assert [row["id"] for row in view.rows()] == [1, 2]
    reasons = view.reasons()
    assert sorted(reasons) == [4, 6]
    assert "`customer_id` 5 and `id` 2" in reasons[6]


def test_update_that_may_have_changed_the_entity_is_stored_and_reported(node: Covey, broker: Broker) -> None:
    view = Follower(node, broker, "moved", {})
    view.read([change("c", 1), change("u", 1), change("u", 1, 43)])
    assert [row["customer_id"] for row in view.rows()] == [42, 43]
    for _ in range(2):
        assert list(view.reasons()) == [2]
        assert "former entity" in view.reasons()[2]
        node.shell.run("covey feature dead-letters moved --replay || true")


def test_changes_of_a_stored_stream_move_and_delete_events_in_its_views(node: Covey, broker: Broker) -> None:
    log = Partition()
    broker.topics["orders"] = Topic([log])
    order, customer = ({"name": name, "type": "int64"} for name in ("id", "customer_id"))
    member = {"kind": "FeatureView", "stream": "orders", "event_key": "id"}
    node.apply(
        {"kind": "Entity", "name": "order", "join_keys": [order]},
        {"kind": "Entity", "name": "customer", "join_keys": [customer]},
        {**member, "name": "orders", "entity": "order", "columns": [customer]},
        {**member, "name": "buyers", "entity": "customer", "columns": [order]},
    )
    node.source("orders", f"kafka://{broker.address}/orders", envelope="debezium")
    # A deletion has only the primary key, and a default in place of the customer.
    for records in ([change("c", it) for it in (1, 2, 3)], [change("u", 1, 43), change("d", 2, 0)]):
        log.add(records)
        node.wait("orders", offset=log.end)
    rows = node.shell.json("covey sql 'select id, customer_id from history.buyers order by id'")
    assert rows == [{"id": 1, "customer_id": 43}, {"id": 3, "customer_id": 42}]
    assert node.reasons("orders") == {}


def test_unchanged_value_is_not_taken_from_before_a_rejected_change(node: Covey, broker: Broker) -> None:
    view = Follower(node, broker, "rejected", {"note": "string", "amount": "float64"})
    view.declare({"amount": {"min": 0}})
    view.read([change("c", 1, note="first", amount=1), change("c", 2, note="other", amount=1)])
    view.read([change("u", 1, note="second", amount=-1)])
    view.read([change("u", number, note=UNAVAILABLE, amount=2) for number in (1, 2, 3)])
    assert [(row["note"], row["amount"]) for row in view.rows()] == [("first", 1), ("other", 2)]
    assert sorted(view.reasons()) == [2, 3, 5]
    view.declare()
    # The second change may be tried first, and must then wait for the next replay.
    for _ in range(2):
        node.shell.run("covey feature dead-letters rejected --replay || true")
    assert list(view.reasons()) == [5]
    view.read([change("u", 1, note=UNAVAILABLE, amount=3)])
    assert [(row["note"], row["amount"]) for row in view.rows()] == [("second", 3), ("other", 2)]


def test_null_keeps_a_large_array_with_a_dead_letter_and_clears_a_small_one(
    node: Covey, broker: Broker
) -> None:
    view = Follower(node, broker, "weights", {"weights": "list(float64)"})
    view.read([change("c", 1, weights=[0.5] * 300), change("c", 2, weights=[0.5])])
    view.read([change("u", number, weights=None) for number in (1, 2)])
    assert [row["weights"] for row in view.rows()] == [[0.5] * 300, None]
    assert list(view.reasons()) == [2]


@pytest.mark.parametrize("kind", ["bytes", "string"])
def test_null_keeps_a_large_bit_string_with_a_dead_letter(node: Covey, broker: Broker, kind: str) -> None:
    view = Follower(node, broker, f"bits_{kind}", {"bits": kind, "note": "string"})
    bits = base64.b64encode(b"\xaa" * 5_000).decode()
    view.read([change("c", 1, bits=bits, note="a b " * 1_000), change("c", 2, bits=None, note="paid")])
    view.read([change("u", number, bits=None, note=None) for number in (1, 2)])
    assert [(row["bits"], row["note"]) for row in view.rows()] == [(bits, None), (None, None)]
    assert list(view.reasons()) == [2]


def test_null_after_few_bytes_is_a_dead_letter_until_the_column_has_a_placeholder(
    node: Covey, broker: Broker
) -> None:
    view = Follower(node, broker, "zeros", {"bits": "bytes"})
    # Debezium writes this for 40,000 zeros and a one.
    view.read([change("c", number, bits="AQ==") for number in (1, 2)])
    view.read([change("u", 1, bits=None)])
    view.read([change("u", 2, bits=base64.b64encode(UNAVAILABLE.encode()).decode())])
    view.read([change("u", 2, bits=None)])
    assert [row["bits"] for row in view.rows()] == [None, None]
    assert list(view.reasons()) == [2]


@pytest.mark.parametrize("kind", ["list(float64)", "bytes", "string"])
@pytest.mark.parametrize("batch_size", [1, 4])
def test_each_key_change_of_an_unknown_row_with_a_null_is_a_dead_letter(
    node: Covey, broker: Broker, kind: str, batch_size: int
) -> None:
    view = Follower(node, broker, f"rekeyed_{kind[:4]}_{batch_size}", {"large": kind})
    records = []
    for old in (1, 2):
        header = (b"__debezium.oldkey", json.dumps({"id": old}).encode())
        deletion, insert = change("d", old, large=None), change("c", old + 1, large=None)
        records += [deletion, Record(insert.value, insert.key, [header])]
    for first in range(0, len(records), batch_size):
        view.read(records[first : first + batch_size])
    assert [(row["id"], row["large"]) for row in view.rows()] == [(3, None)]
    assert [offset for offset, reason in sorted(view.reasons().items()) if "`large`" in reason] == [1, 3]


def test_small_updates_of_large_rows_are_written_within_the_memory_limit(node: Covey, broker: Broker) -> None:
    view = Follower(node, broker, "large", {"note": "string", "amount": "float64"})
    view.read([change("c", number, note=str(number) * 50_000, amount=0) for number in range(10)])
    # 35 MB of rows from 140 KB of messages.
    view.read([change("u", it % 10, note=UNAVAILABLE, amount=it) for it in range(700)])
    assert [(row["note"], row["amount"]) for row in view.rows()] == [
        (str(number) * 50_000, 690 + number) for number in range(10)
    ]
    assert [node.status("large")[it] for it in ("rows", "corrected", "refused")] == [710, 700, 0]

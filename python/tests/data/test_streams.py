"""One push or source feeds every view of a stream, exactly once."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from google.protobuf.json_format import MessageToJson
from pyarrow import flight
from support.launcher import cli, enable_auth, running, wait_until
from support.scenarios.file_sources import wait_for_status, write
from support.topics.broker import Broker, Topic
from support.topics.log import Partition, Record

import covey
from covey import Column
from covey.values import columns

DAY = "2026-01-01T00:00:00Z"
KINDS = ("card", "device", "shop")
CATALOG = ["entity", "view", "service"]
ENTITIES = [covey.Entity(name=kind, join_keys={kind: "string"}) for kind in KINDS]


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def node(broker: Broker, tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    options = ["--allow-source", f"kafka://{broker.address}"]
    with covey.start(tmp_path_factory.mktemp("streams") / "node", timeout=60, options=options) as client:
        client.apply(*ENTITIES)
        yield client


def view(stream: str, kind: str, *extra: Column, limit: float | None = None) -> covey.FeatureView:
    amount = Column("amount", "float64", max=limit)
    return covey.FeatureView(name=f"{stream}_{kind}", entity=kind, stream=stream, columns=[amount, *extra])


def views(stream: str) -> list[covey.FeatureView]:
    """Three views, of which the shop's rejects amounts over 100."""
    return [view(stream, "card"), view(stream, "device"), view(stream, "shop", limit=100)]


def event(card: str | None, device: str | None, amount: float, shop: str | None = "s") -> dict[str, Any]:
    return {"card": card, "device": device, "shop": shop, "amount": amount, "event_time": DAY}


# The shop sees the first two as equal, the device lacks the third, and the shop rejects the last.
EVENTS = [event("a", "x", 1), event("b", "y", 1), event("a", None, 2), event("b", "x", 200)]
STORED = [[1, 1, 2, 200], [1, 1, 200], [1, 1, 2]]


def amounts(client: covey.Client, stream: str) -> list[list[float]]:
    queries = (f"select amount from history.{stream}_{kind} order by 1" for kind in KINDS)
    return [[row["amount"] for row in cli(client, "sql", query)] for query in queries]


def table(events: list[dict[str, Any]]) -> pa.Table:
    rows = pa.Table.from_pylist(events)
    times = rows["event_time"].cast(pa.timestamp("us", "UTC"))
    return rows.drop_columns("event_time").append_column("event_time", times)


def push_json(client: covey.Client, stream: str, events: list[dict[str, Any]], endpoint: str = "") -> Any:
    """Pushes over HTTP under a fixed idempotency key, to the client's node or another one."""
    assert client.node
    rows = json.loads(MessageToJson(columns.encode(table(events))))
    body = json.dumps({"view": stream, "rows": rows, "producer": stream, "sequence": 1}).encode()
    url = f"http://{endpoint or client.node.endpoint}/covey.v1.Features/Push"
    request = urllib.request.Request(url, body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 (our node)
        return json.load(response)


def test_python_push_counts_per_view_and_is_safe_to_repeat(node: covey.Client) -> None:
    node.apply(*views("py"))
    with pytest.warns(Warning, match="view `py_shop`"):
        pushed = node.push("py", EVENTS)
    assert pushed.views == {
        "py_card": {"accepted": 4, "present": 0, "refused": 0, "skipped": 0},
        "py_device": {"accepted": 3, "present": 0, "refused": 0, "skipped": 1},
        "py_shop": {"accepted": 3, "present": 0, "refused": 1, "skipped": 0},
    }
    assert [len(node.dead_letters(f"py_{kind}")) for kind in KINDS] == [0, 0, 1]
    again = node.push("py", [*EVENTS[:3], event("c", "z", 1)])
    assert (again.accepted, again.present) == (3, 8)
    assert amounts(node, "py") == [[1, 1, 1, 2, 200], [1, 1, 1, 200], [1, 1, 1, 2]]


def test_file_push_keeps_events_that_are_equal_in_one_view(node: covey.Client, tmp_path: Path) -> None:
    node.apply(*views("file"))
    write(tmp_path / "events.jsonl", EVENTS)
    command = ("feature", "push", "file", "--file", str(tmp_path / "events.jsonl"), "--batch-size", "1")
    assert [it["accepted"] for it in cli(node, *command)["views"]] == [4, 3, 3]
    assert [it["present"] for it in cli(node, *command)["views"]] == [4, 3, 3]
    assert amounts(node, "file") == STORED


def test_flight_writes_to_every_view(node: covey.Client) -> None:
    assert node.node
    node.apply(*views("arrow"))
    rows = table(EVENTS)
    with flight.connect(f"grpc://{node.node.endpoint}") as connection:
        writer, results = connection.do_put(flight.FlightDescriptor.for_path("arrow"), rows.schema)
        with writer:
            writer.write_table(rows)
            writer.done_writing()
            totals = json.loads(results.read().to_pybytes())
    assert totals["views"]["arrow_device"] == {"accepted": 3, "refused": 0, "skipped": 1}
    assert amounts(node, "arrow") == STORED


def test_retry_writes_only_what_is_missing_after_views_joined_and_left(node: covey.Client) -> None:
    card, device, shop = views("retry")
    node.apply(device, shop)
    push_json(node, "retry", EVENTS)
    node.apply(card, replace(shop, stream=None))
    reply = push_json(node, "retry", EVENTS)
    assert [it["view"] for it in reply["views"]] == ["retry_card", "retry_device"]
    assert "column `shop`" in reply["warnings"][0]["message"]
    node.apply(shop)
    push_json(node, "retry", EVENTS)
    assert amounts(node, "retry") == STORED


def test_invalid_request_writes_no_view_and_keyless_event_is_not_lost(node: covey.Client) -> None:
    node.apply(view("bad", "card"), view("bad", "device"), view("bad", "shop", Column("fee", "int64")))
    with pytest.raises(covey.InvalidError, match="column `fee` of view `bad_shop` is missing"):
        node.push("bad", EVENTS)
    assert amounts(node, "bad") == [[], [], []]
    with pytest.raises(covey.InvalidError, match="rejected"):
        node.push("bad", [event(None, None, 1, None) | {"fee": 1}])
    assert [len(node.dead_letters(f"bad_{kind}")) for kind in KINDS] == [1, 1, 1]
    with pytest.raises(covey.InvalidError, match="`bad` is a stream"):
        node.push("bad", [EVENTS[0] | {"fee": 1}], replace=True)


def test_conflicting_declarations_are_rejected(node: covey.Client) -> None:
    node.apply(view("rules", "card", Column("email", "string", pii=True)))
    other = view("rules", "shop", Column("id", "int64"))
    for declared, message in [
        (replace(other, name="rules", stream=None), "name of a stream"),
        (replace(other, stream="rules_card"), "name of a view"),
        (replace(other, event_key="id"), "need the same one"),
        (view("rules", "shop", Column("card", "int64")), "but string in view `rules_card`"),
        (view("rules", "shop", Column("email", "string")), "is PII in view `rules_card`"),
    ]:
        with pytest.raises(covey.InvalidError, match=message):
            node.apply(declared)


@pytest.mark.full
def test_topic_feeds_a_joining_view_from_its_current_position(node: covey.Client, broker: Broker) -> None:
    log, (card, device, shop) = Partition(), views("topic")
    log.add([Record(json.dumps(it).encode()) for it in EVENTS])
    broker.topics["events"] = Topic([log])
    node.apply(
        device, shop, covey.Source(name="topic", view="topic", address=f"kafka://{broker.address}/events")
    )
    wait_for_status(node, "topic", rows=6, refused=1, skipped={"null key": 1})
    node.apply(card)
    log.add([Record(json.dumps(event("c", "z", 3)).encode())])
    wait_for_status(node, "topic", rows=9)
    assert amounts(node, "topic") == [[3], [1, 1, 3, 200], [1, 1, 2, 3]]


@pytest.mark.full
def test_views_in_one_group_each_keep_and_replay_a_rejected_event(node: covey.Client, broker: Broker) -> None:
    def twins(limit: float) -> list[covey.FeatureView]:
        return [replace(view("twin", "card", limit=limit), name=name) for name in ("twin_a", "twin_b")]

    log = Partition()
    log.add([Record(json.dumps(event("a", "x", 200)).encode())])
    broker.topics["twins"] = Topic([log])
    node.apply(*twins(100), covey.Source(name="twin", view="twin", address=f"kafka://{broker.address}/twins"))
    wait_until(lambda: [len(node.dead_letters(it.name)) for it in twins(100)] == [1, 1])
    for declared in twins(500):
        node.apply(declared)
        node.replay_dead_letters(declared.name)
        assert cli(node, "sql", f"select amount from history.{declared.name}") == [{"amount": 200}]


@pytest.mark.full
def test_erasure_removes_the_raw_event_from_other_views(node: covey.Client, broker: Broker) -> None:
    log = Partition()
    # The second event has the card's key only as the name of its device.
    log.add([Record(json.dumps(it).encode()) for it in (event("gone", "x", 200), event("b", "gone", 300))])
    broker.topics["erased"] = Topic([log])
    source = covey.Source(name="erased", view="erased", address=f"kafka://{broker.address}/erased")
    node.apply(*views("erased"), source)
    wait_for_status(node, "erased", rows=4, refused=2)
    cli(node, "feature", "erase", "--entity", "card=gone")
    assert len(node.dead_letters("erased_shop")) == 1
    node.apply(view("erased", "shop"))
    node.replay_dead_letters("erased_shop")
    assert amounts(node, "erased") == [[300], [200, 300], [300]]


def test_retry_on_another_node_completes_a_partial_write(tmp_path: Path) -> None:
    card, device, shop = views("pair")
    with covey.start(tmp_path / "first", timeout=60) as first:
        # The shop misses the first attempt, as if its group had been unavailable.
        first.apply(*ENTITIES, card, device, replace(shop, stream=None))
        push_json(first, "pair", EVENTS)
        assert amounts(first, "pair") == [*STORED[:2], []]
        first.apply(shop)

        def is_retried(address: str) -> bool:
            with suppress(OSError):
                return len(push_json(first, "pair", EVENTS, endpoint=address)["views"]) == 3
            return False

        with running(tmp_path / "second", join=first) as second:
            wait_until(lambda: is_retried(second.endpoint))
            wait_until(lambda: amounts(first, "pair") == STORED)


def test_source_and_retries_survive_a_restart_and_permissions_cover_all_views(tmp_path: Path) -> None:
    lake = tmp_path / "lake"
    lake.mkdir()
    options = ["--allow-source", str(lake)]
    source = covey.Source(name="lake", view="pay", address=str(lake), every="1s", rename={"till": "shop"})
    lines = [{"till" if name == "shop" else name: value for name, value in it.items()} for it in EVENTS]
    with covey.start(tmp_path / "node", timeout=60, options=options) as client:
        client.apply(
            *ENTITIES, view("pay", "card", limit=100), view("pay", "device"), view("pay", "shop"), source
        )
        write(lake / "a.jsonl", lines)
        wait_for_status(client, "lake", rows=10, refused=1)
        push_json(client, "pay", [event("c", "z", 3)])
        assert {("source/lake", f"view/pay_{kind}") for kind in KINDS} <= set(client.lineage())
        with pytest.raises(covey.StateError, match="source `lake`"):
            client.delete("view", "pay_device")
    with covey.start(tmp_path / "node", timeout=60, options=options) as client:
        push_json(client, "pay", [event("c", "z", 3)])
        client.apply(view("pay", "card"))
        assert client.replay_dead_letters("pay_card").resolved == 1
        write(lake / "a.jsonl", [*lines, lines[0] | {"amount": 4}])
        expected = [[1, 1, 2, 3, 4, 200], [1, 1, 3, 4, 200], [1, 1, 2, 3, 4, 200]]
        wait_until(lambda: amounts(client, "pay") == expected)
        check_permissions(client)


def check_permissions(client: covey.Client) -> None:
    assert client.node
    for role, names in [("some", ["pay", "pay_card", "pay_shop", "new_*"]), ("every", ["pay_*"])]:
        grants = [covey.Grant(["write", "alter"], ["view"], names), covey.Grant(["describe"], CATALOG)]
        client.apply(covey.Role(name=role, grants=grants))
    some, every = (cli(client, "token", "create", it, "--role", it)["token"] for it in ("some", "every"))
    enable_auth(client)
    with covey.connect(client.node.endpoint, token=some) as limited:
        with pytest.raises(covey.PermissionDeniedError, match="pay_device"):
            limited.push("pay", [event("d", "w", 5)])
        with pytest.raises(covey.PermissionDeniedError, match="pay_device"):
            limited.apply(replace(view("new", "card"), stream="pay"))
    with covey.connect(client.node.endpoint, token=every) as allowed:
        assert allowed.push("pay", [event("d", "w", 5)]).accepted == 3

"""A producer's sequence number belongs to its first rows, whichever groups later rows would reach."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime, timezone
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pyarrow as pa
import pytest
from google.protobuf.json_format import MessageToJson
from support.launcher import Cluster, cli, eventually, run
from support.scenarios.file_sources import write

import covey
from covey import Column, FeatureView
from covey.values import columns

DAY = datetime(2026, 1, 1, tzinfo=timezone.utc)
ENTITIES = [covey.Entity(name=kind, join_keys={kind: "int64"}) for kind in ("card", "shop", "payment")]
AMOUNT = Column("amount", "float64")
UPLOAD = "till/0123456789abcdef"
IGNORED = "has used this sequence number for other rows"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("sequences"), nodes=1, groups=2) as cluster:
        cluster.client.apply(*ENTITIES)
        yield cluster


def view(name: str, entity: str = "card", stream: str | None = None) -> FeatureView:
    return FeatureView(name=name, entity=entity, stream=stream, columns=[AMOUNT])


def rows(ids: Iterable[int], amount: float, keys: Iterable[str] = ("card",)) -> pa.Table:
    ids = list(ids)
    values = {"amount": [amount] * len(ids), "event_time": [DAY] * len(ids)}
    return pa.table(dict.fromkeys(keys, ids) | values)


def push(cluster: Cluster, name: str, table: pa.Table, timeout: str = "30S", **fields: object) -> Any:
    """Pushes over HTTP, by default as batch 7 of `till`."""
    encoded = json.loads(MessageToJson(columns.encode(table)))
    body = json.dumps({"view": name, "rows": encoded, "producer": "till", "sequence": 7, **fields})
    node = next(node for node in cluster.nodes if node.is_started)
    url = f"http://{node.endpoint}/covey.v1.Features/Push"
    headers = {"Content-Type": "application/json", "grpc-timeout": timeout}
    request = urllib.request.Request(url, body.encode(), headers)
    with urllib.request.urlopen(request, timeout=60) as response:  # noqa: S310 (our node)
        return json.load(response)


def accepted(reply: Any) -> int:
    return int(reply.get("accepted", 0))


def is_ignored(reply: Any) -> bool:
    return accepted(reply) == 0 and any(IGNORED in it["message"] for it in reply.get("warnings", []))


def stored(cluster: Cluster, name: str, key: str = "card") -> list[tuple[int, float]]:
    query = f"select {key}, amount from history.{name}"
    found = json.loads(cluster.cli("sql", query, "--limit=100000", "--output=json"))
    return sorted((row[key], row["amount"]) for row in found)


def test_the_cli_ignores_a_changed_row_under_a_used_number(cluster: Cluster, tmp_path: Path) -> None:
    cluster.client.apply(view("file"))
    file = tmp_path / "rows.jsonl"
    command = ("feature", "push", "file", f"--file={file}", "--producer=till")
    write(file, [{"card": card, "amount": 1.0, "event_time": DAY.isoformat()} for card in (1, 2, 3)])
    cluster.cli(*command, "--first-sequence=1")
    for card in (1, 2, 3):
        write(file, [{"card": card, "amount": 9.0, "event_time": DAY.isoformat()}])
        assert IGNORED in run(*command, "--first-sequence=1", on=cluster.nodes[0].endpoint).stderr
    assert stored(cluster, "file") == [(1, 1.0), (2, 1.0), (3, 1.0)]
    cluster.cli(*command, "--first-sequence=2")
    assert stored(cluster, "file") == [(1, 1.0), (2, 1.0), (3, 1.0), (3, 9.0)]


def test_other_groups_and_other_parts_are_ignored(cluster: Cluster) -> None:
    name = "named"
    cluster.client.apply(view(name))
    assert accepted(push(cluster, name, rows([], 1))) == 0
    assert accepted(push(cluster, name, rows([0], 1))) == 1
    for ids in (*([card] for card in range(8)), range(2_500)):
        reply = push(cluster, name, rows(ids, 9))
        assert is_ignored(reply), ids
        assert int(reply["present"]) == len(ids)
    assert accepted(push(cluster, name, rows([0], 1))) == 1
    assert stored(cluster, name) == [(0, 1.0)]

    many = rows(range(1, 2_501), 2)
    assert accepted(push(cluster, name, many, sequence=8, bulk=True)) == 2_500
    assert is_ignored(push(cluster, name, many, sequence=8))
    assert stored(cluster, name) == [(0, 1.0), *((card, 2.0) for card in range(1, 2_501))]


def test_only_one_of_concurrent_requests_is_stored(cluster: Cluster) -> None:
    cluster.client.apply(view("race"))
    with ThreadPoolExecutor(8) as pool:
        replies = list(pool.map(lambda card: push(cluster, "race", rows([card], 1)), range(8)))
    (winner,) = (card for card, reply in enumerate(replies) if not is_ignored(reply))
    assert stored(cluster, "race") == [(winner, 1.0)]


def test_a_forwarding_stream_keeps_its_numbers_as_views_join_and_leave(cluster: Cluster) -> None:
    card, shop = (view(f"sent_{kind}", kind, "sent") for kind in ("card", "shop"))
    both = ("card", "shop")
    expected = [(1, 1.0), (2, 1.0), (3, 1.0)]
    cluster.client.apply(card)
    assert accepted(push(cluster, "sent", rows([1, 2, 3], 1))) == 3
    cluster.client.apply(shop)
    # The same input now has the new view's key, and fills that view.
    push(cluster, "sent", rows([1, 2, 3], 1, both))
    for key in (1, 2, 3):
        reply = push(cluster, "sent", rows([key], 9, both))
        assert is_ignored(reply)
        assert [int(it["present"]) for it in reply["views"]] == [1, 1]
    cluster.client.apply(replace(card, stream=None))
    for key in (1, 2, 3):
        assert is_ignored(push(cluster, "sent", rows([key], 9, ["shop"])))
    assert stored(cluster, "sent_card") == expected
    assert stored(cluster, "sent_shop", "shop") == expected


def test_a_stored_stream_derives_nothing_from_a_reused_number(cluster: Cluster) -> None:
    stream = replace(view("kept", "payment", "kept"), event_key="payment")
    derived = replace(view("kept_card", "card", "kept"), event_key="payment")
    cluster.client.apply(
        replace(stream, columns=[Column("card", "int64"), AMOUNT]),
        replace(derived, columns=[Column("payment", "int64"), AMOUNT]),
    )
    keys = ("payment", "card")
    push(cluster, "kept", rows([1, 2, 3], 1, keys))
    for key in range(1, 6):
        assert is_ignored(push(cluster, "kept", rows([key], 9, keys)))
    assert stored(cluster, "kept_card") == [(1, 1.0), (2, 1.0), (3, 1.0)]


def test_a_recreated_view_accepts_other_rows_under_the_same_number(cluster: Cluster) -> None:
    for card in (1, 2):
        cluster.client.apply(view("again"))
        assert accepted(push(cluster, "again", rows([card], 1))) == 1
        assert stored(cluster, "again") == [(card, 1.0)]
        cluster.client.delete("view", "again")


@pytest.mark.long
def test_a_retry_completes_a_failed_push_and_numbers_outlast_a_split(tmp_path: Path) -> None:
    # These names have their home in each of four groups; uploads have none. Each pushes its own cards.
    names = ["north", "south", "east", "web"]
    producers = [*names, *(UPLOAD.replace("till", name) for name in names)]
    cards = {producer: range(100 * number, 100 * number + 40) for number, producer in enumerate(producers)}
    with Cluster(tmp_path, nodes=2, groups=4) as cluster:
        cluster.wait_until_replicated()
        cluster.client.apply(*ENTITIES, view("half"))
        (control,) = cli(cluster.nodes[0].endpoint, "group", "show", "g0")["voters"]
        kept, lost = sorted(cluster.nodes, key=lambda node: cluster.name(node) != control)
        cluster.connect_to(kept)
        lost.kill()

        def fail(producer: str) -> None:
            with pytest.raises(HTTPError) as error:
                push(cluster, "half", rows(cards[producer], 1), "3S", producer=producer)
            error.value.close()

        with ThreadPoolExecutor(len(producers)) as pool:
            list(pool.map(fail, producers))
        cluster.start_stopped_nodes()
        written = {card for card, _ in eventually(lambda: stored(cluster, "half"))}
        # A producer whose home group was down has stored nothing.
        halfway = [it for it in producers if 0 < len(written.intersection(cards[it])) < 40]
        assert {"/" in producer for producer in halfway} == {False, True}
        for producer in set(halfway).intersection(names):
            assert is_ignored(push(cluster, "half", rows(cards[producer], 9), producer=producer))

        cluster.client.split_namespace("default", 8)
        for producer in producers:
            assert accepted(push(cluster, "half", rows(cards[producer], 1), producer=producer)) == 40
        for producer in names:
            for card in cards[producer][:8]:
                assert is_ignored(push(cluster, "half", rows([card], 9), producer=producer))
        assert stored(cluster, "half") == [(card, 1.0) for each in cards.values() for card in each]

"""Requests that began before a shard split, or run during one, give the same results as without it."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import flight
from support.launcher import Cluster, cli, wait_until
from support.scenarios.file_sources import write
from support.scenarios.vector_index import NOW, QUERIES, ROWS, VECTORS, expected, fill, search
from support.scenarios.vector_index import rows as vector_rows
from support.scenarios.vector_index import view as vector_view

import covey
from covey import Column

DAY = "2026-01-01T00:00:00Z"
IDS = list(range(120))
CARD = covey.Entity(name="card", join_keys={"id": "int64"})
AMOUNT = Column("amount", "float64", max=1_000)
PAYMENTS = covey.FeatureView(name="payments", entity="card", columns=[AMOUNT])
SERVICE = covey.FeatureService(name="last", views=[covey.Selection("payments")])


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Two nodes and two groups with one replica each, so requests cross nodes."""
    with Cluster(tmp_path) as cluster:
        cluster.client.apply(CARD, PAYMENTS, SERVICE)
        yield cluster


def history(cluster: Cluster) -> list[tuple[int, float]]:
    query = "select id, amount from history.payments"
    found = json.loads(cluster.cli("sql", query, "--limit=1000000", "--output=json"))
    return sorted((row["id"], row["amount"]) for row in found)


def amounts(client: covey.Client, positions: dict[int, int] | None = None) -> list[float | None]:
    found = client.features("last", {"id": IDS}, consistency=positions or "linearizable")
    return list(found["payments__amount"].to_pylist())


def test_pushes_during_splits_count_once_and_are_read_at_their_positions(cluster: Cluster) -> None:
    stop = threading.Event()

    def push_until_stopped() -> int:
        with cluster.nodes[0].connect() as writer, cluster.nodes[1].connect() as reader:
            rounds = 0
            while rounds < 2 or not stop.is_set():
                values = [5_000.0 if key == 77 else float(rounds % 1_000) for key in IDS]
                at = np.datetime64("2026-01-01T00:00:00") + np.timedelta64(rounds, "s")
                table = {"id": IDS, "amount": values}
                pushed = writer.push("payments", table, event_time=f"{at}Z", count_again=True)
                assert (pushed.accepted, list(pushed.refused)) == (len(IDS) - 1, [77])
                assert amounts(reader, pushed.positions) == [*values[:77], None, *values[78:]]
                rounds += 1
            return rounds

    with ThreadPoolExecutor(1) as pool:
        pushing = pool.submit(push_until_stopped)
        try:
            cluster.client.split_namespace("default", 8)
        finally:
            stop.set()
        rounds = pushing.result()
    stored = [(key, float(number % 1_000)) for key in IDS if key != 77 for number in range(rounds)]
    assert history(cluster) == sorted(stored)
    assert pa.table(cluster.client.dead_letters("payments", limit=10_000)).num_rows == rounds


@pytest.mark.long
def test_retries_datasets_tickets_and_erasure_span_a_split(cluster: Cluster, tmp_path: Path) -> None:
    client, file = cluster.client, tmp_path / "payments.jsonl"
    write(file, [{"id": key, "amount": float(key), "event_time": DAY} for key in IDS])
    push = ("feature", "push", "payments", f"--file={file}", "--producer=till", "--first-sequence=1")
    before = [(key, float(key)) for key in IDS]
    cluster.cli(*push)
    spine = covey.Spine(view="payments", since="2025-01-01", until="2026-06-01")
    client.apply(covey.Dataset(name="all", service="last", label="amount", spine=spine))
    with flight.connect(f"grpc://{cluster.nodes[1].endpoint}") as node:
        command = flight.FlightDescriptor.for_command(json.dumps({"view": "payments"}))
        endpoints = node.get_flight_info(command).endpoints
        client.split_namespace("default", 8)
        cluster.cli(*push)
        assert history(cluster) == before
        pushed = client.push("payments", {"id": IDS, "amount": [500.0] * 120}, event_time="2026-01-02")
        assert len(pushed.positions) == 8
        for tickets, count in (endpoints, 1), (node.get_flight_info(command).endpoints, 2):
            parts = [node.do_get(each.ticket).read_all() for each in tickets]
            assert sorted(pa.concat_tables(parts)["id"].to_pylist()) == sorted(IDS * count)
    assert json.loads(cluster.cli("dataset", "verify", "all@1", "--output=json"))["identical"]

    for key in range(4):
        cluster.cli("feature", "erase", f"--entity=id={key}")
    assert amounts(client) == [None] * 4 + [500.0] * 116
    client.push("payments", {"id": IDS[:60], "amount": [1.0] * 60}, event_time=DAY, replace=True)
    assert history(cluster) == [(key, 1.0) for key in IDS[:60]]


@pytest.mark.long
def test_a_vector_index_follows_its_entities(cluster: Cluster) -> None:
    client = cluster.client
    fill(client, vector_view("items", covey.VectorIndex("embedding")))
    client.split_namespace("default", 4)
    for node in cluster.nodes:
        with node.connect() as reader:
            for is_loaded in False, True:
                if is_loaded:
                    reader.wait_for_index("items", timeout="60s")
                found = search(reader, "items", QUERIES[0], exact=True, consistency="linearizable")
                assert found == expected(QUERIES[0])
    client.push("items", vector_rows(np.arange(ROWS, ROWS + 8), -VECTORS[:8]), event_time=NOW)
    for offset in range(8):
        assert search(client, "items", -VECTORS[offset], consistency="linearizable")[0] == ROWS + offset


def events(client: covey.Client, view: str) -> list[int]:
    return [row["event"] for row in cli(client, "sql", f"select event from history.{view} order by 1")]


@pytest.mark.long
@pytest.mark.parametrize("event_key", [[], ["event"]])
def test_a_source_feeds_the_views_of_a_stream_once_across_a_split(
    tmp_path: Path, event_key: list[str]
) -> None:
    lake, keyless, names = tmp_path / "lake", (7, 90), ("first", "second")
    lake.mkdir()
    lines = [{"id": None if key in keyless else key, "event": key, "event_time": DAY} for key in IDS]
    columns = [Column("event", "int64")]
    view = covey.FeatureView(name="first", entity="card", stream="till", columns=columns, event_key=event_key)
    with covey.start(tmp_path / "node", timeout=60, options=["--allow-source", str(lake)]) as client:
        client.apply(CARD, view, replace(view, name="second"))
        client.apply(covey.Source(name="till", view="till", address=str(lake), every="1s"))
        write(lake / "a.jsonl", lines[:60])
        wait_until(lambda: all(len(events(client, name)) == 59 for name in names))
        client.split_namespace("default", 16)
        write(lake / "a.jsonl", lines)
        wait_until(lambda: all(len(events(client, name)) >= 118 for name in names))
        wait_until(lambda: all(pa.table(client.dead_letters(name)).num_rows >= 2 for name in names))
        for name in names:
            assert events(client, name) == [key for key in IDS if key not in keyless]
            assert pa.table(client.dead_letters(name)).num_rows == 2

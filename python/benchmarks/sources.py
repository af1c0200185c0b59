"""Measures a Kafka source's throughput and latency, the CPU time of polling a table, and peak memory.

Usage: python sources.py COVEY [--brokers HOST:PORT] [--output FILE]. Needs confluent-kafka, deltalake and
pyiceberg. Prints one JSON object, with the results of `sql_source.py`.
"""

from __future__ import annotations

import argparse
import http.client
import json
import multiprocessing
import random
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any

import deltalake
import pyarrow as pa
import pyarrow.parquet as pq
import sql_source
from confluent_kafka import Consumer, Producer, TopicPartition
from measured_node import Node, running
from pyiceberg.catalog.sql import SqlCatalog
from support import launcher

CARDS, MEMORY_MIB, TIMEOUT_SECONDS = 10_000, 1_024, 600
LATENCY_SECONDS, TICK_SECONDS, READ_SECONDS = 10, 0.01, 0.005
FIXED_ROWS_PER_SECOND = 10_000
COMMITS, POLL_SECONDS = (100, 10_000), 6
# Enough sources to exceed the idle node's noise. A directory listing needs only one.
POLLERS = {"delta": 20, "iceberg_hint": 20, "iceberg_listing": 1}
START = datetime(2026, 1, 1, tzinfo=timezone.utc)
Results = dict[str, float]
wait = partial(launcher.wait_for, is_done=bool, timeout=TIMEOUT_SECONDS, poll=0.1)


def apply(node: Node, *definitions: dict[str, Any]) -> None:
    """Applies definitions."""
    path = node.directory.with_name("definitions.yaml")
    path.write_text("\n---\n".join(map(json.dumps, definitions)))
    node.command("apply", f"--file={path}")


def add_view(node: Node, name: str) -> None:
    """Declares a view of payments with one window."""
    columns = [{"name": "amount", "type": "float64"}, {"name": "shop", "type": "string"}]
    aggregates = [{"column": "amount", "function": "sum", "window": "1d"}]
    view = {"kind": "FeatureView", "name": name, "entity": "card"}
    apply(node, view | {"columns": columns, "aggregates": aggregates})


@contextmanager
def sources(node: Node, view: str, address: str, count: int = 1) -> Iterator[None]:
    """Declares sources, and removes them afterwards."""
    names = [f"{view}_{number}" for number in range(count)]
    source = {"kind": "Source", "view": view, "from": address, "every": "1s"}
    apply(node, *(source | {"name": name} for name in names))
    yield
    for name in names:
        node.command("source", "remove", name)


def wait_for_rows(node: Node, rows: int) -> None:
    """Waits until every source has stored this many rows."""

    def is_done() -> bool:
        listed = node.command("source", "list")
        if any(each["trouble"] or each["refused"] or each["rows"] > rows for each in listed):
            raise RuntimeError(f"a source has failed: {listed}")
        return all(each["rows"] == rows for each in listed)

    wait(is_done)


def cpu_ms_per_second(node: Node) -> float:
    """Measures the node's CPU time while this process is idle."""
    before = node.cpu_seconds()
    time.sleep(POLL_SECONDS)
    return (node.cpu_seconds() - before) * 1e3 / POLL_SECONDS


def payments(count: int) -> list[dict[str, Any]]:
    """Rows in the order of their event times."""
    draw = random.Random(0).randrange  # noqa: S311 (test data)
    return [
        {"card_id": draw(CARDS), "amount": draw(1, 2_000) / 4, "shop": f"shop {draw(50)}"}
        | {"event_time": START + timedelta(milliseconds=number)}
        for number in range(count)
    ]


def encode(row: dict[str, Any]) -> bytes:
    """A row as a JSON message."""
    return json.dumps(row, default=datetime.isoformat, separators=(",", ":")).encode()


def connect(brokers: str, topic: str) -> tuple[Producer, int]:
    """Returns a producer and the number of partitions of a topic that the brokers create on demand."""
    producer = Producer({"bootstrap.servers": brokers, "compression.type": "zstd", "linger.ms": 5})
    wait(lambda: bool(producer.list_topics(topic, timeout=30).topics[topic].partitions))
    return producer, len(producer.list_topics(topic, timeout=30).topics[topic].partitions)


def fill(brokers: str, topic: str, messages: list[bytes]) -> None:
    """Produces messages, and checks that the brokers retain all of them."""
    producer, partitions = connect(brokers, topic)
    for number, message in enumerate(messages):
        producer.produce(topic, message, partition=number % partitions)
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()
    with closing(Consumer({"bootstrap.servers": brokers, "group.id": topic})) as consumer:
        offsets = [consumer.get_watermark_offsets(TopicPartition(topic, it), 30) for it in range(partitions)]
    if sum(end - first for first, end in offsets) != len(messages):
        raise RuntimeError("the brokers do not retain all messages; use fewer --rows, or other --brokers")


def throughput(node: Node, brokers: str, rows: list[dict[str, Any]], messages: list[bytes]) -> Results:
    """Ingests the same rows from two files and from a topic, each into an empty view."""
    pq.write_table(pa.Table.from_pylist(rows), node.directory.with_name("rows.parquet"))
    node.directory.with_name("rows.jsonl").write_bytes(b"\n".join(messages))
    topic = f"covey-bench-{uuid.uuid4()}"
    fill(brokers, topic, messages)
    results: Results = {"rows": len(rows)}
    for extension in ("parquet", "jsonl"):
        add_view(node, extension)
        started = time.perf_counter()
        pushed = node.command(
            "feature", "push", extension, f"--file={node.directory.parent}/rows.{extension}"
        )
        results[f"push_{extension}_rows_per_s"] = pushed["accepted"] / (time.perf_counter() - started)
    add_view(node, "backlog")
    started = time.perf_counter()
    with sources(node, "backlog", f"kafka://{brokers}/{topic}"):
        wait_for_rows(node, len(rows))
        results["kafka_rows_per_s"] = rate = len(rows) / (time.perf_counter() - started)
    for extension in ("parquet", "jsonl"):
        results[f"kafka_over_push_{extension}"] = rate / results[f"push_{extension}_rows_per_s"]
    return results


def produce_on_schedule(brokers: str, topic: str, messages: list[bytes], per_tick: int, start: float) -> None:
    """Each tick produces rows and a probe: the tick's number, as the amount of its partition's entity."""
    producer, partitions = connect(brokers, topic)
    for tick in range(round(LATENCY_SECONDS / TICK_SECONDS)):
        time.sleep(max(0.0, start + tick * TICK_SECONDS - time.monotonic()))
        for number in range(tick * per_tick, (tick + 1) * per_tick):
            producer.produce(topic, messages[number % len(messages)], partition=number % partitions)
        partition, at = tick % partitions, START + timedelta(seconds=tick)
        probe = {"card_id": CARDS + partition, "amount": tick, "shop": "probe", "event_time": at}
        producer.produce(topic, encode(probe), partition=partition)
        producer.poll(0)
    producer.flush()


def latency(node: Node, brokers: str, messages: list[bytes], rate: float, view: str) -> Results:
    """The time from when a probe is due until an online read returns it, so a late producer counts too."""
    topic = f"covey-bench-{uuid.uuid4()}"
    _, partitions = connect(brokers, topic)
    ticks, per_tick = round(LATENCY_SECONDS / TICK_SECONDS), round(rate * TICK_SECONDS)
    cards = [CARDS + partition for partition in range(partitions)]
    request = json.dumps({"features": [f"{view}:amount"], "entities": {"card_id": cards}})
    add_view(node, view)
    with (
        sources(node, view, f"kafka://{brokers}/{topic}"),
        closing(http.client.HTTPConnection(node.endpoint)) as api,
    ):
        # Time for the source and the producer to connect.
        start, awaited = time.monotonic() + 4, list(range(partitions))
        delays: list[float] = []
        arguments = (brokers, topic, messages[: 100 * per_tick], per_tick, start)
        context = multiprocessing.get_context("spawn")
        producer = context.Process(target=produce_on_schedule, args=arguments, daemon=True)
        producer.start()
        while len(delays) < ticks:
            if producer.exitcode or time.monotonic() > start + TIMEOUT_SECONDS:
                raise RuntimeError(f"only {len(delays)} of {ticks} probes arrived")
            time.sleep(READ_SECONDS)
            api.request("POST", "/get-online-features", request, {"Content-Type": "application/json"})
            latest, now = json.load(api.getresponse())["results"][1]["values"], time.monotonic()
            for partition, tick in enumerate(latest):
                while tick is not None and awaited[partition] <= tick:
                    delays.append((now - start - awaited[partition] * TICK_SECONDS) * 1e3)
                    awaited[partition] += partitions
        producer.join()
        wait_for_rows(node, ticks * (per_tick + 1))
    delays.sort()
    percentiles = {f"latency_p{each}_ms": delays[len(delays) * each // 100] for each in (50, 99)}
    return {"latency_rows_per_s": per_tick / TICK_SECONDS, **percentiles}


def write_delta(directory: Path, commits: int) -> None:
    """Writes the log directly. Each commit replaces the only data file, and earlier files are vacuumed."""
    deltalake.write_deltalake(directory, pa.Table.from_pylist(payments(1)))
    log = directory / "_delta_log"
    actions = map(json.loads, (log / f"{0:020}.json").read_text().splitlines())
    first = add = next(action["add"] for action in actions if "add" in action)
    for version in range(1, commits):
        remove = {"path": add["path"], "dataChange": True, "deletionTimestamp": 0}
        add = add | {"path": f"{version}.parquet"}
        (log / f"{version:020}.json").write_text(
            f"{json.dumps({'remove': remove})}\n{json.dumps({'add': add})}\n"
        )
    (directory / first["path"]).rename(directory / add["path"])
    deltalake.DeltaTable(directory).create_checkpoint()


def write_iceberg(directory: Path, commits: int, *, has_hint: bool) -> None:
    """Repeats one snapshot, with placeholders for the three metadata files that each commit leaves."""
    catalog = SqlCatalog("bench", uri=f"sqlite:///{directory}.db", warehouse=f"file://{directory}")
    catalog.create_namespace("shop")
    rows = pa.Table.from_pylist(payments(1))
    table = catalog.create_table("shop.payments", rows.schema, location=f"file://{directory}")
    table.append(rows)
    metadata, files = json.loads(table.metadata.model_dump_json()), directory / "metadata"
    for path in list(files.glob("*.metadata.json")):
        path.unlink()
    metadata["metadata-log"] = []
    early = json.dumps(metadata)
    for version in range(1, commits):
        (files / f"v{version}.metadata.json").write_text(early)
        (files / f"snap-{version}.avro").touch()
        (files / f"{version}-m0.avro").touch()
    (last,) = metadata["snapshots"]
    earlier = [last | {"snapshot-id": it, "parent-snapshot-id": it - 1 or None} for it in range(1, commits)]
    metadata["snapshots"] = [*earlier, last | {"parent-snapshot-id": commits - 1}]
    metadata["metadata-log"] = [
        {"metadata-file": f"file://{files}/v{version}.metadata.json", "timestamp-ms": last["timestamp-ms"]}
        for version in range(max(1, commits - 100), commits)
    ]
    (files / f"v{commits}.metadata.json").write_text(json.dumps(metadata))
    if has_hint:
        (files / "version-hint.text").write_text(str(commits))


def polls(node: Node) -> Results:
    """The CPU time that sources of an unchanged table add to an idle node, per source and second."""
    add_view(node, "table")
    idle = cpu_ms_per_second(node)
    results = {"idle_cpu_ms_per_s": idle}
    for kind, pollers in POLLERS.items():
        for commits in COMMITS:
            directory = node.directory.with_name(f"{kind}_{commits}")
            if kind == "delta":
                write_delta(directory, commits)
            else:
                write_iceberg(directory, commits, has_hint=kind == "iceberg_hint")
            with sources(node, "table", str(directory), pollers):
                wait_for_rows(node, 1)
                results[f"poll_{kind}_{commits}_cpu_ms"] = (cpu_ms_per_second(node) - idle) / pollers
    return results


@contextmanager
def kafka(brokers: str | None) -> Iterator[str]:
    """The given brokers, or librdkafka's mock cluster."""
    if brokers:
        yield brokers
        return
    # The cluster lives as long as this client.
    owner = Producer({"test.mock.num.brokers": 1})
    (broker,) = owner.list_topics(timeout=30).brokers.values()
    yield f"{broker.host}:{broker.port}"


def main() -> None:
    """Runs the benchmark on one node."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("covey", help="the release binary")
    parser.add_argument("--brokers", help="brokers that create topics on demand [default: a mock cluster]")
    parser.add_argument("--rows", type=int, default=600_000)
    parser.add_argument("--sql-rows", type=int, help="rows in PostgreSQL, or 0 [default: five times --rows]")
    parser.add_argument("--output", type=Path, help="also write the results to this file")
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        kafka(arguments.brokers) as brokers,
        running(
            arguments.covey,
            Path(directory) / "node",
            f"--memory={MEMORY_MIB}MiB",
            f"--allow-source={directory}",
            f"--allow-source=kafka://{brokers}",
        ) as node,
    ):
        apply(node, {"kind": "Entity", "name": "card", "join_keys": [{"name": "card_id", "type": "int64"}]})
        # Polls come first, since ingestion leaves compactions running.
        results = polls(node)
        rows = payments(arguments.rows)
        messages = [encode(row) for row in rows]
        results |= throughput(node, brokers, rows, messages)
        results |= latency(node, brokers, messages, results["kafka_rows_per_s"] / 2, "live")
        fixed = latency(node, brokers, messages, min(FIXED_ROWS_PER_SECOND, len(rows)), "steady")
        results |= {f"fixed_{name}": value for name, value in fixed.items()}
        results |= {"peak_mib": node.peak_mib(), "memory_mib": MEMORY_MIB}
    if arguments.sql_rows != 0:
        results |= sql_source.measure(arguments.covey, arguments.sql_rows or 5 * arguments.rows)
    text = json.dumps({name: round(value, 3) for name, value in results.items()}, indent=2)
    print(text)
    if arguments.output:
        arguments.output.parent.mkdir(parents=True, exist_ok=True)
        arguments.output.write_text(f"{text}\n")


if __name__ == "__main__":
    main()

"""Compares an encrypted node with a plain one, or a binary with an earlier one. Prints JSON."""

from __future__ import annotations

import argparse
import json
import os
import secrets
import shutil
import statistics
import tempfile
import time
import uuid
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import grpc
import polars as pl
import pyarrow as pa
from measured_node import Node, running, timed

from covey.v1 import common_pb2 as common
from covey.v1 import features_pb2 as features
from covey.v1 import serving_pb2 as serving

from . import peer, phases, workload

# The nodes alternate after each block of requests. The first block is a warm-up.
BLOCK, BATCH_ROWS = 50, 100
Results = dict[str, dict[str, float]]


class Side(NamedTuple):
    """One of the two nodes."""

    binary: str
    directory: Path
    options: tuple[str, ...] = ()


def load(side: Side, events: Path) -> dict[str, float]:
    """Fills a new node. It is restarted before the join, which therefore reads the database's files."""
    results: dict[str, float] = {}
    shutil.rmtree(side.directory, ignore_errors=True)
    with running(side.binary, side.directory, *side.options) as node:
        phases.declare(node)
        with timed(results, "ingest", node):
            phases.ingest(node, events)
    with running(side.binary, side.directory, *side.options) as node, timed(results, "join", node):
        phases.join(node)
    return results


def encoded(rows: pl.DataFrame) -> common.Table:
    """Rows in the Arrow format."""
    table, stream = rows.to_arrow(compat_level=pl.CompatLevel.oldest()), pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, table.schema) as writer:
        writer.write_table(table)
    return common.Table(arrow=stream.getvalue().to_pybytes())


def prediction(rows: pl.DataFrame) -> bytes:
    """A request that scores flights as of their departure."""
    inputs, times = encoded(rows.select("tailnum", *workload.REQUEST)), rows["event_time"].dt.epoch("us")
    return serving.PredictRequest(deployment="flights", rows=inputs, as_of_micros=times).SerializeToString()


def push(rows: pl.DataFrame) -> bytes:
    """A request that writes flights to one view, a year later."""
    later = encoded(rows.with_columns(pl.col("event_time").dt.offset_by("1y")))
    request = features.PushRequest(view="by_tailnum", rows=later, request_id=uuid.uuid4().bytes)
    return request.SerializeToString()


def alternate(nodes: dict[str, Node], method: str, requests: list[bytes]) -> Results:
    """Sends the same requests to each node. Returns its latency and CPU time per request."""
    millis: dict[str, list[float]] = {name: [] for name in nodes}
    with ExitStack() as stack:
        calls: dict[str, grpc.UnaryUnaryMultiCallable[bytes, bytes]] = {}
        for name, node in nodes.items():
            target = node.endpoint.removeprefix("http://")
            channel = stack.enter_context(grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)]))
            calls[name] = channel.unary_unary(f"/covey.v1.{method}")
            for request in requests[:BLOCK]:
                calls[name](request)
        cpu = {name: node.cpu_seconds() for name, node in nodes.items()}
        for first in range(BLOCK, len(requests), BLOCK):
            for name, call in calls.items():
                for request in requests[first : first + BLOCK]:
                    started = time.perf_counter()
                    call(request)
                    millis[name].append(1e3 * (time.perf_counter() - started))
    return {
        name: {
            "p50_ms": statistics.median(each),
            "p99_ms": statistics.quantiles(each, n=100, method="inclusive")[-1],
            "cpu_ms": 1e3 * (nodes[name].cpu_seconds() - cpu[name]) / len(each),
        }
        for name, each in millis.items()
    }


def serve(nodes: dict[str, Node], events: pl.DataFrame, calls: int) -> dict[str, Results]:
    """Replays the latest flights, each once, so that no prediction is cached."""
    for node in nodes.values():
        phases.train(node)
        phases.apply(node, "Deployment", "flights", model="flights", alias="live")
        phases.apply(node, "Monitor", "flights", deployment="flights", window="7d")
    replayed = events.tail(BLOCK + calls + (BLOCK + calls // 10) * BATCH_ROWS)
    singles = list(replayed[: BLOCK + calls].iter_slices(1))
    batches = replayed[BLOCK + calls :].iter_slices(BATCH_ROWS)
    results = {
        "predict_1": alternate(nodes, "Serving/Predict", list(map(prediction, singles))),
        "predict_100": alternate(nodes, "Serving/Predict", list(map(prediction, batches))),
        "push_1": alternate(nodes, "Features/Push", list(map(push, singles[: BLOCK + calls // 3]))),
    }
    for name, node in nodes.items():
        node.command("drift", "flush", "flights")
        windows = node.command("drift", "list", "flights", "--from=2012-12-01", "--until=2023-01-01")
        if (counted := sum(window["rows"] for window in windows)) != len(replayed):
            raise SystemExit(f"the monitor of the {name} node counted {counted} of {len(replayed)} rows")
    return results


def measure(sides: dict[str, Side], events: Path, rounds: int, calls: int) -> dict[str, Results]:
    """Measures bulk work in alternating rounds, checks its values, and then measures requests."""
    examples = events.with_name("examples.parquet")
    peer.join(events, examples)
    loads = [{name: load(side, events) for name, side in sides.items()} for _ in range(rounds)]
    bulk = {
        name: {key: statistics.median(each[name][key] for each in loads) for key in loads[0][name]}
        for name in sides
    }
    with ExitStack() as stack:
        nodes = {
            name: stack.enter_context(running(side.binary, side.directory, *side.options))
            for name, side in sides.items()
        }
        for node in nodes.values():
            phases.check_examples(node, examples)
        results = {"bulk": bulk} | serve(nodes, pl.read_parquet(events), calls)
    for result in results.values():
        result["ratio"] = {key: value / result["baseline"][key] for key, value in result["measured"].items()}
    return results


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--encrypted", action="store_true", help="give the measured node a key")
    parser.add_argument("--baseline", type=os.path.abspath, help="the other node's binary [default: BINARY]")
    parser.add_argument("--rows", type=int, default=workload.YEAR_ROWS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--calls", type=int, default=3_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        events, key = Path(directory, "events.parquet"), Path(directory, "disk.key")
        workload.write_events(events, options.rows)
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))
        encryption = (f"--key-file={key}",) if options.encrypted else ()
        sides = {
            "baseline": Side(options.baseline or options.binary, Path(directory, "baseline")),
            "measured": Side(options.binary, Path(directory, "measured"), encryption),
        }
        print(json.dumps(measure(sides, events, options.rounds, options.calls)))


if __name__ == "__main__":
    main()

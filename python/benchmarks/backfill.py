"""Compares backfilling a new window with pushing the same rows, and measures online reads meanwhile.

Usage: python backfill.py [--rows N]. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import grpc
import numpy as np
import pyarrow as pa
from measured_node import running

import covey
from covey.v1 import common_pb2 as common
from covey.v1 import features_pb2 as features

ENTITIES, DAYS, IDLE_SECONDS = 1_000, 60, 10
DAY_MICROS = 86_400_000_000
VIEW = covey.FeatureView(
    name="payments",
    entity="card",
    columns=[covey.Column("amount", "float64"), covey.Column("fee", "float64")],
    aggregates=[covey.Aggregate("amount", "sum", "7d")],
)


def read_p99_ms(channel: grpc.Channel, is_running: Callable[[], bool]) -> float:
    """Reads one random entity at a time. Requests are pre-encoded, so the client adds little latency."""
    call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(
        "/covey.v1.Features/GetOnlineFeatures"
    )
    random, latencies = np.random.default_rng(1), []
    while is_running():
        for card in random.integers(ENTITIES, size=100).tolist():
            keys = common.TableColumn(name="card_id", values=[common.Value(int64_value=card)])
            request = features.GetOnlineFeaturesRequest(service="week", entities=common.Table(columns=[keys]))
            encoded, started = request.SerializeToString(), time.perf_counter()
            call(encoded)
            latencies.append(time.perf_counter() - started)
    return float(np.quantile(latencies, 0.99)) * 1e3


def is_backfilling(channel: grpc.Channel) -> bool:
    """Whether the view reports a running backfill."""
    call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/covey.v1.Features/GetCatalog")
    catalog = features.Catalog.FromString(call(b""))
    return catalog.views[0].HasField("backfill")


def measure(client: covey.Client, channel: grpc.Channel, rows: int) -> dict[str, float]:
    """Pushes the rows, adds a window that needs new tiles, and checks it against a recount."""
    random = np.random.default_rng(0)
    cards, amounts = random.integers(ENTITIES, size=rows), random.integers(1, 500, rows).astype(float)
    times = np.sort(time.time_ns() // 1_000 - random.integers(DAYS * DAY_MICROS, size=rows))
    table = pa.table(
        {
            "card_id": cards,
            "amount": amounts,
            "fee": amounts / 4,
            "event_time": pa.array(times, pa.timestamp("us", "UTC")),
        }
    )
    client.apply(
        covey.Entity(name="card", join_keys={"card_id": "int64"}),
        VIEW,
        covey.FeatureService(name="week", views=[covey.Selection("payments", features=["amount_sum_7d"])]),
        covey.FeatureService(name="all", views=[covey.Selection("payments")]),
    )
    started = time.perf_counter()
    client.push("payments", table)
    results = {"rows": rows, "push_s": time.perf_counter() - started}

    def idle_p99_ms() -> float:
        end = time.perf_counter() + IDLE_SECONDS
        return read_p99_ms(channel, lambda: time.perf_counter() < end)

    # The first round warms the caches while compactions finish.
    idle_p99_ms()
    results["idle_p99_ms"] = idle_p99_ms()
    changed = replace(VIEW, aggregates=[*VIEW.aggregates, covey.Aggregate("fee", "sum", "90d")])
    started = time.perf_counter()
    client.apply(changed)
    if not is_backfilling(channel):
        raise RuntimeError("the new window needs no backfill")
    results["backfill_p99_ms"] = read_p99_ms(channel, lambda: is_backfilling(channel))
    results["backfill_s"] = time.perf_counter() - started
    sums = client.features("all", {"card_id": range(ENTITIES)})["payments__fee_sum_90d"]
    np.testing.assert_array_equal(sums, np.bincount(cards, amounts / 4, ENTITIES))
    return results


def main() -> None:
    """Runs the benchmark on one node with 1 GiB of memory."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=3_000_000)
    rows = parser.parse_args().rows
    with (
        tempfile.TemporaryDirectory() as directory,
        running(None, Path(directory) / "node", "--memory=1GiB") as node,
    ):
        with grpc.insecure_channel(node.endpoint) as channel:
            results = measure(node.client, channel, rows)
        results["peak_mib"] = node.peak_mib()
    print(json.dumps({name: round(value, 2) for name, value in results.items()}))


if __name__ == "__main__":
    main()

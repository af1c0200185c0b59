"""Measures the node's CPU time for a computed column, and for a window by row count.

Usage: python computed_features.py [--rate N] [--seconds N]. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import json
import tempfile
from collections.abc import Callable
from pathlib import Path
from statistics import median

import numpy as np
import pyarrow as pa
from erasure_index import cpu_micros_per_event, payments
from measured_node import Node, running

CARDS, HOURS, ROWS = 200, 1_000, 100
ROUNDS, READS = 5, 20
HOUR = 3_600_000_000
START = 1_767_225_600_000_000


def ingestion(directory: Path, rate: int, seconds: int) -> dict[str, float]:
    """Two nodes with windows by card and by shop. One also sums a computed column by card."""
    with running(None, directory / "plain") as plain, running(None, directory / "computed") as computed:
        for node in (plain, computed):
            events = node.client.events("payments", payments(0), id="id", time="event_time")
            features = [events.by(it)["amount"].sum("7d") for it in ("card", "shop")]
            if node is computed:
                features.append(events.by("card")[events["amount"] * 1.19 + 2].sum("7d"))
            events.training_set(features)
        without, with_column = cpu_micros_per_event([plain, computed], rate, seconds)
    return {"plain_cpu_us": without, "computed_cpu_us": with_column, "ingestion_ratio": with_column / without}


def hourly_payments() -> pa.Table:
    """One payment per card and hour, so that `ROWS` hours have `ROWS` events."""
    numbers = np.arange(CARDS * HOURS)
    times = pa.array(START + numbers // CARDS * HOUR, pa.timestamp("us", "UTC"))
    amounts = np.random.default_rng(0).integers(1, 500, len(numbers)).astype(float)
    return pa.table({"id": numbers, "ts": times, "card": numbers % CARDS, "amount": amounts})


def cpu_seconds(node: Node, work: Callable[..., object], *arguments: object) -> float:
    """The CPU time that the node spends on a call."""
    before = node.cpu_seconds()
    work(*arguments)
    return node.cpu_seconds() - before


def windows(node: Node) -> dict[str, float]:
    """Compares a mean of the last rows with a mean over the same rows by time, in turn."""
    rows = hourly_payments()
    keys = pa.table({"card": np.arange(CARDS)})
    end = np.datetime64(START + HOURS * HOUR, "us")

    def join(name: str, number: int) -> None:
        events = node.client.events(name)
        window = ROWS if name == "rows" else f"{ROWS}h"
        feature = events.by("card")["amount"].mean(window).alias("mean")
        events.training_set([feature], name=f"{name}_{number}")

    def read(name: str) -> list[float]:
        results = [node.client.features(f"{name}_0", keys, time=end) for _ in range(READS)]
        return list(results[0]["mean"].to_pylist())

    names = ("time", "rows")
    for name in names:
        node.client.events(name, rows, id="id", time="ts")
        join(name, 0)
    if not np.allclose(read("time"), read("rows")):
        raise RuntimeError("the two windows have different values")
    samples: dict[str, list[float]] = {}
    for number in range(1, ROUNDS + 1):
        for name in names:
            joined = cpu_seconds(node, join, name, number) / len(rows)
            samples.setdefault(f"{name}_join_cpu_us", []).append(joined * 1e6)
            was_read = cpu_seconds(node, read, name) / (READS * CARDS)
            samples.setdefault(f"{name}_read_cpu_us", []).append(was_read * 1e6)
    results = {name: median(it) for name, it in samples.items()}
    for step in ("join", "read"):
        results[f"{step}_ratio"] = results[f"rows_{step}_cpu_us"] / results[f"time_{step}_cpu_us"]
    return results


def main() -> None:
    """Runs both comparisons."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=4_000)
    parser.add_argument("--seconds", type=int, default=60)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        results = ingestion(Path(directory), options.rate, options.seconds)
        with running(None, Path(directory) / "windows") as node:
            results |= windows(node)
    print(json.dumps({name: round(value, 3) for name, value in results.items()}))


if __name__ == "__main__":
    main()

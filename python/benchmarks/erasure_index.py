"""Measures what the erasure index adds to the CPU time of ingesting a stream at a fixed rate.

Usage: python erasure_index.py [--rate N] [--seconds N]. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from pathlib import Path

import numpy as np
import pyarrow as pa
from measured_node import Node, running

CARDS, SHOPS, BATCH = 100_000, 1_000, 1_000


def payments(number: int) -> pa.Table:
    """A batch of current events, whose other values depend only on its number."""
    random = np.random.default_rng(number)
    times = time.time_ns() // 1_000 - np.arange(BATCH, 0, -1)
    return pa.table(
        {
            "id": number * BATCH + np.arange(BATCH),
            "event_time": pa.array(times, pa.timestamp("us", "UTC")),
            "card": random.integers(CARDS, size=BATCH).astype(str),
            "shop": random.integers(SHOPS, size=BATCH),
            "amount": random.integers(1, 500, BATCH).astype(float),
        }
    )


def declare(node: Node) -> None:
    """Stores the first batch, with windows by card and by shop."""
    events = node.client.events("payments", payments(0), id="id", time="event_time")
    events.training_set([events.by(it)["amount"].sum("7d") for it in ("card", "shop")])


def cpu_micros_per_event(nodes: list[Node], rate: int, seconds: int) -> list[float]:
    """Pushes each batch to the nodes in turn, so that they share the machine's noise."""
    batches = rate * seconds // BATCH
    before = [node.cpu_seconds() for node in nodes]
    started = time.monotonic()
    for number in range(1, batches + 1):
        time.sleep(max(0, started + number * BATCH / rate - time.monotonic()))
        batch = payments(number)
        for node in nodes if number % 2 else reversed(nodes):
            node.client.push("payments", batch, strict=True)
    if time.monotonic() - started > 1.1 * seconds:
        raise RuntimeError(f"the nodes did not sustain {rate} events per second: pass a lower --rate")
    used = [node.cpu_seconds() - it for node, it in zip(nodes, before, strict=True)]
    return [it * 1e6 / (batches * BATCH) for it in used]


def main() -> None:
    """Compares two nodes, of which one has the index."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=4_000)
    parser.add_argument("--seconds", type=int, default=60)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        running(None, Path(directory) / "plain") as plain,
        running(None, Path(directory) / "indexed") as indexed,
    ):
        declare(plain)
        declare(indexed)
        # The first erasure makes the replicas index the stream's cards.
        indexed.client.erase({"card": payments(0)["card"][0].as_py()})
        without, with_index = cpu_micros_per_event([plain, indexed], options.rate, options.seconds)
    results = {"plain_cpu_us": without, "indexed_cpu_us": with_index, "ratio": with_index / without}
    print(json.dumps({name: round(value, 3) for name, value in results.items()}))


if __name__ == "__main__":
    main()

"""Measures how a node's idle CPU, `apply` and predictions depend on the size of its catalog.

Usage: python catalog.py BINARY [--sizes SMALL LARGE]. Prints one JSON object. Needs Linux.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path

import lightgbm
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from measured_node import Node, running

import covey

SETTLE_SECONDS, IDLE_SECONDS = 10, 30
APPLIES, PREDICTIONS = 10, 1000
# Lets the background work of a change finish, so that its CPU time is counted.
APPLY_PAUSE_SECONDS = 0.3


def view(name: str, description: str = "") -> covey.FeatureView:
    """Returns a view with one column and one window."""
    return covey.FeatureView(
        name=name,
        entity="card",
        description=description,
        columns=[covey.Column("amount", "float64")],
        aggregates=[covey.Aggregate("amount", "sum", "7d")],
    )


class Benchmark:
    """One node whose catalog grows."""

    def __init__(self, node: Node, directory: Path) -> None:
        self._node, self._client, self._model = node, node.client, directory / "model.txt"
        amounts = np.arange(100.0)
        rows = lightgbm.Dataset(amounts.reshape(-1, 1), amounts)
        lightgbm.train({"verbose": -1, "num_threads": 1}, rows, num_boost_round=3).save_model(self._model)
        node.client.apply(covey.Entity(name="card", join_keys={"card_id": "int64"}))

    def grow(self, numbers: range) -> None:
        """Adds a view, a service, a model and a deployment for each number, and predicts once with each."""
        client, names = self._client, [f"n{number}" for number in numbers]
        client.apply(*map(view, names), *(covey.FeatureService(it, views=[it]) for it in names))
        reference = self._model.with_name("reference.parquet")
        for name in names:
            pq.write_table(pa.table({f"{name}__amount": np.arange(200.0)}), reference)
            client.apply(
                covey.Model(
                    name,
                    self._model,
                    service=name,
                    inputs=[f"{name}__amount"],
                    alias="live",
                    reference=reference,
                )
            )
        client.apply(*(covey.Deployment(it, it, alias="live") for it in names))
        client.push(names[0], {"card_id": [1], "amount": [5.0], "event_time": [datetime.now(timezone.utc)]})
        for name in names:
            client.predict(name, {"card_id": [1]})

    def sample(
        self, call: Callable[[int], object], count: int, pause: float = 0
    ) -> tuple[float, float, float]:
        """Returns the median latency, and the node's CPU time and the elapsed time per call, in seconds."""
        cpu, began, latencies = self._node.cpu_seconds(), time.perf_counter(), []
        for number in range(count):
            started = time.perf_counter()
            call(number)
            latencies.append(time.perf_counter() - started)
            time.sleep(pause)
        cpu, elapsed = self._node.cpu_seconds() - cpu, time.perf_counter() - began
        return statistics.median(latencies), cpu / count, elapsed / count

    def measure(self, size: int) -> dict[str, float]:
        """Takes all measurements. The CPU time of a call excludes the idle rate."""
        client = self._client
        time.sleep(SETTLE_SECONDS)
        _, cpu, elapsed = self.sample(lambda _: None, 1, IDLE_SECONDS)
        idle = cpu / elapsed
        changes: dict[str, Callable[[int], object]] = {
            "apply_new_view": lambda it: client.apply(view(f"new{size}_{it}")),
            "apply_view": lambda it: client.apply(view("n1", f"{size} {it}")),
            "apply_service": lambda it: client.apply(
                covey.FeatureService("n1", views=["n1"], description=f"{size} {it}")
            ),
            "apply_deployment": lambda it: client.apply(
                covey.Deployment("n1", "n1", alias="live", queue_limit=size + it)
            ),
        }
        client.predict("n0", {"card_id": [1]})
        samples = {"predict": self.sample(lambda _: client.predict("n0", {"card_id": [1]}), PREDICTIONS)}
        samples |= {name: self.sample(call, APPLIES, APPLY_PAUSE_SECONDS) for name, call in changes.items()}
        result = {"size": size, "idle_cpu_percent": 100 * idle}
        for name, (latency, cpu, elapsed) in samples.items():
            result |= {f"{name}_ms": 1e3 * latency, f"{name}_cpu_ms": 1e3 * (cpu - idle * elapsed)}
        return result


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--sizes", type=int, nargs=2, default=[50, 500])
    options = parser.parse_args()
    if not 1 < options.sizes[0] < options.sizes[1]:
        parser.error("--sizes must be ascending and at least 2")
    results = []
    with tempfile.TemporaryDirectory() as directory, running(options.binary, Path(directory, "node")) as node:
        benchmark = Benchmark(node, Path(directory))
        for numbers in (range(options.sizes[0]), range(*options.sizes)):
            benchmark.grow(numbers)
            results.append(benchmark.measure(numbers.stop))
    small, large = results
    ratio = {key: large[key] / small[key] for key in small}
    print(json.dumps({"small": small, "large": large, "ratio": ratio}))


if __name__ == "__main__":
    main()

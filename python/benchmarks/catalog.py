"""Measures how a node's idle CPU, `apply` and predictions depend on the size of its catalog.

Usage: python catalog.py BINARY [--sizes SMALL LARGE]. Prints one JSON object. Needs Linux.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import datetime, timezone
from pathlib import Path

import lightgbm
import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq
from measured_node import Node, running

import covey

SETTLE_SECONDS, IDLE_SECONDS = 10, 30
ROUNDS, PREDICTIONS_PER_ROUND = 20, 50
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


class Catalog:
    """The definitions on one node."""

    def __init__(self, node: Node, directory: Path) -> None:
        self.node, self._model = node, directory / "model.txt"
        amounts = np.arange(100.0)
        rows = lightgbm.Dataset(amounts.reshape(-1, 1), amounts)
        lightgbm.train({"verbose": -1, "num_threads": 1}, rows, num_boost_round=3).save_model(self._model)
        node.client.apply(covey.Entity(name="card", join_keys={"card_id": "int64"}))

    def fill(self, size: int) -> None:
        """Adds this many views, services, models and deployments, and predicts once with each."""
        client, names = self.node.client, [f"n{number}" for number in range(size)]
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

    def requests(self) -> dict[str, Callable[[int], object]]:
        """The measured requests. Each takes a number that it has not been given before."""
        client = self.node.client
        return {
            "predict": lambda _: client.predict("n0", {"card_id": [1]}),
            "apply_new_view": lambda it: client.apply(view(f"new{it}")),
            "apply_view": lambda it: client.apply(view("n1", str(it))),
            "apply_service": lambda it: client.apply(
                covey.FeatureService("n1", views=["n1"], description=str(it))
            ),
            "apply_deployment": lambda it: client.apply(
                covey.Deployment("n1", "n1", alias="live", queue_limit=100 + it)
            ),
        }


def cpu_seconds(catalogs: list[Catalog]) -> npt.NDArray[np.float64]:
    """The CPU time that each node has used."""
    return np.array([each.node.cpu_seconds() for each in catalogs])


def median_seconds(catalogs: list[Catalog], name: str, calls: int, pause: float) -> npt.NDArray[np.float64]:
    """Each node's median latency. The nodes take turns, so a change in the machine's speed affects both."""
    latencies = np.empty((len(catalogs), ROUNDS, calls))
    for turn, (side, catalog) in itertools.product(range(ROUNDS), enumerate(catalogs)):
        request = catalog.requests()[name]
        for call in range(calls):
            started = time.perf_counter()
            request(turn * calls + call)
            latencies[side, turn, call] = time.perf_counter() - started
        time.sleep(pause)
    return np.asarray(np.median(latencies, axis=(1, 2)))


def measure(catalogs: list[Catalog]) -> dict[str, npt.NDArray[np.float64]]:
    """Takes all measurements, with one value per node. The CPU time of a call excludes the idle rate."""
    time.sleep(SETTLE_SECONDS)
    cpu = cpu_seconds(catalogs)
    time.sleep(IDLE_SECONDS)
    idle = (cpu_seconds(catalogs) - cpu) / IDLE_SECONDS
    results = {"idle_cpu_percent": 100 * idle}
    for name in catalogs[0].requests():
        calls, pause = (PREDICTIONS_PER_ROUND, 0) if name == "predict" else (1, APPLY_PAUSE_SECONDS)
        cpu, began = cpu_seconds(catalogs), time.perf_counter()
        results[f"{name}_ms"] = 1e3 * median_seconds(catalogs, name, calls, pause)
        used = cpu_seconds(catalogs) - cpu - idle * (time.perf_counter() - began)
        results[f"{name}_cpu_ms"] = 1e3 * used / (ROUNDS * calls)
    return results


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--sizes", type=int, nargs=2, default=[50, 500])
    options = parser.parse_args()
    if not 1 < options.sizes[0] < options.sizes[1]:
        parser.error("--sizes must be ascending and at least 2")
    catalogs = []
    with tempfile.TemporaryDirectory() as directory, ExitStack() as nodes:
        for size in options.sizes:
            node = nodes.enter_context(running(options.binary, Path(directory, f"node-{size}")))
            catalogs.append(Catalog(node, Path(directory)))
            catalogs[-1].fill(size)
        results = {"size": options.sizes, **measure(catalogs)}
    small, large = ({key: pair[side] for key, pair in results.items()} for side in (0, 1))
    ratio = {key: large[key] / small[key] for key in small}
    print(json.dumps({"small": small, "large": large, "ratio": ratio}))


if __name__ == "__main__":
    main()

"""The latency of `endpoint.score` for a model with window features."""

from __future__ import annotations

import statistics
import time
from pathlib import Path

import polars as pl
from flights.workload import HOLDOUT_FRACTION, PARAMETERS
from measured_node import Node, running

import covey

from . import examples
from .workloads import ID, TIME, Workload

# The number of calls, by the number of events in each.
CALLS = {1: 3_000, 100: 300}
WARM_UP_CALLS = 20


def measure(binary: str, directory: Path, workload: Workload, rows: int) -> dict[str, float]:
    """Scores the latest events as of their times. Each is scored once, so that none is a cached repeat."""
    events = workload.events(directory, rows)
    results: dict[str, float] = {"events": rows}
    with running(binary, directory / "node") as node:
        stream = node.client.events(workload.name, events, id=ID, time=TIME)
        data = examples.of_covey(stream, workload, workload.windows)
        model = data.train("gradient_boosting", parameters=PARAMETERS, holdout_fraction=HOLDOUT_FRACTION)
        endpoint = model.deploy("scores")
        remaining = events.drop(workload.label)
        for size, calls in CALLS.items():
            latest = remaining.tail(size * (WARM_UP_CALLS + calls))
            remaining = remaining.head(len(remaining) - len(latest))
            costs = _costs(node, endpoint, list(latest.iter_slices(size)))
            results |= {f"rows{size}_{key}": value for key, value in costs.items()}
    return results


def _costs(node: Node, endpoint: covey.Endpoint, batches: list[pl.DataFrame]) -> dict[str, float]:
    requests = [it.to_dict(as_series=False) for it in batches]
    for request in requests[:WARM_UP_CALLS]:
        endpoint.score(request)
    millis = []
    cpu_before = node.cpu_seconds()
    for request in requests[WARM_UP_CALLS:]:
        began = time.perf_counter()
        result = endpoint.score(request)
        millis.append(1e3 * (time.perf_counter() - began))
        if len(result) != len(request[ID]) or result["prediction"].null_count:
            raise SystemExit(f"the events {request[ID]} did not all get a prediction")
    return {
        "p50_ms": statistics.median(millis),
        "p99_ms": statistics.quantiles(millis, n=100, method="inclusive")[-1],
        "cpu_ms": 1e3 * (node.cpu_seconds() - cpu_before) / len(millis),
    }

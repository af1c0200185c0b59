"""Compares the node's CPU time for serving decisions with that for replaying a rule over them.

Usage: python replay.py [--decisions N] [--rate N]. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pyarrow as pa
from measured_node import Node, running

import covey

CARDS, SHOPS, HISTORY, BATCH = 20_000, 500, 200_000, 100
# The event time between two payments, so that a million of them span about four weeks.
GAP_MICROS = 2_500_000
START = 1_767_225_600_000_000


def payments(count: int) -> pa.Table:
    """Payments in order of time. Large ones are more often fraud."""
    random = np.random.default_rng(0)
    numbers = np.arange(count)
    amounts = random.integers(1, 500, count).astype(float)
    columns = {
        "id": numbers,
        "ts": pa.array(START + numbers * GAP_MICROS, pa.timestamp("us", "UTC")),
        "card": random.integers(0, CARDS, count),
        "shop": random.integers(0, SHOPS, count),
        "amount": amounts,
        "fraud": random.random(count) < (amounts / 500) ** 8,
    }
    return pa.table(columns)


def deploy(client: covey.Client, rows: pa.Table) -> covey.Endpoint:
    """Stores all payments, and deploys a model of the first ones with two rules."""
    events = client.events("payments", rows, id="id", time="ts")
    card, amount = events.by("card"), events["amount"]
    features = [amount, card.count("1h"), card["amount"].mean("7d"), events.by("shop")["amount"].sum("1d")]
    model = events.training_set(features, label="fraud", until=rows["ts"][HISTORY].as_py()).train()
    rules = {"RISK": covey.prediction > 0.8, "VELOCITY": card.count("1h") > 3}
    decision = covey.when(covey.reasons.length() > 0, "review", "approve")
    return model.deploy("checkout", rules=rules, outputs={"decision": decision})


def serve(node: Node, endpoint: covey.Endpoint, rows: pa.Table, rate: int) -> float:
    """Offers the rows in batches at a fixed rate, and returns the node's CPU time."""
    cpu, started = node.cpu_seconds(), time.monotonic()
    for offset in range(0, len(rows), BATCH):
        time.sleep(max(0.0, started + offset / rate - time.monotonic()))
        endpoint.score(rows.slice(offset, BATCH))
    endpoint.drift()
    return node.cpu_seconds() - cpu


def main() -> None:
    """Serves the decisions, and replays each kind of change."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--decisions", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=10_000, help="decisions per second")
    options = parser.parse_args()
    rows = payments(HISTORY + options.decisions)
    with (
        tempfile.TemporaryDirectory() as directory,
        running(None, Path(directory) / "node", "--memory=1GiB") as node,
    ):
        endpoint = deploy(node.client, rows)
        serving = serve(node, endpoint, rows.slice(HISTORY).drop_columns("fraud"), options.rate)
        results = {"serving_cpu_s": serving}
        card = endpoint.events.by("card")
        cases: dict[str, Callable[[], covey.Replayed]] = {
            "rule": lambda: endpoint.replay(rules={"VELOCITY": card.count("1h") > 1}),
            "new_feature": lambda: endpoint.replay(rules={"SPENDING": card["amount"].sum("3h") > 700}),
            "todays_data": lambda: endpoint.replay(data="now"),
        }
        for name, replay in cases.items():
            cpu = node.cpu_seconds()
            result = replay()
            results[f"{name}_cpu_s"] = node.cpu_seconds() - cpu
            results[f"{name}_ratio"] = results[f"{name}_cpu_s"] / serving
            results[f"{name}_changed"] = result.changed
            if result.decisions != options.decisions:
                raise RuntimeError(f"only {result.decisions} decisions were replayed")
        results["peak_mib"] = node.peak_mib()
    print(json.dumps({name: round(value, 3) for name, value in results.items()}))


if __name__ == "__main__":
    main()

"""Compares `Events.suggest` with featuretools on a later period, and searches shuffled labels.

Usage: python -m suggest PEER_PYTHON --output FILE. Exits with 1 if a target is missed.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from measured_node import Node, running

from . import baselines, scoring
from .tasks import TASKS, Task

TIME_RATIO_MAX = 0.1
SHUFFLES, USEFUL_SHUFFLES_MAX, SHUFFLED_EVENTS = 20, 2, 5_000


@contextmanager
def timed(node: Node) -> Iterator[dict[str, float]]:
    """Yields a dictionary that receives the block's wall and CPU times."""
    cost: dict[str, float] = {}
    server, own, wall = node.cpu_seconds(), time.process_time(), time.perf_counter()
    yield cost
    cost |= {"wall_s": time.perf_counter() - wall, "client_cpu_s": time.process_time() - own}
    cost["node_cpu_s"] = node.cpu_seconds() - server
    cost["cpu_s"] = cost["client_cpu_s"] + cost["node_cpu_s"]


@contextmanager
def empty_node() -> Iterator[Node]:
    """A temporary node."""
    with tempfile.TemporaryDirectory() as directory, running(None, Path(directory) / "node") as node:
        yield node


def suggested(task: Task, events: pd.DataFrame) -> tuple[pd.DataFrame, dict[str, Any]]:
    """Searches the first period, and has the node compute the features of both."""
    with empty_node() as node:
        with timed(node) as loading:
            stream = node.client.events("events", events, id="id", time="ts", known=task.known)
        with timed(node) as search:
            found = stream.suggest(label="label", keys=task.keys, until=task.periods[1])
        with timed(node) as building:
            features = stream.training_set(found, label="label").to_pandas().set_index("id")
    return features[[it.name for it in found]], {
        **search,
        "loading": loading,
        "training_set": building,
        "candidates": found.candidates,
        "complete": found.complete,
        "gains": {repr(it): found.gains[it.name] for it in found},
    }


def compare(name: str, directory: Path) -> dict[str, Any]:
    """Scores each set of features of a task."""
    task, events = TASKS[name], pd.read_parquet(directory / f"{name}-events.parquet")
    features, ours = suggested(task, events)
    scores = scoring.predict(task, events, features)
    ours |= {"features": features.shape[1], "auc": scoring.auc(events, scores)}
    others = {
        "featuretools": pd.read_parquet(directory / f"{name}-featuretools.parquet"),
        "own_columns": baselines.own_columns(task, events),
    }
    if name == "flights":
        others["example"] = baselines.flights_example(task, events)
    result: dict[str, Any] = {"events": len(events), "test_events": len(scores), "suggest": ours}
    for other, matrix in others.items():
        theirs = scoring.predict(task, events, matrix)
        interval = scoring.paired_interval(task, events, scores, theirs)
        result[other] = {
            "features": matrix.shape[1],
            "auc": scoring.auc(events, theirs),
            "suggest_minus_this": interval,
        }
    result["featuretools"] |= json.loads((directory / f"{name}-featuretools.json").read_text())
    result["time_ratio"] = {it: ours[f"{it}_s"] / result["featuretools"][f"{it}_s"] for it in ("wall", "cpu")}
    result["targets"] = {
        "auc": all(result[it]["suggest_minus_this"][1] >= 0 for it in others),
        "time": max(result["time_ratio"].values()) <= TIME_RATIO_MAX,
    }
    return result


def shuffled(directory: Path) -> dict[str, Any]:
    """Counts the features that searches report for shuffled labels. The tasks take turns."""
    counts = {}
    with empty_node() as node:
        for first, (name, task) in enumerate(TASKS.items()):
            events = (
                pd.read_parquet(directory / f"{name}-events.parquet")
                .dropna(subset="label")
                .head(SHUFFLED_EVENTS)
            )
            labels = {
                f"shuffled_{seed}": np.random.default_rng(seed).permutation(events["label"].to_numpy(bool))
                for seed in range(first, SHUFFLES, len(TASKS))
            }
            known = task.known | dict.fromkeys(labels, task.known["label"])
            stream = node.client.events(name, events.assign(**labels), id="id", time="ts", known=known)
            counts[name] = [
                len(stream.suggest(label=it, keys=task.keys, exclude=sorted({"label", *labels} - {it})))
                for it in labels
            ]
    useful = sum(count > 0 for each in counts.values() for count in each)
    return {
        "features": counts,
        "useful_runs": useful,
        "targets": {"useful_runs": useful <= USEFUL_SHUFFLES_MAX},
    }


def main() -> None:
    """Runs both systems in turn, and writes the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("peer_python", help="the Python of an environment with deploy/bench/featuretools.txt")
    parser.add_argument("--output", type=Path, required=True)
    parser.add_argument("--build", required=True, help="how the node was built, for the record")
    parser.add_argument(
        "--cache", type=Path, help="a directory that keeps featuretools' results between runs"
    )
    arguments = parser.parse_args()
    results, cached = {}, []
    with tempfile.TemporaryDirectory() as temporary:
        directory = (arguments.cache or Path(temporary)).resolve()
        directory.mkdir(parents=True, exist_ok=True)
        for name in TASKS:
            if (directory / f"{name}-featuretools.json").exists():
                cached.append(name)
            else:
                command = [arguments.peer_python, "-m", "suggest.peer", name, directory]
                subprocess.run(command, cwd=Path(__file__).parents[1], check=True)  # noqa: S603 (the caller's own)
            results[name] = compare(name, directory)
            print(json.dumps({name: results[name]}), flush=True)
        results["shuffled"] = shuffled(directory)
    print(json.dumps({"shuffled": results["shuffled"]}))
    conditions = {
        "build": arguments.build,
        "cpus": os.cpu_count(),
        "load": os.getloadavg(),
        "cached_peer": cached,
    }
    arguments.output.parent.mkdir(parents=True, exist_ok=True)
    arguments.output.write_text(json.dumps({"conditions": conditions, **results}, indent=2) + "\n")
    missed = [
        f"{name}: {it}"
        for name, result in results.items()
        for it, is_met in result["targets"].items()
        if not is_met
    ]
    sys.exit(f"missed targets: {', '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()

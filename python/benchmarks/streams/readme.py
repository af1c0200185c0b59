"""From a file to a model, and then a training set with one more window."""

from __future__ import annotations

from pathlib import Path

import polars as pl
from flights import peer
from flights.workload import HOLDOUT_FRACTION, PARAMETERS
from measured_node import running, timed

from . import examples
from .workloads import ID, TIME, Workload


def measure(binary: str, directory: Path, workload: Workload, rows: int) -> dict[str, float]:
    """Runs Polars and LightGBM, and then Covey. Compares their training sets."""
    file, joined = directory / "events.parquet", directory / "examples.parquet"
    events = workload.events(directory, rows)
    events.write_parquet(file)
    windows, more = workload.windows, [*workload.windows, workload.extra_window]
    results: dict[str, float] = {"events": rows}
    with timed(results, "polars"):
        examples.of_polars(pl.read_parquet(file), workload, windows).write_parquet(joined)
    with timed(results, "lightgbm"):
        peer.train(joined, examples.inputs(workload, windows), list(workload.categories), workload.label)
    with running(binary, directory / "node") as node:
        with timed(results, "events", node):
            stream = node.client.events(workload.name, file, id=ID, time=TIME)
        with timed(results, "training_set", node):
            first = examples.of_covey(stream, workload, windows)
        with timed(results, "train", node):
            first.train("gradient_boosting", parameters=PARAMETERS, holdout_fraction=HOLDOUT_FRACTION)
        results["written_mib"] = node.written_bytes() / 2**20
        with timed(results, "one_more_window", node):
            second = examples.of_covey(stream, workload, more)
        results["peak_mib"] = node.peak_mib()
        examples.check(first, pl.read_parquet(joined))
        examples.check(second, examples.of_polars(events, workload, more))
    ours = sum(results[f"{phase}_wall_s"] for phase in ("events", "training_set", "train"))
    return results | {
        "time_ratio": ours / (results["polars_wall_s"] + results["lightgbm_wall_s"]),
        "one_more_window_ratio": results["one_more_window_wall_s"] / results["polars_wall_s"],
    }

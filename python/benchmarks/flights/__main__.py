"""From real flights to a model, with Covey and with Polars and LightGBM. Prints the results as JSON."""

from __future__ import annotations

import argparse
import json
import math
import os
import tempfile
from pathlib import Path

from measured_node import running, timed

from . import peer, phases, workload

# The holdout AUCs may differ by the larger of this and one over the square root of the holdout's rows.
AUC_TOLERANCE = 0.01


def measure(binary: str, directory: Path, rows: int) -> dict[str, float]:
    """Runs both systems, and compares their examples and models."""
    events, examples = directory / "events.parquet", directory / "examples.parquet"
    workload.write_events(events, rows)
    results: dict[str, float] = {"rows": rows}
    # The peers run first, so that the node's compactions do not slow them down.
    with timed(results, "polars"):
        peer.join(events, examples)
    with timed(results, "lightgbm"):
        theirs = results["lightgbm_auc"] = peer.train(examples)
    with running(binary, directory / "node") as node:
        phases.declare(node)
        with timed(results, "ingest", node):
            phases.ingest(node, events)
        with timed(results, "join", node):
            phases.join(node)
        with timed(results, "training", node):
            ours = results["training_auc"] = phases.train(node)
        phases.check_examples(node, examples)
    if not abs(ours - theirs) <= max(AUC_TOLERANCE, 1 / math.sqrt(rows * workload.HOLDOUT_FRACTION)):
        raise SystemExit(f"the holdout AUCs differ: {results}")
    results["covey_wall_s"] = sum(results[f"{phase}_wall_s"] for phase in ("ingest", "join", "training"))
    results["peer_wall_s"] = results["polars_wall_s"] + results["lightgbm_wall_s"]
    return results | {
        "end_to_end_time_ratio": results["covey_wall_s"] / results["peer_wall_s"],
        "join_time_ratio": results["join_wall_s"] / results["polars_wall_s"],
        "training_job_cpu_ratio": results["training_cpu_s"] / results["lightgbm_cpu_s"],
    }


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rows", type=int, default=9 * workload.YEAR_ROWS)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        print(json.dumps(measure(options.binary, Path(directory), options.rows)))


if __name__ == "__main__":
    main()

"""Stored streams, beside Polars, LightGBM and Redis. Prints the results as JSON."""

from __future__ import annotations

import argparse
import json
import os
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from . import live, readme, reads, scale, score
from .workloads import WORKLOADS, Workload

Measure = Callable[[str, Path, Workload, int], dict[str, float]]

# The default number of events of each scenario.
EVENTS = {"readme": 1_000_000, "score": 1_000_000, "live": 300_000, "scale": 300_000, "reads": 200_000}


def main() -> None:
    """Runs a scenario on each workload."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("scenario", choices=EVENTS)
    parser.add_argument("--baseline", type=os.path.abspath, help="for `reads`: an earlier release")
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--events", type=int)
    options = parser.parse_args()
    if options.scenario == "reads" and not options.baseline:
        parser.error("`reads` needs --baseline")
    scenarios: dict[str, Measure] = {
        "readme": readme.measure,
        "score": score.measure,
        "live": live.measure,
        "scale": scale.measure,
        "reads": partial(reads.measure, options.baseline),
    }
    measure = scenarios[options.scenario]
    events = EVENTS[options.scenario]
    results = {}
    for name in options.workloads:
        with tempfile.TemporaryDirectory() as directory:
            results[name] = measure(
                options.binary, Path(directory), WORKLOADS[name], options.events or events
            )
    print(json.dumps(results))


if __name__ == "__main__":
    main()

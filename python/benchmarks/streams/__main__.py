"""Stored streams, beside Polars, LightGBM and Redis. Prints the results as JSON."""

from __future__ import annotations

import argparse
import json
import os
import tempfile
from pathlib import Path

from . import live, readme
from .workloads import WORKLOADS

SCENARIOS = {"readme": (readme.measure, 1_000_000), "live": (live.measure, 300_000)}


def main() -> None:
    """Runs a scenario on each workload."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("scenario", choices=SCENARIOS)
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--events", type=int)
    options = parser.parse_args()
    measure, events = SCENARIOS[options.scenario]
    results = {}
    for name in options.workloads:
        with tempfile.TemporaryDirectory() as directory:
            results[name] = measure(
                options.binary, Path(directory), WORKLOADS[name], options.events or events
            )
    print(json.dumps(results))


if __name__ == "__main__":
    main()

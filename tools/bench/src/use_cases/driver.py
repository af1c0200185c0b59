"""Runs one phase of `covey bench use-cases`, and prints its results as JSON."""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import json
import os
import sys
from pathlib import Path

from node import log

PHASES = ("score", "ann", "recommend", "forecast")


def main() -> None:
    """Runs the phase named on the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("phase", choices=PHASES)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--work-dir", type=Path, required=True)
    parser.add_argument("--scale", type=float, default=1.0)
    parser.add_argument("--spread", type=float, default=0.5)
    parser.add_argument("--baseline", type=Path)
    options = parser.parse_args()
    if importlib.util.find_spec("covey") is None:
        sys.exit(f"{sys.executable} lacks Covey's Python package; `make use-cases-bench` installs it")
    os.environ.pop("COVEY_BASELINE", None)
    if options.baseline:
        os.environ["COVEY_BASELINE"] = str(options.baseline.absolute())
    work = options.work_dir.absolute() / options.phase
    work.mkdir(parents=True, exist_ok=True)
    # Libraries and child processes print to stdout, which is reserved for the results.
    with os.fdopen(os.dup(sys.stdout.fileno()), "w") as output:
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        extra = {"spread": options.spread} if options.phase == "ann" else {}
        measured = importlib.import_module(options.phase).measure(
            options.binary.absolute(), work, options.scale, **extra
        )
        results = {name: float(value) for name, value in measured.items()}
        log(options.phase, *(f"{name}={value:.4g}" for name, value in results.items()))
        json.dump(results, output, indent=2, allow_nan=False)


if __name__ == "__main__":
    main()

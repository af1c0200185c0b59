"""Runs the soak test, prints its table and writes result.json. Exits with 1 if it fails."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import sys
import traceback
import warnings
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from . import report
from .regions import Regions
from .scenario import Scenario
from .tally import Tally


def main(arguments: Sequence[str] | None = None) -> int:
    """Returns the exit code."""
    options = _parser().parse_args(arguments)
    if options.covey:
        os.environ["COVEY_BINARY"] = str(options.covey)
    output = options.output.absolute()
    output.mkdir(parents=True, exist_ok=True)
    if any(output.iterdir()):
        sys.exit(f"--output {output} is not empty: pass a new directory")
    # A retraining leaves out the payments that are scored but not labeled yet.
    warnings.filterwarnings("ignore", message=".*have no `fraud` and are left out")
    tally = Tally()
    with closing(Regions(output)) as regions:
        scenario = Scenario(regions, tally, options.seed)
        try:
            regions.start()
            scenario.run(options.minutes * 60)
        except Exception:
            tally.fail("aborted", traceback.format_exc())
    result = report.result(tally, scenario.samples, minutes=options.minutes, seed=options.seed)
    (output / "result.json").write_text(json.dumps(result) + "\n")
    print(report.table(result))
    print(f"the result and the node logs are in {output}")
    if tally.failures:
        return 1
    for directory in filter(Path.is_dir, output.iterdir()):
        shutil.rmtree(directory)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60, help="how long the workloads run (default: 60)")
    parser.add_argument("--covey", type=Path, help="the binary to test (default: that of the Python package)")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the payments (default: 1)")
    parser.add_argument(
        "--output",
        type=Path,
        required=True,
        help="an empty directory for the result and the logs; a failed run also leaves its data there",
    )
    return parser


if __name__ == "__main__":
    sys.exit(main())

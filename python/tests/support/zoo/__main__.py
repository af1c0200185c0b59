"""Serves the zoo on a temporary node and prints the tables of docs/benchmarks/model-import.md."""

from __future__ import annotations

import argparse
import sys
import tempfile
import warnings
from collections import Counter
from pathlib import Path

import covey

from .cases import CASES, FAMILIES
from .comparison import DifferenceError
from .routes import ROUTES
from .runner import Served, serve
from .signatures.runner import WRAPPERS, Combination, run

NATIVE_MIN, COMBINATIONS = 70, 120
_OUTCOMES = ("equal", "rejected", "unusable", "failed")
Results = dict[str, Served | Exception]


def _attempt(client: covey.Client, route: str, name: str) -> Served | Exception:
    result: Served | Exception
    try:
        result = serve(client, route, name)
    except Exception as error:
        result = error
    sys.stderr.write(f"{route} {name}: {result!r}\n")
    return result


def _names(results: Results, runtime: str) -> list[str]:
    return [name for name, each in results.items() if isinstance(each, Served) and each.runtime == runtime]


def _table(route: str, results: Results) -> str:
    lines = [
        f"| Through `{route}` | Models | Native | Python runtime | Failed | Different | Largest difference |",
        "|---|--:|--:|--:|--:|--:|--:|",
    ]
    for family, cases in {**FAMILIES, "Total": CASES}.items():
        own = {name: each for name, each in results.items() if name in cases}
        native, python = len(_names(own, "native")), len(_names(own, "python"))
        different = sum(isinstance(each, DifferenceError) for each in own.values())
        largest = max((each.difference for each in own.values() if isinstance(each, Served)), default=0)
        failed = len(own) - native - python - different
        lines.append(
            f"| {family} | {len(own)} | {native} | {python} | {failed} | {different} | {largest:.1e} |"
        )
    return "\n".join([*lines, "", f"Python runtime: {', '.join(_names(results, 'python'))}", "", ""])


def _combinations(client: covey.Client, seeds: range) -> list[str]:
    """Prints the outcomes by route, and returns the combinations that have failed."""
    counts: Counter[tuple[str, str]] = Counter()
    failures = []
    for combination in map(Combination.draw, seeds):
        try:
            outcome = run(client, combination)
        except Exception as error:
            outcome = f"failed: {error!r}"
            failures.append(f"seed {combination.seed}")
        counts[combination.route, outcome.partition(":")[0]] += 1
        sys.stderr.write(f"{combination}: {outcome}\n")
    sys.stdout.write(
        "| Route | Equal | Rejected | MLflow cannot run it | Different or failed |\n|---|--:|--:|--:|--:|\n"
    )
    for route in WRAPPERS:
        sys.stdout.write(f"| `{route}` | {' | '.join(str(counts[route, each]) for each in _OUTCOMES)} |\n")
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="cases to run (default: all)")
    parser.add_argument("--route", choices=ROUTES, help="how to register the models (default: both)")
    parser.add_argument(
        "--seeds", type=int, nargs=2, metavar=("FIRST", "COUNT"), help="run only combinations"
    )
    options = parser.parse_args()
    if unknown := set(options.names) - set(CASES):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")
    warnings.filterwarnings("ignore", module="sklearn|xgboost|lightgbm|mlflow")
    failures = []
    with (
        tempfile.TemporaryDirectory() as directory,
        covey.start(Path(directory) / "node", python_runtime=True, timeout=60) as client,
    ):
        for route in () if options.seeds else [options.route] if options.route else ROUTES:
            results = {name: _attempt(client, route, name) for name in options.names or CASES}
            sys.stdout.write(_table(route, results))
            failures += [f"{route} {name}" for name, each in results.items() if isinstance(each, Exception)]
            if not options.names and len(_names(results, "native")) < NATIVE_MIN:
                failures.append(f"{route} has fewer than {NATIVE_MIN} native models")
        if options.seeds or not (options.names or options.route):
            first, count = options.seeds or (0, COMBINATIONS)
            failures += _combinations(client, range(first, first + count))
    if failures:
        sys.exit(f"failed: {', '.join(failures)}")


if __name__ == "__main__":
    main()

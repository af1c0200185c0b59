"""Serves the zoo on a temporary node and prints the tables of docs/benchmarks/model-import.md."""

from __future__ import annotations

import argparse
import sys
import tempfile
import warnings
from pathlib import Path

from manual import free_address

import covey

from .cases import CASES, FAMILIES
from .comparison import DifferenceError
from .routes import ROUTES
from .runner import Served, serve

NATIVE_MIN = 70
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="cases to run (default: all)")
    parser.add_argument("--route", choices=ROUTES, help="how to register the models (default: both)")
    options = parser.parse_args()
    if unknown := set(options.names) - set(CASES):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")
    warnings.filterwarnings("ignore", module="sklearn|xgboost|lightgbm|mlflow")
    port, failures = int(free_address().rpartition(":")[2]), []
    with (
        tempfile.TemporaryDirectory() as directory,
        covey.start(Path(directory) / "node", port=port, python_runtime=True, timeout=60) as client,
    ):
        for route in [options.route] if options.route else ROUTES:
            results = {name: _attempt(client, route, name) for name in options.names or CASES}
            sys.stdout.write(_table(route, results))
            failures += [f"{route} {name}" for name, each in results.items() if isinstance(each, Exception)]
            if not options.names and len(_names(results, "native")) < NATIVE_MIN:
                failures.append(f"{route} has fewer than {NATIVE_MIN} native models")
    if failures:
        sys.exit(f"failed: {', '.join(failures)}")


if __name__ == "__main__":
    main()

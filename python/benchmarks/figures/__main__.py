"""Records benchmark results in docs/benchmarks/results, and generates the documentation's tables."""

from __future__ import annotations

import argparse
import math
import os
import sys
import time
from pathlib import Path

from . import results, suite, tables
from .results import Build, FiguresError
from .suite import BENCHMARKS, ROOT

RECORDED, SMOKE = ROOT / "docs/benchmarks/results", ROOT / "bench-results/smoke"


def record(options: argparse.Namespace, directory: Path) -> list[str]:
    """Runs the benchmarks that have no complete result yet. Returns those that failed."""
    if unknown := [name for name in options.names if name not in BENCHMARKS]:
        raise FiguresError(f"unknown benchmark `{unknown[0]}`; expected one of: {', '.join(BENCHMARKS)}")
    build, recorded = Build.of(options.binary, options.commit), results.load(directory)
    others = results.timed_builds(recorded) - {build}
    if others and not results.UNTIMED.issuperset(options.names or BENCHMARKS):
        raise FiguresError(f"{directory} has results of {others.pop()}; delete them to record {build}")
    recorded = {name: result for name, result in recorded.items() if result.build == build}
    templates, deadline, failed = tables.templates(ROOT), time.monotonic() + 60 * options.minutes, []
    for name in options.names or BENCHMARKS:
        benchmark = BENCHMARKS[name]
        if name in recorded and not tables.missing_keys(templates, name, recorded[name]):
            print(f"{name}: already recorded")
            continue
        if options.smoke and benchmark.smoke is None:
            print(f"{name}: skipped, because it has no small size")
            continue
        if time.monotonic() + 60 * benchmark.minutes > deadline:
            print(f"{name}: skipped, because it needs about {benchmark.minutes} minutes")
            continue
        print(f"{name}: running", flush=True)
        command = f"{benchmark.command} {benchmark.smoke if options.smoke else ''}"
        try:
            result = suite.run(command, options.binary, options.baseline, build)
            result.write(directory / f"{name}.json")
            if missing := tables.missing_keys(templates, name, result):
                raise FiguresError(f"its result lacks {', '.join(missing)}; are its peers installed?")
            print(f"{name}: recorded in {result.seconds} s")
        except (FiguresError, ValueError) as error:
            print(f"{name}: failed: {error}")
            failed.append(name)
    return failed


def write_pages() -> None:
    """Regenerates the tables."""
    for page, text in tables.outdated_pages(ROOT, results.load(RECORDED)).items():
        page.write_text(text)
        print(f"updated {page.relative_to(ROOT)}")


def existing_file(text: str) -> Path:
    """The absolute path of a file."""
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a file")
    return Path(text).absolute()


def main() -> None:
    """Runs a subcommand."""
    parser = argparse.ArgumentParser(prog="figures", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("write", help="regenerate the tables from the recorded results")
    run = commands.add_parser("run", help="run the benchmarks without a result, and regenerate the tables")
    run.add_argument("binary", type=existing_file, help="a release build")
    run.add_argument("names", nargs="*", help=f"[default: {' '.join(BENCHMARKS)}]")
    run.add_argument("--commit", required=True, help="the commit that the binary was built from")
    run.add_argument("--baseline", type=existing_file, help="the binary of an earlier release")
    run.add_argument("--minutes", type=float, default=math.inf, help="skip benchmarks that would end later")
    run.add_argument("--smoke", action="store_true", help="use tiny data, and only print the tables")
    options = parser.parse_args()
    if options.command == "write":
        write_pages()
        return
    os.environ.pop("COVEY_BENCH_SMOKE", None)
    if options.smoke:
        os.environ["COVEY_BENCH_SMOKE"] = "1"
    failed = record(options, SMOKE if options.smoke else RECORDED)
    if options.smoke:
        rendered = (tables.render(each, results.load(SMOKE)) for each in tables.templates(ROOT).values())
        print(*filter(None, rendered), sep="\n")
    else:
        write_pages()
    if failed:
        raise FiguresError(f"failed benchmarks: {', '.join(failed)}")


if __name__ == "__main__":
    try:
        main()
    except FiguresError as error:
        sys.exit(f"error: {error}")

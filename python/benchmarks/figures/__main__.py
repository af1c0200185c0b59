"""Runs benchmarks, records them in docs/benchmarks/results, and generates the documentation's tables."""

from __future__ import annotations

import argparse
import math
import os
import sys
import time
from pathlib import Path

from . import plots, results, suite, tables
from .results import Build, FiguresError
from .suite import BENCHMARKS, ROOT, UNRECORDED, Benchmark

RECORDED, SMOKE = ROOT / "docs/benchmarks/results", ROOT / "bench-results/smoke"
REPORTS, SMOKE_REPORTS = ROOT / "bench-results", SMOKE / "unrecorded"


def reason_to_skip(benchmark: Benchmark, options: argparse.Namespace, deadline: float) -> str | None:
    """Why --smoke or --minutes excludes a benchmark, if one does."""
    if options.smoke and benchmark.smoke is None:
        return "it has no small size"
    if time.monotonic() + 60 * benchmark.minutes > deadline:
        return f"it needs about {benchmark.minutes} minutes" if benchmark.minutes else "the time is up"
    return None


def command_of(benchmark: Benchmark, options: argparse.Namespace) -> str:
    """A benchmark's command with the options of this run."""
    forwarded = [f"--{name} {{{name}}}" for name in benchmark.forwards if getattr(options, name)]
    return " ".join([benchmark.command, *forwarded, (options.smoke and benchmark.smoke) or ""])


def record(options: argparse.Namespace, directory: Path) -> list[str]:
    """Runs the benchmarks that have no complete result yet. Returns those that failed."""
    build, recorded = Build.of(options.binary, options.commit), results.load(directory)
    others = results.timed_builds(recorded) - {build}
    if others and not results.UNTIMED.issuperset(options.names or BENCHMARKS):
        raise FiguresError(f"{directory} has results of {others.pop()}; delete them to record {build}")
    # An untimed result holds for other builds, so it is only replaced on request.
    kept = results.UNTIMED.difference(options.names)
    recorded = {name: result for name, result in recorded.items() if result.build == build or name in kept}
    templates, deadline, failed = tables.templates(ROOT), time.monotonic() + 60 * options.minutes, []
    for name in options.names or BENCHMARKS:
        benchmark = BENCHMARKS[name]
        if name in recorded and not tables.missing_keys(templates, name, recorded[name]):
            print(f"{name}: already recorded")
            continue
        if reason := reason_to_skip(benchmark, options, deadline):
            print(f"{name}: skipped, because {reason}")
            continue
        print(f"{name}: running", flush=True)
        try:
            result = suite.run(command_of(benchmark, options), options.binary, options.baseline, build)
            result.write(directory / f"{name}.json")
            if missing := tables.missing_keys(templates, name, result):
                raise FiguresError(f"its result lacks {', '.join(missing)}; are its peers installed?")
            print(f"{name}: recorded in {result.seconds} s")
        except (FiguresError, ValueError) as error:
            print(f"{name}: failed: {error}")
            failed.append(name)
    return failed


def run_unrecorded(options: argparse.Namespace, directory: Path) -> list[str]:
    """Runs the benchmarks whether or not they are recorded, and writes their reports. Returns the failed."""
    deadline = time.monotonic() + 60 * options.minutes
    failed = []
    directory.mkdir(parents=True, exist_ok=True)
    for name in options.names or BENCHMARKS:
        benchmark = UNRECORDED.get(name) or BENCHMARKS[name]
        if reason := reason_to_skip(benchmark, options, deadline):
            print(f"{name}: skipped, because {reason}")
            continue
        print(f"{name}: running", flush=True)
        command = command_of(benchmark, options)
        try:
            if name in UNRECORDED and "{output}" in command:
                suite.stream(command, vars(options), directory)
            else:
                report = suite.report(command, vars(options))
                print(report)
                (directory / f"{name}.json").write_text(f"{report}\n")
        except FiguresError as error:
            print(f"{name}: failed: {error}")
            failed.append(name)
    return failed


def write_pages() -> None:
    """Regenerates the tables and the plot."""
    recorded = results.load(RECORDED)
    for page, text in (tables.outdated_pages(ROOT, recorded) | plots.outdated_plots(ROOT, recorded)).items():
        page.write_text(text)
        print(f"updated {page.relative_to(ROOT)}")


def existing_file(text: str) -> Path:
    """The absolute path of a file."""
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a file")
    return Path(text).absolute()


def check_options(options: argparse.Namespace) -> None:
    """Rejects a run before its first benchmark."""
    known = BENCHMARKS | UNRECORDED
    for name in options.names:
        if name not in known:
            raise FiguresError(f"unknown benchmark `{name}`; expected one of: {', '.join(known)}")
        if name in UNRECORDED and not options.no_record:
            raise FiguresError(f"`{name}` has no generated table; run it with --no-record")
    if not (options.commit or options.no_record):
        raise FiguresError("recording needs --commit; give it, or use --no-record")


def main() -> None:
    """Runs a subcommand."""
    parser = argparse.ArgumentParser(prog="figures", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("write", help="regenerate the tables from the recorded results")
    run = commands.add_parser("run", help="run the benchmarks without a result, and regenerate the tables")
    run.add_argument("binary", type=existing_file, help="a release build")
    run.add_argument(
        "names",
        nargs="*",
        help=f"[default: {' '.join(BENCHMARKS)}] [with --no-record also: {' '.join(UNRECORDED)}]",
    )
    run.add_argument("--commit", help="the commit that the binary was built from; required for recording")
    run.add_argument("--no-record", action="store_true", help="only write the reports to bench-results")
    run.add_argument("--brokers", help="Kafka brokers for sources-all [default: a mock cluster]")
    run.add_argument("--split", help="the data of monitoring-real: report or tuning [default: report]")
    run.add_argument("--baseline", type=existing_file, help="the binary of an earlier release")
    run.add_argument("--minutes", type=float, default=math.inf, help="skip benchmarks that would end later")
    run.add_argument("--smoke", action="store_true", help="use tiny data, and only print the tables")
    options = parser.parse_args()
    if options.command == "write":
        write_pages()
        return
    check_options(options)
    if not options.no_record:
        os.environ.pop("COVEY_BENCH_SMOKE", None)
    if options.smoke:
        os.environ["COVEY_BENCH_SMOKE"] = "1"
    if options.no_record:
        failed = run_unrecorded(options, SMOKE_REPORTS if options.smoke else REPORTS)
    elif options.smoke:
        failed = record(options, SMOKE)
        rendered = (tables.render(each, results.load(SMOKE)) for each in tables.templates(ROOT).values())
        print(*filter(None, rendered), sep="\n")
    else:
        failed = record(options, RECORDED)
        write_pages()
    if failed:
        raise FiguresError(f"failed benchmarks: {', '.join(failed)}")


if __name__ == "__main__":
    try:
        main()
    except FiguresError as error:
        sys.exit(f"error: {error}")

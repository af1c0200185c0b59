"""The command line, which the Makefile and .ci/run call."""

from __future__ import annotations

import argparse
import sys

from . import builds, coverage, durations, imports, runner, schedule, tiers


def _select(target: str, quick: tiers.Quick, areas: dict[str, tiers.Area]) -> runner.Selection:
    chosen = [areas[target]] if target in areas else list(areas.values())
    suites = [suite for area in chosen for suite in area.suites]
    if target == "quick":
        omitted = quick.omitted(durations.load())
        return runner.Selection(target, "core", suites, omitted, "not (full or long or skipif)")
    prerequisites = [option for area in chosen for option in area.prerequisites]
    return runner.Selection(target, "full", suites, prerequisites=prerequisites)


def main() -> int | str:
    """Runs a subcommand, and returns its exit code or an error message."""
    quick, areas = tiers.load()
    parser = argparse.ArgumentParser(prog="python3 -m tools.suite")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("run", help="run tests").add_argument("target", choices=["quick", "all", *areas])
    commands.add_parser("check", help="check the tests' targets and imports, and that builds share libraries")
    commands.add_parser("record", help="record the durations of the last `make test-all`")
    commands.add_parser("schedule", help="list the areas in CI's order, with their expected seconds")
    arguments = parser.parse_args()
    match arguments.command:
        case "run":
            return 0 if runner.run(_select(arguments.target, quick, areas)) else 1
        case "check":
            problems = [*coverage.problems(tiers.ROOT, quick, areas), *imports.problems(tiers.ROOT)]
            return "\n".join([*problems, *builds.problems()]) or 0
        case "record":
            reports = [runner.REPORTS / "all" / name for name in ("rust.xml", "python.xml")]
            if not all(report.exists() for report in reports):
                return "there is no complete test report: run `make test-all` first"
            if any(map(durations.has_failures, reports)):
                return "the last `make test-all` failed: fix the tests and run it again"
            durations.save(durations.measured(reports))
        case "schedule":
            for name in schedule.order(areas, *schedule.recent_changes()):
                print(name, schedule.expected_seconds(areas[name], durations.load()))
    return 0


if __name__ == "__main__":
    sys.exit(main())

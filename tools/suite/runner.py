"""Runs a selection of tests with nextest, rustdoc and pytest, and keeps their JUnit reports."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from . import builds, coverage, durations
from .tiers import ROOT, filterset, is_within, python_files

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
REPORTS = TARGET / "test-reports"
_INTERPRETER = TARGET / "python" / "environment" / "bin" / "python"
# Nextest writes below the workspace, whatever the target directory is.
_NEXTEST_REPORT = ROOT / "target" / "nextest" / "default" / "junit.xml"
_MAKE = ["make", "--no-print-directory"]


@dataclass(frozen=True)
class Selection:
    """The tests of one target."""

    name: str
    build: str
    suites: Sequence[str]
    omitted: Sequence[str] = ()
    pytest_markers: str = ""
    prerequisites: Sequence[str] = ()


def run(selection: Selection) -> bool:
    """Builds and runs the tests, continuing after a failed one. Returns whether all passed."""
    cargo = builds.options(selection.build)
    if not _succeeds(["deploy/prerequisites.sh", *selection.prerequisites]):
        return False
    with subprocess.Popen([*_MAKE, "python-environment"], cwd=ROOT) as installation:
        built = _succeeds(["cargo", "build", *cargo, "--bins", "--tests"])
    if not built or installation.returncode != 0 or not _succeeds([*_MAKE, "python-install"]):
        return False
    reports = REPORTS / selection.name
    shutil.rmtree(reports, ignore_errors=True)
    reports.mkdir(parents=True)
    suites = [suite for suite in selection.suites if not is_within(suite, selection.omitted)]
    results = [
        _run_doctests(suites),
        _run_nextest(f"({filterset(suites)}) - ({filterset(selection.omitted)})", cargo, reports),
        _run_pytest(suites, selection.pytest_markers, reports),
    ]
    return all(results)


def _run_doctests(suites: Sequence[str]) -> bool:
    packages = [f"--package={name}" for name in coverage.crates_with_doctests(ROOT) if name in suites]
    return not packages or _succeeds(["cargo", "test", "--locked", "--doc", "--no-fail-fast", *packages])


def _run_nextest(tests: str, cargo: Sequence[str], reports: Path) -> bool:
    _NEXTEST_REPORT.unlink(missing_ok=True)
    passed = _succeeds(["deploy/test.sh", tests, *cargo, "--tests"])
    if _NEXTEST_REPORT.exists():
        shutil.move(_NEXTEST_REPORT, reports / "rust.xml")
    return passed


def _run_pytest(suites: Sequence[str], markers: str, reports: Path) -> bool:
    recorded = durations.load()
    # The workers finish together if the longest files start first.
    files = python_files(ROOT, sorted(suites, key=lambda suite: -recorded.get(suite, 0.0)))
    options = f"-m '{markers}' --junitxml '{reports / 'python.xml'}' {' '.join(files)}"
    return not files or _succeeds(
        [*_MAKE, "--assume-old=python-install", "pytest", f"PYTEST_OPTIONS={options}"]
    )


def _succeeds(command: Sequence[str]) -> bool:
    environment = os.environ | {"COVEY_PARITY_PYTHON": str(_INTERPRETER)}
    return subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode == 0

"""Recorded durations of Rust tests and Python files, and the JUnit reports that they come from."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from xml.etree import ElementTree

from .tiers import PYTHON, ROOT

FILE = ROOT / ".config" / "test-durations.tsv"
_HEADER = "# Seconds per Rust test and Python file, on two 2.0 GHz cores. Written by `make test-durations`.\n"
_RECORDED_SECONDS_MIN = 1.0


def load(path: Path = FILE) -> dict[str, float]:
    """Reads the recorded durations, in seconds."""
    rows = (line.split("\t") for line in path.read_text().splitlines() if not line.startswith("#"))
    return {name: float(seconds) for name, seconds in rows}


def save(durations: Mapping[str, float], path: Path = FILE) -> None:
    """Replaces the recorded durations. Very short tests are left out."""
    rows = sorted(item for item in durations.items() if item[1] >= _RECORDED_SECONDS_MIN)
    path.write_text(_HEADER + "".join(f"{name}\t{seconds:.1f}\n" for name, seconds in rows))


def measured(reports: Iterable[Path]) -> dict[str, float]:
    """Reads JUnit reports of nextest and pytest. The tests of a Python file add up."""
    durations: dict[str, float] = {}
    for report in reports:
        for case in ElementTree.parse(report).iter("testcase"):  # noqa: S314 (our own reports)
            name = _name(case.attrib["classname"], case.attrib["name"])
            durations[name] = durations.get(name, 0.0) + float(case.attrib["time"])
    return durations


def has_failures(report: Path) -> bool:
    """Whether a test in a JUnit report failed, so that its duration is not representative."""
    tree = ElementTree.parse(report)  # noqa: S314 (our own reports)
    return any(element.tag in ("failure", "error") for element in tree.iter())


def _name(owner: str, test: str) -> str:
    if owner.startswith("tests."):
        return PYTHON + owner.split(".")[2]
    return f"{'node' if owner == 'covey::integration' else owner.partition('::')[0]}::{test}"

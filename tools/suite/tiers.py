"""The assignment of tests to targets.

A suite is a crate (`covey-state`), a module of node/tests (`node::serving`) or a Python file
(`python::test_kafka`). A Rust test is named by its suite and the rest of its path. Every suite is in one
area, and the quick tier is a subset of all areas. A Python file's area is its directory in python/tests.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CONFIG = ".config/test-tiers.toml"
TESTS = "python/tests"
PYTHON = "python::"
NODE = "node::"


@dataclass(frozen=True)
class Area:
    """The suites of one `make test-AREA` target."""

    suites: list[str]
    # Prefixes of the files whose changes select the area in CI.
    paths: list[str]
    # Options of deploy/prerequisites.sh.
    prerequisites: list[str]


@dataclass(frozen=True)
class Quick:
    """The rules of `make test`."""

    rust_test_seconds: float
    python_file_seconds: float
    excluded: list[str]
    main_paths: dict[str, list[str]]

    def required(self) -> list[str]:
        """The tests that run however long they take."""
        return [name for names in self.main_paths.values() for name in names]

    def omitted(self, durations: Mapping[str, float]) -> list[str]:
        """The tests that run only in their area. A test without a recorded duration counts as fast."""
        slow = [
            name
            for name, seconds in durations.items()
            if seconds > (self.python_file_seconds if name.startswith(PYTHON) else self.rust_test_seconds)
        ]
        return self.excluded + [name for name in slow if not is_within(name, self.required())]


def load(root: Path = ROOT) -> tuple[Quick, dict[str, Area]]:
    """Reads the quick tier, and the areas with their Python files."""
    config = tomllib.loads((root / CONFIG).read_text())
    areas = {name: Area(**area) for name, area in config["areas"].items()}
    for name, area in areas.items():
        area.suites.extend(PYTHON + file.stem for file in area_files(root, name))
    return Quick(**config["quick"]), areas


def area_files(root: Path, area: str) -> list[Path]:
    """The Python test files of an area."""
    return sorted((root / TESTS / area).glob("test_*.py"))


def is_within(name: str, parents: Iterable[str]) -> bool:
    """Whether `name` is one of `parents`, or a test in one of them."""
    return any(f"{name}::".startswith(f"{parent}::") for parent in parents)


def python_files(root: Path, names: Iterable[str]) -> list[str]:
    """The files of the Python suites among `names`, relative to python/."""
    files = {PYTHON + file.stem: file for file in (root / TESTS).glob("*/test_*.py")}
    return [str(files[name].relative_to(root / "python")) for name in names if name.startswith(PYTHON)]


def filterset(names: Iterable[str]) -> str:
    """The nextest expression for the Rust suites and tests among `names`."""
    paths: dict[str, list[str]] = {}
    for name in names:
        if not name.startswith(PYTHON):
            owner, _, path = name.partition("::")
            paths.setdefault(owner, []).append(path or ".*")
    binaries = {"node": "package(=covey) & kind(test)", "covey": "package(=covey) & not kind(test)"}
    terms = [
        f"({binaries.get(owner, f'package(={owner})')} & test(/^({'|'.join(tests)})(::|$)/))"
        for owner, tests in paths.items()
    ]
    return " | ".join(terms) or "none()"

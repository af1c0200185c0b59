"""Recorded results: one JSON file per benchmark. All timed ones are from one build on one kind of CPU."""

from __future__ import annotations

import hashlib
import json
import math
import os
import re
from dataclasses import asdict, dataclass
from pathlib import Path

# Benchmarks of decisions. Their results depend on neither the CPU nor the compiler's options.
UNTIMED = frozenset({"retraining"})


class FiguresError(Exception):
    """Results or pages that cannot be used."""


@dataclass(frozen=True)
class Build:
    """A binary and the machine that ran it."""

    commit: str
    binary_sha256: str
    cpu: str
    cores: int

    @classmethod
    def of(cls, binary: Path, commit: str) -> Build:
        """Describes a binary on this machine."""
        model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
        digest = hashlib.sha256(binary.read_bytes()).hexdigest()
        return cls(commit, digest, model[1] if model else os.uname().machine, len(os.sched_getaffinity(0)))

    def __str__(self) -> str:
        binary = f"commit {self.commit}, binary SHA-256 {self.binary_sha256[:12]}"
        return f"{binary}, {self.cores} cores of {self.cpu}"


@dataclass(frozen=True)
class Result:
    """One run of a benchmark. `baseline` is the version of the binary that it compared with, if any."""

    build: Build
    seconds: int
    baseline: str | None
    values: dict[str, float]

    def write(self, file: Path) -> None:
        """Replaces the file atomically."""
        file.parent.mkdir(parents=True, exist_ok=True)
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(self), indent=2) + "\n")
        partial.replace(file)


def load(directory: Path) -> dict[str, Result]:
    """The results by benchmark. Rejects timed results of different builds."""
    results = {}
    for file in sorted(directory.glob("*.json")):
        fields = json.loads(file.read_text())
        results[file.stem] = Result(**fields | {"build": Build(**fields["build"])})
    if len(timed_builds(results)) > 1:
        builds = "".join(f"\n  {name}: {result.build}" for name, result in results.items())
        raise FiguresError(f"{directory} has results of different builds; delete the earlier ones:{builds}")
    return results


def timed_builds(results: dict[str, Result]) -> set[Build]:
    """The builds of the results that measure speed or memory."""
    return {result.build for name, result in results.items() if name not in UNTIMED}


def numbers(report: object, *path: str) -> dict[str, float]:
    """The finite numbers of a benchmark's JSON report, by their dotted paths."""
    if isinstance(report, dict):
        return {key: it for name, each in report.items() for key, it in numbers(each, *path, name).items()}
    if isinstance(report, int | float) and math.isfinite(report):
        return {".".join(path): report}
    return {}

"""The order in which CI runs the areas, and their expected durations."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping, Sequence

from .imports import with_importers
from .tiers import ROOT, TESTS, Area, is_within

_FIRST = "compat"
_DAY_SECONDS = 86_400
# Both runners have at least this many tests in progress.
_CONCURRENCY = 2
# For prerequisites, the wheel and the tests that are too short to be recorded.
_OVERHEAD_SECONDS = 90


def order(areas: Mapping[str, Area], changed: Sequence[str], turn: int) -> list[str]:
    """The compatibility tests, then the areas that `changed` touches, then the others; rotated by `turn`."""
    touched = {name for path in changed for name in _touched(areas, path)}
    names = [name for name in areas if name != _FIRST]
    start = turn % len(names)
    return [_FIRST, *sorted(names[start:] + names[:start], key=lambda name: name not in touched)]


def _touched(areas: Mapping[str, Area], path: str) -> list[str]:
    """A test selects its own area, and a file that no area names selects all."""
    test = path.partition(".")[0].replace("/tests/", "/", 1).replace("/", "::")
    return (
        [name for name in areas if path.startswith(f"{TESTS}/{name}/")]
        or [name for name, area in areas.items() if is_within(test, area.suites)]
        or [name for name, area in areas.items() if path.startswith(tuple(area.paths))]
        or list(areas)
    )


def expected_seconds(area: Area, durations: Mapping[str, float]) -> int:
    """The wall time of an area, without compilation."""
    times = [seconds for name, seconds in durations.items() if is_within(name, area.suites)]
    return round(max([sum(times) / _CONCURRENCY, *times])) + _OVERHEAD_SECONDS


def recent_changes() -> tuple[list[str], int]:
    """The files changed in the day before the last commit, and a turn that advances with commits and days."""
    latest = int(_git("log", "-1", "--format=%ct") or 0)
    changed = _git("log", f"--max-age={latest - _DAY_SECONDS}", "--name-only", "--format=")
    turn = int(_git("rev-list", "--count", "HEAD") or 0) + latest // _DAY_SECONDS
    return with_importers(ROOT, changed.split()), turn


def _git(*arguments: str) -> str:
    """The command's output, which is empty without Git or outside a repository."""
    if not shutil.which("git"):
        return ""
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False).stdout

"""The result of a run, as JSON and as a table."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import Any

from .growth import Sample
from .tally import Tally


def result(tally: Tally, samples: Sequence[Sample], **settings: object) -> dict[str, Any]:
    """Everything that was counted and measured. A series is a list of seconds, value and bound."""
    series: dict[str, list[list[int]]] = {}
    for each in samples:
        series.setdefault(each.name, []).append(
            [round(each.seconds), round(each.value), round(each.bound.value)]
        )
    return {
        "verdict": "fail" if tally.failures else "pass",
        **settings,
        "workloads": {name: _summary(seconds) for name, seconds in sorted(tally.rounds.items())},
        "counts": dict(sorted(tally.counts.items())),
        "failure_counts": dict(tally.failure_counts),
        "failures": tally.failures,
        "series": series,
    }


def table(result: dict[str, Any]) -> str:
    """The rounds, the counts and the verdict."""
    lines = [f"{'WORKLOAD':32}{'ROUNDS':>8}{'FAILED':>8}{'P50 (s)':>9}{'MAX (s)':>9}"]
    for name, each in result["workloads"].items():
        failed = result["failure_counts"].get(name, 0)
        lines.append(f"{name:32}{each['rounds']:8}{failed:8}{each['p50_seconds']:9}{each['max_seconds']:9}")
    lines += ["", *(f"{name:32}{count:8}" for name, count in result["counts"].items()), ""]
    lines += [f"{source}: {count} failures" for source, count in result["failure_counts"].items()]
    return "\n".join([*lines, f"verdict: {result['verdict']}"])


def _summary(seconds: Sequence[float]) -> dict[str, float]:
    return {
        "rounds": len(seconds),
        "p50_seconds": round(statistics.median(seconds or [0]), 1),
        "max_seconds": round(max(seconds, default=0), 1),
    }

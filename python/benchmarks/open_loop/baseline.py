"""Compares two binaries without overload. They alternate, because the machine's speed varies."""

from __future__ import annotations

import statistics
from contextlib import ExitStack
from dataclasses import replace

from . import cluster, producer, steps
from .calls import Call, Target
from .settings import Settings, Variant
from .steps import Figures

VARIANTS = tuple(Variant(protocol, rows) for rows in (100, 1) for protocol in ("http", "grpc"))
BLOCK_SECONDS = 0.25


def latency(settings: Settings) -> dict[str, Figures]:
    """The latency of one waiting client, and the throughput of four."""
    results = {}
    with ExitStack() as stack:
        sides = {name: stack.enter_context(cluster.started(it, Variant())) for name, it in _sides(settings)}
        for variant in VARIANTS:
            # A new deployment has an empty prediction cache.
            targets = {name: nodes.deploy(variant.name, variant) for name, nodes in sides.items()}
            for target in targets.values():
                steps.settle(target)
            _alternate(targets, steps.CLIENTS_PER_NODE, steps.WARM_UP_SECONDS)
            alone = _alternate(targets, 1, settings.seconds)
            together = _alternate(targets, steps.CLIENTS_PER_NODE, settings.seconds)
            figures = {name: steps.summary(calls) for name, calls in alone.items()}
            name = f"{variant.protocol}_rows{variant.rows}"
            results[name] = {
                **_compared("p50_ms", {side: each["p50_ms"] for side, each in figures.items()}),
                **_compared("p99_ms", {side: each["p99_ms"] for side, each in figures.items()}),
                **_compared("per_second", {side: _rate(calls, settings) for side, calls in together.items()}),
            }
            steps.show(f"latency {name}", results[name])
    return results


def throughput(settings: Settings) -> dict[str, Figures]:
    """The median duration of each kind of bulk work on an otherwise idle cluster."""
    results = {}
    with producer.started(settings) as process:
        for kind in settings.work:
            durations: dict[str, list[float]] = {name: [] for name, _ in _sides(settings)}
            for name, side in _sides(settings) * settings.rounds:
                with producer.cluster_for(kind, side) as nodes:
                    durations[name] += process.start(kind, nodes, settings.seconds).result()
            results[kind] = _compared("s", {name: statistics.median(it) for name, it in durations.items()})
            steps.show(f"throughput {kind}", results[kind])
    return results


def _sides(settings: Settings) -> list[tuple[str, Settings]]:
    if settings.baseline is None:
        raise SystemExit("this scenario needs --baseline, the binary of an earlier release")
    return [("baseline", replace(settings, binary=settings.baseline)), ("measured", settings)]


def _blocks(seconds: float) -> int:
    return max(1, round(seconds / BLOCK_SECONDS))


def _alternate(targets: dict[str, Target], clients: int, seconds: float) -> dict[str, list[Call]]:
    calls: dict[str, list[Call]] = {name: [] for name in targets}
    for name in list(targets) * _blocks(seconds):
        calls[name] += steps.closed_loop(targets[name], clients, BLOCK_SECONDS)
    return calls


def _rate(calls: list[Call], settings: Settings) -> float:
    return sum(call.outcome == "in_time" for call in calls) / (_blocks(settings.seconds) * BLOCK_SECONDS)


def _compared(name: str, values: Figures) -> Figures:
    ratio = values["measured"] / values["baseline"]
    return {f"{name}_ratio": ratio} | {f"{side}_{name}": value for side, value in values.items()}

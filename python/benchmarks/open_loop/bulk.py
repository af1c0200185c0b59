"""Predictions at half of capacity, first alone and then alongside each kind of bulk work."""

from __future__ import annotations

import itertools
import statistics

from . import producer, steps
from .bulk_work import ROUND_SECONDS_MAX
from .calls import Target
from .generator import Traffic, evenly, run
from .producer import Producer
from .settings import Settings
from .steps import Figures

LOAD = 0.5
IDLE_ATTEMPTS = 3


def measure(settings: Settings) -> dict[str, dict[str, Figures]]:
    """Each kind of work has a new cluster, so that it inherits no compactions."""
    with producer.started(settings) as process:
        return {kind: _alongside(kind, process, settings) for kind in settings.work}


def _alone(kind: str, target: Target, settings: Settings) -> Figures:
    """The baseline, in which every response is in time. An overloaded one would make any ratio look good."""
    for _ in range(IDLE_ATTEMPTS):
        rate = LOAD * steps.capacity(target, settings.seconds)
        (calls,) = run(Traffic(target, evenly(rate, settings.seconds), settings.variant.retries))
        idle = {"rate": rate} | steps.summary(calls)
        steps.show(f"{kind} idle", idle)
        if idle["in_time"] == idle["requests"]:
            return idle
    raise SystemExit(f"responses were late at half of capacity before the {kind}: use an idle machine")


def _alongside(kind: str, process: Producer, settings: Settings) -> dict[str, Figures]:
    variant, seconds = settings.variant, settings.seconds
    with producer.cluster_for(kind, settings) as nodes:
        target = nodes.deploy("flights", variant)
        idle = _alone(kind, target, settings)
        rate = idle["rate"]
        work = process.start(kind, nodes, seconds)
        schedule = itertools.takewhile(lambda _: not work.done(), evenly(rate, seconds + ROUND_SECONDS_MAX))
        (calls,) = run(Traffic(target, schedule, variant.retries))
        if not work.done():
            raise SystemExit(f"the {kind} did not finish within {ROUND_SECONDS_MAX} s")
        durations = work.result()
        busy = steps.summary(calls)
        health = nodes.health()
    rounds = {"rounds": len(durations), "round_s": statistics.median(durations)}
    busy = {"p99_ratio": busy["p99_ms"] / idle["p99_ms"], **rounds, **busy}
    steps.show(f"{kind} busy", busy)
    steps.show(f"{kind} health", health)
    return {"idle": idle, "busy": busy, "health": health}

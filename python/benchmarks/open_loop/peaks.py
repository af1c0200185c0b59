"""What a peak does to another deployment, and to the requests after it."""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Sequence

from . import cluster, steps
from .calls import Call
from .generator import Traffic, evenly, run
from .settings import Settings, load_name
from .steps import Figures

QUIET_LOAD, FLOOD_LOAD = 0.1, 3
NORMAL_LOAD, PEAK_LOADS, AFTER_SECONDS_MIN = 0.5, (3, 5), 3
# Latency is normal again at the first of five consecutive windows whose requests are all in time, with
# at most twice the median latency of those before the peak.
WINDOW_SECONDS, WINDOWS, MEDIAN_RATIO_MAX = 0.1, 5, 2


def quiet(settings: Settings) -> dict[str, Figures]:
    """Two deployments of the model, which one address calls over separate connections."""
    variant, seconds = settings.variant, settings.seconds
    with cluster.started(settings, variant) as nodes:
        flooded, other = nodes.deploy("flights", variant), nodes.deploy("quiet", variant)
        steps.settle(other)
        capacity = steps.capacity(flooded, seconds)
        flood, few = run(
            Traffic(flooded, evenly(FLOOD_LOAD * capacity, seconds), variant.retries),
            Traffic(other, evenly(QUIET_LOAD * capacity, seconds)),
        )
        results = {
            "capacity": {"per_second": capacity},
            "flooded": steps.summary(flood),
            "quiet": steps.summary(few),
            "health": nodes.health(),
        }
    for name, figures in results.items():
        steps.show(f"quiet {name}", figures)
    return results


def recovery(settings: Settings) -> dict[str, Figures]:
    """Half of capacity, a peak, and half of capacity again, without a pause."""
    variant, seconds = settings.variant, settings.seconds
    after_seconds = max(seconds, AFTER_SECONDS_MIN)
    with cluster.started(settings, variant) as nodes:
        target = nodes.deploy("flights", variant)
        capacity = steps.capacity(target, seconds)
        results = {"capacity": {"per_second": capacity}}
        steps.show("recovery capacity", results["capacity"])
        for load in PEAK_LOADS:
            steps.settle(target)
            before = list(evenly(NORMAL_LOAD * capacity, seconds))
            peak = list(evenly(load * capacity, seconds, start=seconds))
            after = list(evenly(NORMAL_LOAD * capacity, after_seconds, start=2 * seconds))
            (calls,) = run(Traffic(target, before + peak + after, variant.retries))
            normal = statistics.median(call.latency for call in calls[: len(before)])
            found = _seconds_until_normal(calls[-len(after) :], normal)
            during = steps.summary(calls[len(before) : -len(after)])
            results[load_name(load)] = {
                "recovery_s": after_seconds if found is None else found,
                "recovered": int(found is not None),
                "normal_p50_ms": 1e3 * normal,
                "after_in_time_percent": steps.summary(calls[-len(after) :])["in_time_percent"],
                **{key: during[key] for key in ("lag_p99_ms", "offered")},
            }
            steps.show(f"recovery after {load}x", results[load_name(load)])
        results["health"] = nodes.health()
    steps.show("recovery health", results["health"])
    return results


def _seconds_until_normal(calls: Sequence[Call], normal_latency: float) -> float | None:
    start, streak = calls[0].due, []
    for _, group in itertools.groupby(calls, lambda call: (call.due - start) // WINDOW_SECONDS):
        window = list(group)
        is_quick = statistics.median(call.latency for call in window) <= MEDIAN_RATIO_MAX * normal_latency
        if is_quick and all(call.outcome == "in_time" for call in window):
            streak.append(window[0].due - start)
        else:
            streak.clear()
        if len(streak) == WINDOWS:
            return streak[0]
    return None

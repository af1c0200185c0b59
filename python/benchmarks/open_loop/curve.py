"""The responses in time at each multiple of capacity."""

from __future__ import annotations

import time
from statistics import fmean

from . import cluster, steps
from .calls import Target
from .generator import Traffic, evenly, run
from .settings import Settings, Variant, load_name
from .steps import Figures

# How long capacity is measured between two steps, as a share of a step.
CAPACITY_SHARE = 0.2
VARIANTS = (
    Variant("http"),
    Variant("grpc"),
    Variant("grpc", 1),
    Variant("http", retries=True),
    Variant("http", model="python"),
    Variant("http", nodes=3),
    Variant("grpc", 1, nodes=3),
)


def measure(name: str, target: Target, settings: Settings, variant: Variant) -> dict[str, Figures]:
    """Offers each load to the rested server. A machine's speed drifts, so each has its own capacity."""
    capacities = [steps.capacity(target, settings.seconds * CAPACITY_SHARE)]
    results = {}
    for load in settings.loads:
        rate = load * capacities[-1]
        steps.settle(target)
        cpu_before = time.thread_time()
        (calls,) = run(Traffic(target, evenly(rate, settings.seconds), variant.retries))
        cpu_us = 1e6 * (time.thread_time() - cpu_before) / len(calls)
        figures = steps.summary(calls) | {"generator_us_per_request": cpu_us}
        goodput = figures["in_time"] / settings.seconds
        capacities.append(steps.capacity(target, settings.seconds * CAPACITY_SHARE))
        rates = {"goodput_share": goodput / fmean(capacities[-2:]), "goodput": goodput, "rate": rate}
        results[load_name(load)] = rates | figures
        steps.show(f"{name} {load:g}x", results[load_name(load)])
    results["capacity"] = {"per_second": fmean(capacities)}
    steps.show(f"{name} capacity", results["capacity"])
    return results


def one(settings: Settings) -> dict[str, dict[str, Figures]]:
    """The curve of the chosen variant."""
    return {settings.variant.name: _of_covey(settings, settings.variant)}


def every(settings: Settings) -> dict[str, dict[str, Figures]]:
    """The curves that the documentation reports."""
    return {variant.name: _of_covey(settings, variant) for variant in VARIANTS}


def _of_covey(settings: Settings, variant: Variant) -> dict[str, Figures]:
    with cluster.started(settings, variant) as nodes:
        results = measure(variant.name, nodes.deploy("flights", variant), settings, variant)
        results["health"] = nodes.health()
    steps.show(f"{variant.name} health", results["health"])
    return results

"""The measurements that all scenarios consist of."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import get_args

import numpy as np

from .calls import Call, Outcome, Target
from .generator import ABANDON_SECONDS, Traffic, evenly, run

Figures = dict[str, float]
CLIENTS_PER_NODE, WARM_UP_SECONDS = 4, 1
# A step counts as offered if the generator's lag has at most this p99, and it sent every request.
LAG_MS_MAX = 25
PROBE_RATE, PROBE_SECONDS, SETTLE_SECONDS_MAX = 20, 0.25, 180


def settle(target: Target) -> None:
    """Waits until the server has loaded the model, and has worked off any backlog."""
    deadline = time.monotonic() + SETTLE_SECONDS_MAX
    while True:
        (calls,) = run(Traffic(target, evenly(PROBE_RATE, PROBE_SECONDS)))
        outcomes = Counter(call.outcome for call in calls)
        if outcomes["in_time"] == len(calls):
            return
        if outcomes["invalid"] or time.monotonic() > deadline:
            raise SystemExit(f"{target.path} fails without load: {dict(outcomes)}")


def closed_loop(target: Target, clients: int, seconds: float) -> list[Call]:
    """The calls of clients that each wait for their response."""
    return run(Traffic(target, [0] * clients, repeat_seconds=seconds))[0]


def capacity(target: Target, seconds: float) -> float:
    """The responses in time per second that four waiting clients per node get."""
    settle(target)
    clients = CLIENTS_PER_NODE * len(target.endpoints)
    closed_loop(target, clients, min(WARM_UP_SECONDS, seconds / 2))
    rate = sum(call.outcome == "in_time" for call in closed_loop(target, clients, seconds)) / seconds
    if not rate:
        raise SystemExit(f"{target.path} responded to none of {clients} waiting clients in time")
    return rate


def summary(calls: Sequence[Call]) -> Figures:
    """Counts and latencies. In `p50_ms` and `p99_ms`, a request without predictions took a full second."""
    outcomes = Counter(call.outcome for call in calls)
    millis = 1e3 * np.minimum([call.latency for call in calls], ABANDON_SECONDS)
    served = [1e3 * call.latency for call in calls if call.outcome == "in_time"]
    lag_ms = 1e3 * float(np.quantile([call.lag for call in calls], 0.99))
    figures: Figures = {
        "requests": len(calls),
        "in_time_percent": 100 * outcomes["in_time"] / len(calls),
        "p50_ms": float(np.median(millis)),
        "p99_ms": float(np.quantile(millis, 0.99)),
        "attempts_per_request": sum(call.attempts for call in calls) / len(calls),
        "lag_p99_ms": lag_ms,
        "offered": int(lag_ms <= LAG_MS_MAX and not outcomes["unsent"]),
    }
    if served:
        figures["in_time_p50_ms"] = float(np.median(served))
        figures["in_time_p99_ms"] = float(np.quantile(served, 0.99))
    return figures | {outcome: outcomes[outcome] for outcome in get_args(Outcome)}


def show(name: str, figures: Mapping[str, float]) -> None:
    """Prints a result to standard error, because standard output is for the JSON."""
    hidden = {"offered", "requests", *(it for it in get_args(Outcome) if not figures.get(it))}
    if figures.get("attempts_per_request") == 1:
        hidden.add("attempts_per_request")
    words = [f"{key}={round(value, 2):g}" for key, value in figures.items() if key not in hidden]
    flag = [] if figures.get("offered", 1) else ["NOT OFFERED"]
    print(f"{name}:", *flag, *words, file=sys.stderr, flush=True)

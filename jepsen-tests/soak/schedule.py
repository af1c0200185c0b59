"""Runs each workload in its own thread at a fixed rate. A slow one falls behind, and skips no round."""

from __future__ import annotations

import math
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from .tally import Tally

_LAST_ROUND_SECONDS = 360


@dataclass
class Workload:
    """A function that is called once per period."""

    name: str
    run: Callable[[], None]
    period_seconds: float
    first_seconds: float = 0
    # Whether an error ends the run, because it leaves the stored payments unknown.
    writes_payments: bool = False
    # When the running or next round is due, by the monotonic clock.
    due: float = math.inf

    def lag_seconds(self) -> float:
        """The time since the oldest unfinished round was due."""
        return max(0, time.monotonic() - self.due)


def run_all(workloads: Sequence[Workload], seconds: float, tally: Tally) -> bool:
    """Starts rounds for this long, and waits for the last ones. Returns whether it ran to the end."""
    stop = threading.Event()
    threads = [threading.Thread(target=_repeat, args=(it, stop, tally), daemon=True) for it in workloads]
    for thread in threads:
        thread.start()
    try:
        was_stopped = stop.wait(seconds)
    finally:
        stop.set()
    deadline = time.monotonic() + _LAST_ROUND_SECONDS
    for workload, thread in zip(workloads, threads, strict=True):
        thread.join(max(0, deadline - time.monotonic()))
        if thread.is_alive():
            tally.fail(workload.name, f"its last round did not end within {_LAST_ROUND_SECONDS} s")
            was_stopped = True
    return not was_stopped


def shortfalls(workloads: Sequence[Workload], seconds: float, tally: Tally) -> Iterator[str]:
    """Describes each workload that completed less than half of its rounds, or none."""
    for workload in workloads:
        scheduled = math.ceil((seconds - workload.first_seconds) / workload.period_seconds)
        completed = len(tally.rounds[workload.name])
        if completed < max(1, scheduled / 2):
            yield f"{workload.name} completed {completed} of {scheduled} rounds"


def _repeat(workload: Workload, stop: threading.Event, tally: Tally) -> None:
    workload.due = time.monotonic() + workload.first_seconds
    while not stop.wait(workload.due - time.monotonic()):
        began = time.monotonic()
        try:
            workload.run()
        except Exception as error:
            tally.fail(workload.name, _describe(error))
            if workload.writes_payments:
                stop.set()
        else:
            tally.rounds[workload.name].append(time.monotonic() - began)
        workload.due += workload.period_seconds
    workload.due = math.inf


def _describe(error: Exception) -> str:
    calls = " > ".join(frame.name for frame in traceback.extract_tb(error.__traceback__))
    return f"{type(error).__name__}: {error} (in {calls})"

"""Online reads and training sets over a stored stream, compared with those of an earlier release."""

from __future__ import annotations

import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import polars as pl
from measured_node import Node, running

from . import examples
from .workloads import ID, TIME, Workload

ROUNDS = 5
READS, READ_ROWS = 200, 100
PUSH_EVENTS, PUSH_SECONDS = 300, 0.1


class _Subject:
    """A node with the stored events, and those that it has not received yet."""

    def __init__(self, node: Node, workload: Workload, events: pl.DataFrame, rows: int) -> None:
        self.node = node
        self.workload = workload
        self.stored = events[:rows]
        self.later = events[rows:].iter_slices(PUSH_EVENTS)
        self.stream = node.client.events(workload.name, self.stored, id=ID, time=TIME)
        self.service = examples.of_covey(self.stream, workload, workload.windows).spec.service
        self.seconds: dict[str, list[float]] = {}

    def measure(self, state: str) -> None:
        """Times reads as of the last stored event, and a training set of all events."""
        rows = self.stored.tail(READ_ROWS).drop(TIME).to_arrow()
        at = self.stored.get_column(TIME)[-1]
        for _ in range(READS):
            with self._timed(f"{state}_read"):
                self.node.client.features(self.service, rows, time=at)
        # A training set is only built again if its data has changed.
        self.push()
        with self._timed(f"{state}_join"):
            examples.of_covey(self.stream, self.workload, self.workload.windows)

    def push(self) -> None:
        self.node.client.push(self.workload.name, next(self.later).to_arrow())

    @contextmanager
    def streaming(self) -> Iterator[None]:
        """Pushes at a fixed rate during the block."""
        stop = threading.Event()

        def push_on_schedule() -> None:
            due = time.monotonic()
            while not stop.wait(due - time.monotonic()):
                self.push()
                due += PUSH_SECONDS

        with ThreadPoolExecutor(1) as threads:
            pusher = threads.submit(push_on_schedule)
            try:
                yield
            finally:
                stop.set()
            pusher.result()

    @contextmanager
    def _timed(self, name: str) -> Iterator[None]:
        began = time.perf_counter()
        yield
        self.seconds.setdefault(name, []).append(time.perf_counter() - began)


def measure(baseline: str, binary: str, directory: Path, workload: Workload, rows: int) -> dict[str, float]:
    """Both nodes take turns. Returns the median times, and their ratios."""
    events = workload.events(directory, rows + 400_000)
    with ExitStack() as nodes:
        subjects = {}
        for name, path in (("baseline", baseline), ("current", binary)):
            node = nodes.enter_context(running(path, directory / name))
            subjects[name] = _Subject(node, workload, events, rows)
        for _ in range(ROUNDS):
            for subject in subjects.values():
                subject.measure("idle")
        for _ in range(ROUNDS):
            for subject in subjects.values():
                with subject.streaming():
                    subject.measure("busy")
    results: dict[str, float] = {"events": rows}
    for step in subjects["current"].seconds:
        for name, subject in subjects.items():
            results[f"{step}_{name}_ms"] = 1e3 * statistics.median(subject.seconds[step])
        results[f"{step}_ratio"] = results[f"{step}_current_ms"] / results[f"{step}_baseline_ms"]
    return results

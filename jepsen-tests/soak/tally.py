"""Collects the counts, durations and failures of all threads."""

from __future__ import annotations

import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable

# Of each source. The others are only counted.
_FAILURES_MAX = 20


class Tally:
    """The outcome of a run so far."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        # The seconds that each successful round of a workload took.
        self.rounds: dict[str, list[float]] = defaultdict(list)
        self.failure_counts: Counter[str] = Counter()
        self.failures: list[str] = []
        self._began = time.monotonic()
        self._lock = threading.Lock()

    def seconds(self) -> float:
        """The age of the run."""
        return time.monotonic() - self._began

    def count(self, name: str, amount: int = 1) -> None:
        """Adds to a count."""
        with self._lock:
            self.counts[name] += amount

    def fail(self, source: str, message: str) -> None:
        """Fails the run, which continues."""
        with self._lock:
            self.failure_counts[source] += 1
            if self.failure_counts[source] <= _FAILURES_MAX:
                self.failures.append(f"{self.seconds():.0f} s, {source}: {message}")
                print(self.failures[-1], file=sys.stderr, flush=True)

    def wrong(self, source: str, differences: Iterable[str]) -> None:
        """Fails the run for each wrong value."""
        for difference in differences:
            self.fail(f"wrong value in {source}", difference)

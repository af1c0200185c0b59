"""The time budget and progress of a search."""

from __future__ import annotations

import time

from ..presentation.progress import ProgressCallback


class Budget:
    """Tells each stage when to stop, and remembers whether one had to."""

    def __init__(self, seconds: float, report: ProgressCallback) -> None:
        self._started, self._seconds = time.monotonic(), seconds
        self.report = report
        self.was_exceeded = False

    def deadline(self, share: float) -> float:
        """The time by which this share of the remaining budget is spent."""
        now = time.monotonic()
        return now + share * (self._started + self._seconds - now)

    def has_passed(self, deadline: float) -> bool:
        """Whether the caller must skip its remaining work."""
        is_late = time.monotonic() > deadline
        self.was_exceeded |= is_late
        return is_late

"""Sends requests from one thread: on a schedule, or from clients that wait for each response."""

from __future__ import annotations

import gc
import heapq
import itertools
import math
import random
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass

from .calls import DEADLINE_SECONDS, Call, Outcome, Response, Target
from .connection import Pool, Sockets
from .http1 import Http1
from .http2 import Http2

# A request is cancelled this long after it was due, so a late response still has a latency.
ABANDON_SECONDS = 1.0
ATTEMPTS_MAX, RETRY_MS_MAX = 3, 50
# Connections per address that are open before the first request.
CONNECTIONS, CONNECT_SECONDS = 8, 0.05
# A generator that is behind still reads responses after this many requests.
BURST_MAX = 64
POLL_SECONDS_MAX = 0.05


@dataclass(frozen=True)
class Traffic:
    """Requests that are due at these seconds after the start.

    Until `repeat_seconds`, the end of a request makes another one due, which closes the loop.
    """

    target: Target
    schedule: Iterable[float]
    retries: bool = False
    repeat_seconds: float = 0


def evenly(rate: float, seconds: float, start: float = 0) -> Iterator[float]:
    """A schedule with this many requests per second."""
    return itertools.takewhile(
        lambda due: due < start + seconds, (start + number / rate for number in itertools.count())
    )


def run(*traffic: Traffic) -> list[list[Call]]:
    """Sends all traffic at once, each on its own connections. Returns the ended calls of each."""
    gc.disable()
    try:
        with closing(Sockets()) as sockets:
            senders = [_Sender(each, sockets) for each in traffic]
            start = time.monotonic() + CONNECT_SECONDS
            for sender in senders:
                sender.begin(start)
            while (wake := min(sender.advance() for sender in senders)) < math.inf:
                sockets.poll(min(wake - time.monotonic(), POLL_SECONDS_MAX))
            return [sender.calls for sender in senders]
    finally:
        gc.enable()


class _Sender:
    def __init__(self, traffic: Traffic, sockets: Sockets) -> None:
        self.calls: list[Call] = []
        self._traffic, self._target = traffic, traffic.target
        self._schedule = iter(traffic.schedule)
        self._start = self._next_due = math.inf
        self._pending: deque[Call] = deque()
        self._retries: list[tuple[float, int, Call]] = []
        self._repeats = 0
        self._random = random.Random(0)  # noqa: S311 (jitter)
        connect = Http1 if self._target.protocol == "http" else Http2
        pools = [
            Pool(sockets, it, self._target.path, connect, self._respond) for it in self._target.endpoints
        ]
        for pool in pools * CONNECTIONS:
            connect(pool)
        self._pools = itertools.cycle(pools)

    def begin(self, start: float) -> None:
        self._start = start
        self._next_due = start + next(self._schedule, math.inf)

    def advance(self) -> float:
        """Does what is due. Returns the time of the next action, which is infinite at the end."""
        now = time.monotonic()
        while self._pending and (self._pending[0].outcome or self._pending[0].due + ABANDON_SECONDS <= now):
            self._abandon(self._pending.popleft())
        while self._retries and self._retries[0][0] <= now:
            self._attempt(heapq.heappop(self._retries)[2], now)
        while self._repeats:
            self._repeats -= 1
            self._call(now, now)
        for _ in range(BURST_MAX):
            if self._next_due > now:
                break
            self._call(self._next_due, now)
            self._next_due = self._start + next(self._schedule, math.inf)
        abandon = self._pending[0].due + ABANDON_SECONDS if self._pending else math.inf
        return min(self._next_due, abandon, self._retries[0][0] if self._retries else math.inf)

    def _call(self, due: float, now: float) -> None:
        call = Call(due, next(self._target.bodies), now - due)
        self.calls.append(call)
        self._pending.append(call)
        self._attempt(call, now)

    def _attempt(self, call: Call, now: float) -> None:
        timeout_ms = round(1e3 * (call.due + DEADLINE_SECONDS - now))
        if timeout_ms > 0 and next(self._pools).send(call, timeout_ms):
            call.attempts += 1
        else:
            self._end(call, "unsent", now)

    def _abandon(self, call: Call) -> None:
        if call.outcome is None:
            if call.cancel:
                call.cancel(call)
            self._end(call, "abandoned", time.monotonic())

    def _respond(self, call: Call, response: Response) -> None:
        now = time.monotonic()
        call.cancel = None
        if response.error:
            if not (self._traffic.retries and self._retry(call, response, now)):
                self._end(call, response.error, now)
        elif self._target.is_valid(response.body):
            call.latency = now - call.due
            self._end(call, "in_time" if call.latency <= DEADLINE_SECONDS else "late", now)
        else:
            self._end(call, "invalid", now)

    def _retry(self, call: Call, response: Response, now: float) -> bool:
        """These clients have no retry budget, and shorten a long `retry-after-ms`."""
        hint = RETRY_MS_MAX if response.retry_after_ms is None else response.retry_after_ms
        due = now + min(hint, RETRY_MS_MAX) * self._random.uniform(1, 1.5) / 1e3
        # The margin keeps the generator's own lag from expiring the retry.
        if call.attempts >= ATTEMPTS_MAX or due > call.due + 0.9 * DEADLINE_SECONDS:
            return False
        heapq.heappush(self._retries, (due, id(call), call))
        return True

    def _end(self, call: Call, outcome: Outcome, now: float) -> None:
        call.outcome = call.outcome or outcome
        if now < self._start + self._traffic.repeat_seconds:
            self._repeats += 1

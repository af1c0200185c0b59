"""A request, where it goes, and how it ended."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

DEADLINE_SECONDS = 0.25
Protocol = Literal["http", "grpc"]
# in_time, late: a valid response, before or after the deadline.
# shed: a rejection with the header `covey-overloaded`.
# busy: HTTP 429 or RESOURCE_EXHAUSTED without that header.
# expired: the server reported that the deadline had passed.
# failed: any other error, or a lost connection. Covey's HTTP route also reports a passed deadline so, as 503.
# invalid: a successful status without the predictions.
# abandoned: no response within 1 s.
# unsent: the generator was more than the deadline behind, or at its limit of connections.
Outcome = Literal["in_time", "late", "shed", "busy", "expired", "failed", "invalid", "abandoned", "unsent"]


@dataclass(frozen=True)
class Target:
    """A model's addresses, an endless cycle of encoded requests, and a test of a response's body."""

    protocol: Protocol
    endpoints: Sequence[str]
    path: str
    bodies: Iterator[bytes]
    is_valid: Callable[[bytes], bool]


@dataclass(slots=True, eq=False)
class Call:
    """A request with all its attempts. Times are seconds of the monotonic clock."""

    due: float
    body: bytes
    # How long after `due` the generator began the first attempt.
    lag: float
    attempts: int = 0
    outcome: Outcome | None = None
    # From `due` to a valid response.
    latency: float = math.inf
    cancel: Callable[[Call], None] | None = None
    stream: int = 0


@dataclass(slots=True)
class Response:
    """The end of an attempt. Without an error, it has a body."""

    error: Outcome | None
    body: bytes = b""
    retry_after_ms: int | None = None

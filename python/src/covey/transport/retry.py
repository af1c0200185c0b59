"""The retry and failover policy.

If a node is unreachable or has no leader, the request goes to the next node. An overloaded node is retried
after the delay that it specifies, within a budget if it has shed the request. Invariants: all attempts share
one deadline and one request ID, so a write whose response was lost is not applied twice.
"""

from __future__ import annotations

import os
import random
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, cast

import grpc

from .. import errors
from .access import Access
from .effects import Call

# The deadline of calls that may take hours.
LONG_TIMEOUT = 6 * 3_600.0
_BACKOFF, _BACKOFF_MAX = 0.05, 1.0
# The least delays between the attempts of a request that a busy node keeps rejecting.
_BUSY_BACKOFF, _BUSY_BACKOFF_MAX = 0.01, 0.5
# A retry needs this long, or a quarter of a shorter timeout. Otherwise its timeout would hide the error.
_ATTEMPT_SECONDS = 0.25
_REQUESTS_PER_RETRY = 10
_SAVED_RETRIES_MAX = 10
_ALLOW_STALE = (("covey-allow-stale", "true"),)

Metadata = tuple[tuple[str, str], ...]
Trailers = Sequence[tuple[str, str | bytes]]


class RetryBudget:
    """Limits the retries of shed requests to a tenth of all requests, so they cannot multiply an overload."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        # The requests that are needed to earn back the recent retries.
        self._debt = 0

    def deposit(self) -> None:
        """Counts the first attempt of a request."""
        if self._debt:
            with self._lock:
                self._debt = max(self._debt - 1, 0)

    def withdraw(self) -> bool:
        """Whether a retry is allowed, which is then counted."""
        with self._lock:
            if self._debt + _REQUESTS_PER_RETRY > _REQUESTS_PER_RETRY * _SAVED_RETRIES_MAX:
                return False
            self._debt += _REQUESTS_PER_RETRY
            return True


class Attempts:
    """The attempts of one request."""

    def __init__(
        self, access: Access, first: int, call: Call[Any], budget: RetryBudget | None = None
    ) -> None:
        if access.project and call.method.is_cluster_wide:
            access = replace(access, project=None)
        elif call.method.project:
            access = replace(access, project=call.method.project)
        self.metadata = metadata(access) + (_ALLOW_STALE if call.allows_stale else ())
        self.node = first
        self._nodes = len(access.endpoints)
        timeout = LONG_TIMEOUT if call.is_long else access.timeout
        self._deadline = time.monotonic() + timeout
        self._attempt_seconds = min(_ATTEMPT_SECONDS, timeout / 4)
        self._failed = 0
        self._is_first = call.is_first
        self._rejected = 0
        self._budget = budget or RetryBudget()
        self._budget.deposit()

    def remaining(self) -> float:
        """Seconds until the deadline."""
        return max(self._deadline - time.monotonic(), 0.001)

    def next_delay(self, error: grpc.RpcError) -> float | None:
        """Seconds until the next attempt, which goes to `node`; `None` if there is none."""
        status, trailers = error.code(), trailers_of(error)
        delay = retry_after(trailers)
        if status == grpc.StatusCode.UNAVAILABLE and delay is None:
            self._failed += 1
            self.node = (self.node + 1) % self._nodes
            rounds = self._failed // self._nodes - 1
            if rounds >= 0 and self._is_first and not code_of(trailers):
                return None
            delay = 0.0 if rounds < 0 else min(_BACKOFF * 2 ** min(rounds, 16), _BACKOFF_MAX)
            delay *= random.uniform(0.5, 1.0)  # noqa: S311 (jitter, not cryptography)
        elif status not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.RESOURCE_EXHAUSTED) or delay is None:
            return None
        else:
            delay = max(delay, min(_BUSY_BACKOFF * 2 ** min(self._rejected, 16), _BUSY_BACKOFF_MAX))
            delay *= random.uniform(1.0, 1.5)  # noqa: S311 (jitter, not cryptography)
            self._rejected += 1
        # Another node is tried at once, however little time remains.
        if delay and delay + self._attempt_seconds >= self.remaining():
            return None
        is_shed = any(name == "covey-overloaded" for name, _ in trailers)
        return None if is_shed and not self._budget.withdraw() else delay


def retry_after(trailers: Trailers) -> float | None:
    """Returns the retry delay requested by an overloaded node, in seconds."""
    for name, value in trailers:
        if name == "retry-after-ms":
            text = value.decode() if isinstance(value, bytes) else value
            return int(text) / 1_000 if text.isdigit() else None
    return None


def code_of(trailers: Trailers) -> str:
    """Returns the stable error code; empty if the error did not come from a node."""
    return next((str(value) for name, value in trailers if name == "covey-code"), "")


def trailers_of(error: grpc.RpcError) -> Trailers:
    """Returns an error's trailing metadata."""
    return [(name, value) for name, value in cast("Trailers", error.trailing_metadata() or ())]


def convert_error(error: grpc.RpcError) -> errors.Error:
    """Converts an RPC error to a Covey exception."""
    trailers = trailers_of(error)
    converted = errors.from_status(error.code(), error.details() or "", code_of(trailers))
    if next_step := dict(trailers).get("covey-next-step"):
        return type(converted)(converted.reason, str(next_step), converted.code)
    if not any(name == "covey-degraded" for name, _ in trailers):
        return converted
    if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
        next_step = "`covey doctor` names the unreachable nodes; a write may take effect when they return"
        return type(converted)(f"the node has no quorum: {converted.reason}", next_step, converted.code)
    if isinstance(converted, errors.NotFoundError):
        next_step = "check the name; the node has no quorum, so its state may be outdated"
        return errors.NotFoundError(converted.reason, next_step, converted.code)
    return converted


@contextmanager
def convert_errors() -> Iterator[None]:
    """Re-raises RPC errors as Covey exceptions."""
    try:
        yield
    except grpc.RpcError as error:
        raise convert_error(error) from None


def metadata(access: Access) -> Metadata:
    """Builds request metadata: the request ID, the project and the caller's identity."""
    headers: Metadata = (("covey-request-id", os.urandom(16).hex()), ("covey-user", access.user))
    if access.project:
        headers += (("covey-project", access.project),)
    token = access.bearer()
    if token == "" and access.certificate:
        # Without the header, the certificate would identify the caller.
        return (*headers, ("authorization", "Bearer"))
    return (*headers, ("authorization", f"Bearer {token}")) if token else headers


def options() -> list[tuple[str, int]]:
    """The settings of every channel."""
    return [
        # Lists may be long; pages of rows are far smaller.
        ("grpc.max_receive_message_length", 64 << 20),
        ("grpc.keepalive_time_ms", 20_000),
        ("grpc.keepalive_timeout_ms", 10_000),
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 1_000),
        # Despite its name, this is the connection timeout.
        ("grpc.min_reconnect_backoff_ms", 10_000),
        # Bypass HTTP proxies, which cannot route to the cluster.
        ("grpc.enable_http_proxy", 0),
        # Two clients with different certificates must not share a connection.
        ("grpc.use_local_subchannel_pool", 1),
    ]


def credentials(access: Access) -> grpc.ChannelCredentials | None:
    """Returns the TLS channel credentials, or `None` without TLS."""
    if access.ca is None:
        return None
    certificate, key = access.certificate or (None, None)
    return grpc.ssl_channel_credentials(
        access.ca.read_bytes(),
        key.read_bytes() if key else None,
        certificate.read_bytes() if certificate else None,
    )


def target(endpoint: str) -> str:
    """Converts an endpoint to a gRPC target."""
    return endpoint.partition("://")[2]

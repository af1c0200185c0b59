"""Connection settings that travel to Spark's executors, and Flight calls with failover.

Invariants: credentials are never Spark options, so they do not appear in plans; an advertised address uses
TLS if the client does.
"""

from __future__ import annotations

import json
import random
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import grpc
import pyarrow as pa
from pyarrow import flight

from .. import errors
from ..transport import retry
from ..transport.access import Access
from ..transport.connection import Connection

if TYPE_CHECKING:
    from ..client import Client

_BACKOFF, _BACKOFF_MAX = 0.05, 2.0
_STATUSES = (
    (flight.FlightUnavailableError, grpc.StatusCode.UNAVAILABLE),
    (flight.FlightCancelledError, grpc.StatusCode.UNAVAILABLE),
    (flight.FlightTimedOutError, grpc.StatusCode.DEADLINE_EXCEEDED),
    (flight.FlightUnauthenticatedError, grpc.StatusCode.UNAUTHENTICATED),
    (flight.FlightUnauthorizedError, grpc.StatusCode.PERMISSION_DENIED),
    (pa.ArrowKeyError, grpc.StatusCode.NOT_FOUND),
    (pa.ArrowNotImplementedError, grpc.StatusCode.UNIMPLEMENTED),
    (pa.ArrowInvalid, grpc.StatusCode.INVALID_ARGUMENT),
)
# pyarrow raises `ArrowInvalid` for these too, and names the status only in its message.
_STATUSES_BY_PREFIX = {
    "gRPC returned resource exhausted": grpc.StatusCode.RESOURCE_EXHAUSTED,
    "gRPC returned precondition failed": grpc.StatusCode.FAILED_PRECONDITION,
}


@dataclass(frozen=True)
class _Pem:
    """The content of a certificate or key file, which an executor's machine need not have."""

    content: bytes = field(repr=False)

    def read_bytes(self) -> bytes:
        return self.content


def _embedded(path: Path) -> Path:
    return cast("Path", _Pem(path.read_bytes()))


@dataclass(frozen=True)
class Endpoint:
    """A part of a flight."""

    ticket: bytes
    # The addresses of the nodes that store its rows.
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True)
class Flight:
    """A planned command, whose endpoints share one snapshot."""

    schema: pa.Schema
    endpoints: list[Endpoint]
    metadata: dict[str, Any]


@dataclass(frozen=True)
class Cluster:
    """A picklable handle for a cluster."""

    access: Access
    # Whether to connect to the addresses that the nodes advertise.
    direct: bool = True

    @classmethod
    def of(cls, client: Client, *, direct: bool = True) -> Cluster:
        """The cluster and the credentials of a client."""
        access = client._connection.access  # noqa: SLF001 (not part of the client's public API)
        # Executors cannot refresh a single sign-on session.
        access = replace(access, token=access.bearer(), session=None)
        if access.ca:
            access = replace(access, ca=_embedded(access.ca))
        if access.certificate:
            certificate, key = access.certificate
            access = replace(access, certificate=(_embedded(certificate), _embedded(key)))
        return cls(access, direct)

    @contextmanager
    def connection(self, first: int = 0) -> Iterator[Connection]:
        """A connection for RPCs that starts at endpoint `first`, which spreads tasks over the nodes."""
        connection = Connection(replace(self.access, endpoints=_rotated(self.access.endpoints, first)))
        try:
            yield connection
        finally:
            connection.close()

    def plan(self, command: Mapping[str, Any]) -> Flight:
        """Calls `GetFlightInfo` with the fields of the command that are not `None`."""
        fields = {name: value for name, value in command.items() if value is not None}
        descriptor = flight.FlightDescriptor.for_command(json.dumps(fields).encode())
        failover = Failover(self)
        while True:
            with failover.attempt(), failover.connect() as node:
                info = node.get_flight_info(descriptor, self.call_options())
                endpoints = [
                    Endpoint(
                        each.ticket.ticket, tuple(retry.target(it.uri.decode()) for it in each.locations)
                    )
                    for each in info.endpoints
                ]
                return Flight(info.schema.remove_metadata(), endpoints, json.loads(info.app_metadata))

    def call_options(self) -> flight.FlightCallOptions:
        """The headers and the deadline of one call."""
        headers = [(name.encode(), value.encode()) for name, value in retry.metadata(self.access)]
        return flight.FlightCallOptions(headers=headers, timeout=retry.LONG_TIMEOUT)


class Failover:
    """The attempts of a Flight call, which go to the preferred nodes first and then to the client's."""

    def __init__(self, cluster: Cluster, preferred: Sequence[str] = (), first: int = 0) -> None:
        self._access = cluster.access
        configured = map(retry.target, _rotated(cluster.access.endpoints, first))
        self._addresses = [*(preferred if cluster.direct else ()), *configured]
        self._position = self._failures = 0
        self._deadline = 0.0

    def connect(self) -> flight.FlightClient:
        """A client for the current node."""
        access, address = self._access, self._addresses[self._position % len(self._addresses)]
        if access.ca is None:
            return flight.connect(f"grpc+tcp://{address}", generic_options=retry.options())
        certificate, key = access.certificate or (None, None)
        return flight.connect(
            f"grpc+tls://{address}",
            tls_root_certs=access.ca.read_bytes(),
            cert_chain=certificate.read_bytes() if certificate else None,
            private_key=key.read_bytes() if key else None,
            generic_options=retry.options(),
        )

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Suppresses a transient error and moves to the next node, until the client's timeout has passed."""
        try:
            with converted_errors():
                yield
        except errors.UnavailableError:
            if not self._failures:
                self._deadline = time.monotonic() + self._access.timeout
            self._failures += 1
            self._position += 1
            rounds = self._failures // len(self._addresses)
            if rounds and time.monotonic() > self._deadline:
                raise
            if rounds:
                delay = min(_BACKOFF * 2 ** min(rounds, 16), _BACKOFF_MAX)
                time.sleep(delay * random.uniform(0.5, 1.0))  # noqa: S311 (jitter, not cryptography)
        else:
            self._failures = 0


@contextmanager
def converted_errors() -> Iterator[None]:
    """Re-raises Flight errors as Covey exceptions."""
    try:
        yield
    except (flight.FlightError, pa.ArrowException) as error:
        text = str(error)
        by_prefix = (status for prefix, status in _STATUSES_BY_PREFIX.items() if text.startswith(prefix))
        by_type = (status for kind, status in _STATUSES if isinstance(error, kind))
        status = next(by_prefix, None) or next(by_type, grpc.StatusCode.UNKNOWN)
        reason = text.partition("with message: ")[2].partition(". gRPC client debug context")[0]
        raise errors.from_status(status, reason or text, "") from None


def _rotated(endpoints: tuple[str, ...], first: int) -> tuple[str, ...]:
    start = first % len(endpoints)
    return endpoints[start:] + endpoints[:start]

"""The I/O effects that client operations request.

An operation is a *plan*: a generator that yields the effects below, receives their results and returns a
value. It performs no I/O itself, so the blocking and asyncio clients share it. Errors are thrown into the
generator where it yielded.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, TypeVar

from google.protobuf.message import Message

if TYPE_CHECKING:
    from .access import Access

T = TypeVar("T")
R = TypeVar("R")
M = TypeVar("M", bound=Message)

# The default limit on in-flight requests per operation.
IN_FLIGHT = 4

Plan: TypeAlias = Generator[Any, Any, T]


@dataclass(frozen=True)
class Method(Generic[R]):
    """An RPC and its response decoder."""

    path: str
    decode: Callable[[bytes], R]
    # Whether it is sent without the client's project, which then need not exist.
    is_cluster_wide: bool = False
    # The project that it is sent with, instead of the client's.
    project: str | None = None


def method(name: str, reply: type[M], *, is_cluster_wide: bool = False) -> Method[M]:
    """Defines an RPC with the given response type."""
    return Method(f"/covey.v1.{name}", reply.FromString, is_cluster_wide)


@dataclass(slots=True)
class Call(Generic[R]):
    """Sends a request and waits for the response, failing over to other nodes with the same request ID."""

    method: Method[R]
    request: bytes
    # Whether the call uses the long timeout.
    is_long: bool = False
    # Whether this is the client's first request, for which unreachable nodes are tried only once.
    is_first: bool = False
    # Whether a node without a quorum may respond from its local state.
    allows_stale: bool = False


@dataclass(slots=True)
class CallEach(Generic[R]):
    """Sends requests with bounded concurrency and passes the responses to `on_response` in order."""

    calls: Iterable[Call[R]]
    on_response: Callable[[R], None]
    # The maximum number of in-flight requests.
    in_flight: int


@dataclass(frozen=True)
class Watch(Generic[R]):
    """Sends a request and passes each message of the response stream to `on_message`."""

    method: Method[R]
    request: bytes
    on_message: Callable[[R], None]


@dataclass(frozen=True)
class Send(Generic[R]):
    """Sends a stream of messages and waits for the response. Never retried."""

    method: Method[R]
    messages: Iterator[bytes]


@dataclass(frozen=True)
class Exchange(Generic[R]):
    """Sends a stream of messages, and passes each response to `on_message`. Only for the blocking client."""

    method: Method[R]
    messages: Iterator[bytes]
    on_message: Callable[[R], None]


@dataclass(frozen=True)
class Sleep:
    """Waits for some seconds."""

    seconds: float


@dataclass(frozen=True)
class Block(Generic[R]):
    """Calls a function that blocks. The asyncio client does so in a thread."""

    function: Callable[[], R]


@dataclass(frozen=True)
class GetAccess:
    """Returns the client's endpoints and credentials."""


@dataclass(frozen=True)
class GetCache:
    """Returns the state that the client keeps between operations."""


@dataclass(frozen=True)
class GetTimeout:
    """Returns the client's timeout in seconds."""


def call(method: Method[R], request: Message, *, is_long: bool = False, is_first: bool = False) -> Plan[R]:
    """Sends one request and returns the response."""
    response: R = yield Call(method, serialize(request), is_long, is_first)
    return response


def call_each(
    method: Method[R],
    requests: Iterable[Message],
    on_response: Callable[[R], None],
    *,
    in_flight: int = IN_FLIGHT,
) -> Plan[None]:
    """Sends many requests and passes the responses to `on_response` in order."""
    yield CallEach((Call(method, serialize(request)) for request in requests), on_response, in_flight)


def watch(method: Method[R], request: Message, on_message: Callable[[R], None]) -> Plan[None]:
    """Sends a request and passes each message of the response stream to `on_message`."""
    yield Watch(method, serialize(request), on_message)


def send(method: Method[R], messages: Iterator[Message]) -> Plan[R]:
    """Sends a stream of messages and returns the response."""
    response: R = yield Send(method, (serialize(message) for message in messages))
    return response


def exchange(method: Method[R], messages: Iterator[Message], on_message: Callable[[R], None]) -> Plan[None]:
    """Sends a stream of messages and passes each message of the response stream to `on_message`."""
    yield Exchange(method, (serialize(message) for message in messages), on_message)


def sleep(seconds: float) -> Plan[None]:
    """Waits."""
    yield Sleep(seconds)


def block(function: Callable[[], R]) -> Plan[R]:
    """Returns the result of a function that blocks."""
    result: R = yield Block(function)
    return result


def access() -> Plan[Access]:
    """Returns the client's endpoints and credentials."""
    found: Access = yield GetAccess()
    return found


def get_cache() -> Plan[dict[str, Any]]:
    """Returns the state that the client keeps between operations."""
    cache: dict[str, Any] = yield GetCache()
    return cache


def timeout() -> Plan[float]:
    """Returns the client's timeout in seconds."""
    seconds: float = yield GetTimeout()
    return seconds


def serialize(message: Message) -> bytes:
    """Serializes a message."""
    return message.SerializeToString()

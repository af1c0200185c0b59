"""What a verb wants done, step by step.

A verb is a *plan*: a generator that yields the effects below, is sent their results, and returns its answer.
It does no input or output itself, so the same plan serves the blocking client and the asyncio client. A
refusal is thrown into the plan where it waits.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Generic, TypeAlias, TypeVar

from google.protobuf.message import Message

T = TypeVar("T")
R = TypeVar("R")
M = TypeVar("M", bound=Message)

# Requests of one verb that wait for their answers at a time, unless it says otherwise.
IN_FLIGHT = 4

Plan: TypeAlias = Generator[Any, Any, T]


@dataclass(frozen=True)
class Method(Generic[R]):
    """A call of the API, and how its answer is read."""

    path: str
    read: Callable[[bytes], R]


def method(name: str, reply: type[M]) -> Method[M]:
    """A call that answers with this message."""
    return Method(f"/covey.v1.{name}", reply.FromString)


@dataclass(frozen=True)
class Ask(Generic[R]):
    """Sends a request and waits for the answer; other nodes are asked if need be, under the same id."""

    method: Method[R]
    request: bytes
    # Whether it may take hours.
    is_long: bool = False
    # Whether it is the first one of a client: then nodes that cannot be reached are tried only once.
    is_first: bool = False


@dataclass(frozen=True)
class AskEach(Generic[R]):
    """Sends many requests, a few at a time, and gives `take` the answers in their order."""

    asks: Iterable[Ask[R]]
    take: Callable[[R], None]
    # Requests that may wait for their answers at a time.
    in_flight: int


@dataclass(frozen=True)
class Watch(Generic[R]):
    """Sends a request and gives `heard` every message of the answer."""

    method: Method[R]
    request: bytes
    heard: Callable[[R], None]


@dataclass(frozen=True)
class Send(Generic[R]):
    """Sends a stream of messages and waits for the answer; not repeated."""

    method: Method[R]
    messages: Iterator[bytes]


@dataclass(frozen=True)
class Pause:
    """Waits for some seconds."""

    seconds: float


@dataclass(frozen=True)
class Recall:
    """Gives what the client keeps between verbs."""


@dataclass(frozen=True)
class Timeout:
    """Gives the client's timeout in seconds."""


def ask(method: Method[R], request: Message, *, is_long: bool = False, is_first: bool = False) -> Plan[R]:
    """The answer to one request."""
    answer: R = yield Ask(method, encoded(request), is_long, is_first)
    return answer


def ask_each(
    method: Method[R],
    requests: Iterable[Message],
    take: Callable[[R], None],
    *,
    in_flight: int = IN_FLIGHT,
) -> Plan[None]:
    """Gives `take` the answers to many requests, in their order."""
    yield AskEach((Ask(method, encoded(request)) for request in requests), take, in_flight)


def watch(method: Method[R], request: Message, heard: Callable[[R], None]) -> Plan[None]:
    """Gives `heard` every message of a stream of answers."""
    yield Watch(method, encoded(request), heard)


def send(method: Method[R], messages: Iterator[Message]) -> Plan[R]:
    """The answer to a stream of messages."""
    answer: R = yield Send(method, (encoded(message) for message in messages))
    return answer


def pause(seconds: float) -> Plan[None]:
    """Waits."""
    yield Pause(seconds)


def recall() -> Plan[dict[str, Any]]:
    """What the client keeps between verbs."""
    kept: dict[str, Any] = yield Recall()
    return kept


def timeout() -> Plan[float]:
    """The client's timeout in seconds."""
    seconds: float = yield Timeout()
    return seconds


def encoded(message: Message) -> bytes:
    """The bytes of a message."""
    return message.SerializeToString()

"""A non-blocking connection, and the pool of those to one address."""

from __future__ import annotations

import select
import socket
import struct
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from .calls import Call, Response

# A node accepts about 8,900 connections from one address.
CONNECTIONS_MAX = 8_000
READ_BYTES = 1 << 16
# Closing resets the connection, so that its port is free at once.
NO_LINGER = struct.pack("ii", 1, 0)


@dataclass
class Sockets:
    """All open connections by file descriptor, and those with output that has not been written yet."""

    epoll: select.epoll = field(default_factory=select.epoll)
    connections: dict[int, Connection] = field(default_factory=dict)
    unflushed: set[Connection] = field(default_factory=set)

    def poll(self, seconds: float) -> None:
        """Writes, waits for at most this long, and reads."""
        while self.unflushed:
            self.unflushed.pop().flush()
        # The timeout of `epoll` is in whole milliseconds, which would delay requests.
        if seconds > 0:
            select.select([self.epoll], [], [], seconds)
        for descriptor, events in self.epoll.poll(0):
            if connection := self.connections.get(descriptor):
                if events & select.EPOLLOUT:
                    self.unflushed.add(connection)
                if events != select.EPOLLOUT:
                    connection.read()

    def close(self) -> None:
        """Closes all connections."""
        for connection in list(self.connections.values()):
            connection.close()
        self.epoll.close()


@dataclass
class Pool:
    """Opens another connection whenever none can take a request, so that no request waits for another."""

    sockets: Sockets
    endpoint: str
    path: str
    connect: Callable[[Pool], Connection]
    respond: Callable[[Call, Response], None]
    available: deque[Connection] = field(default_factory=deque)

    def send(self, call: Call, timeout_ms: int) -> bool:
        """Returns false at the limit of connections."""
        while self.available and not self.available[-1].can_send(call):
            self.available.pop().is_listed = False
        if not self.available:
            if len(self.sockets.connections) >= CONNECTIONS_MAX:
                return False
            self.connect(self)
        connection = self.available[-1]
        connection.send(call, timeout_ms)
        if connection.is_multiplexed:
            self.available.rotate()
        return True


class Connection(ABC):
    """A socket with buffered output. A subclass adds the protocol."""

    is_multiplexed = False

    def __init__(self, pool: Pool) -> None:
        self.pool = pool
        self.is_open = True
        self.is_listed = False
        self._output = bytearray()
        self._is_blocked = False
        self._socket = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
        host, _, port = pool.endpoint.partition(":")
        self._socket.connect_ex((host, int(port)))
        pool.sockets.connections[self._socket.fileno()] = self
        pool.sockets.epoll.register(self._socket, select.EPOLLIN)
        self.release()

    @abstractmethod
    def can_send(self, call: Call) -> bool:
        """Whether the protocol allows this request now."""

    @abstractmethod
    def send(self, call: Call, timeout_ms: int) -> None:
        """Begins an attempt."""

    @abstractmethod
    def receive(self, data: bytes) -> None:
        """Parses input, and passes each complete response to the pool."""

    @abstractmethod
    def take_calls(self) -> list[Call]:
        """Removes the calls that wait for a response."""

    def release(self) -> None:
        """Offers this connection to the pool."""
        if not self.is_listed:
            self.is_listed = True
            self.pool.available.append(self)

    def write(self, data: bytes) -> None:
        """Buffers output until the next poll."""
        self._output += data
        self.pool.sockets.unflushed.add(self)

    def flush(self) -> None:
        """Writes as much as the socket accepts."""
        try:
            del self._output[: self._socket.send(self._output)]
        except BlockingIOError:
            pass
        except OSError:
            self.close()
            return
        if self._is_blocked != bool(self._output):
            self._is_blocked = bool(self._output)
            events = select.EPOLLIN | select.EPOLLOUT if self._is_blocked else select.EPOLLIN
            self.pool.sockets.epoll.modify(self._socket, events)

    def read(self) -> None:
        """Reads the available input."""
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self.receive(data)
        else:
            self.close()

    def close(self) -> None:
        """Closes the socket, and fails its calls."""
        if not self.is_open:
            return
        self.is_open = False
        del self.pool.sockets.connections[self._socket.fileno()]
        self.pool.sockets.unflushed.discard(self)
        self._socket.close()
        for call in self.take_calls():
            self.pool.respond(call, Response("failed"))

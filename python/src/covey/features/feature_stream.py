"""Online reads over one long-lived stream, which cost a node less CPU time than separate calls.

The node responds in request order. If the stream breaks, or the node is busy or unavailable, the read is
repeated as a unary call with the usual retries and failover. The next read opens a new stream if necessary.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import AsyncIterator
from concurrent import futures
from contextlib import suppress
from queue import SimpleQueue
from typing import TYPE_CHECKING, TypeVar, cast

import grpc
import grpc.aio

from .. import errors
from ..calls import checked_plan
from ..calls.references import ServiceName
from ..transport import api, retry
from ..transport.access import Access
from ..transport.effects import Call
from ..transport.stale_reads import read_only, warn_if_old
from . import store

if TYPE_CHECKING:
    from typing_extensions import Self

    from ..transport.asyncio_connection import AsyncConnection
    from ..transport.connection import Connection
    from ..values.durations import Duration
    from ..values.tables import Rows
    from ..values.timestamps import AsOf
    from .freshness import Consistency
    from .store import Features

T = TypeVar("T")

_STATUSES = {status.value[0]: status for status in grpc.StatusCode}
_read_features = checked_plan(read_only(store.read_features))


class FeatureStream:
    """A thread-safe stream of online reads. Use it in a `with` statement to close it automatically."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._lock = threading.Lock()
        self._stream: _Stream | None = None
        self._is_closed = False

    def features(
        self,
        service: ServiceName,
        entities: Rows,
        *,
        time: AsOf = None,
        as_of: AsOf = None,
        consistency: Consistency = None,
        max_input_lag: Duration | None = None,
    ) -> Features:
        """Reads a feature service, like `Client.features`."""
        plan = _read_features(
            service, entities, time=time, as_of=as_of, consistency=consistency, max_input_lag=max_input_lag
        )
        return self._connection.run(plan, self._call)

    def _call(self, rpc: Call[T]) -> T | None:
        if rpc.method.path != api.GET_ONLINE_FEATURES.path:
            return None
        access = self._connection.access
        with self._lock:
            if self._is_closed:
                raise _closed()
            if self._stream and self._stream.token != access.bearer():
                # The node validates the stream's token for every request, and it is about to expire.
                self._stream.close()
            if self._stream is None or not self._stream.is_open:
                self._stream = _Stream(self._connection.channel, access)
            stream = self._stream
            response = stream.send(rpc.request)
        try:
            return cast("T | None", _decode(response.result(access.timeout)))
        except futures.TimeoutError:
            # Later responses would wait for this one.
            stream.close()
            raise _timed_out() from None

    def close(self) -> None:
        """Closes the stream. The client stays open."""
        with self._lock:
            self._is_closed = True
            if self._stream:
                self._stream.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncFeatureStream:
    """The asyncio version of `FeatureStream`. `async with` closes it."""

    def __init__(self, connection: AsyncConnection) -> None:
        self._connection = connection
        self._stream: _AsyncStream | None = None
        self._is_closed = False

    async def features(
        self,
        service: ServiceName,
        entities: Rows,
        *,
        time: AsOf = None,
        as_of: AsOf = None,
        consistency: Consistency = None,
        max_input_lag: Duration | None = None,
    ) -> Features:
        """Reads a feature service, like `AsyncClient.features`."""
        plan = _read_features(
            service, entities, time=time, as_of=as_of, consistency=consistency, max_input_lag=max_input_lag
        )
        return await self._connection.run(plan, self._call)

    async def _call(self, rpc: Call[T]) -> T | None:
        if rpc.method.path != api.GET_ONLINE_FEATURES.path:
            return None
        if self._is_closed:
            raise _closed()
        access = self._connection.access
        if self._stream and self._stream.token != access.bearer():
            await self._stream.close()
            if self._is_closed:
                raise _closed()
        if self._stream is None or not self._stream.is_open:
            self._stream = _AsyncStream(self._connection.channel, access)
        stream = self._stream
        try:
            return cast("T | None", _decode(await asyncio.wait_for(stream.send(rpc.request), access.timeout)))
        except asyncio.TimeoutError:
            # Later responses would wait for this one.
            await stream.close()
            raise _timed_out() from None

    async def close(self) -> None:
        """Closes the stream. The client stays open."""
        self._is_closed = True
        if self._stream:
            await self._stream.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _Stream:
    """One streaming call. A response is `None` if the call ended before it."""

    def __init__(self, channel: grpc.Channel, access: Access) -> None:
        self.is_open = True
        self.token = access.bearer()
        self._lock = threading.Lock()
        self._requests: SimpleQueue[bytes | None] = SimpleQueue()
        self._waiting: deque[futures.Future[bytes | None]] = deque()
        method: grpc.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(
            api.STREAM_ONLINE_FEATURES.path
        )
        requests = iter(self._requests.get, None)
        self._call = method(requests, timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(access))
        threading.Thread(target=self._receive, name="covey-feature-stream", daemon=True).start()

    def send(self, request: bytes) -> futures.Future[bytes | None]:
        response: futures.Future[bytes | None] = futures.Future()
        with self._lock:
            if self.is_open:
                self._waiting.append(response)
                self._requests.put(request)
            else:
                response.set_result(None)
        return response

    def close(self) -> None:
        self.is_open = False
        self._call.cancel()

    def _receive(self) -> None:
        # The unary calls that replace the waiting requests report the error.
        with suppress(grpc.RpcError):
            for message in self._call:
                self._waiting.popleft().set_result(message)
        with self._lock:
            self.is_open = False
            self._requests.put(None)
        while self._waiting:
            self._waiting.popleft().set_result(None)


class _AsyncStream:
    """The asyncio version of `_Stream`."""

    def __init__(self, channel: grpc.aio.Channel, access: Access) -> None:
        self.is_open = True
        self.token = access.bearer()
        self._requests: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._waiting: deque[asyncio.Future[bytes | None]] = deque()
        method: grpc.aio.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(
            api.STREAM_ONLINE_FEATURES.path
        )
        self._call = method(self._messages(), timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(access))
        self._receiver = asyncio.create_task(self._receive())

    def send(self, request: bytes) -> asyncio.Future[bytes | None]:
        response: asyncio.Future[bytes | None] = asyncio.get_running_loop().create_future()
        self._waiting.append(response)
        self._requests.put_nowait(request)
        return response

    async def close(self) -> None:
        self.is_open = False
        self._call.cancel()
        await asyncio.wait([self._receiver])

    async def _messages(self) -> AsyncIterator[bytes]:
        while (request := await self._requests.get()) is not None:
            yield request

    async def _receive(self) -> None:
        try:
            with suppress(grpc.aio.AioRpcError):
                async for message in self._call:
                    self._respond(message)
        finally:
            self.is_open = False
            self._requests.put_nowait(None)
            while self._waiting:
                self._respond(None)

    def _respond(self, message: bytes | None) -> None:
        response = self._waiting.popleft()
        if not response.cancelled():
            response.set_result(message)


def _decode(message: bytes | None) -> object:
    """Returns a response's features, or `None` if the request should be repeated. Raises its error."""
    if message is None:
        return None
    response = api.STREAM_ONLINE_FEATURES.decode(message)
    if not response.HasField("error"):
        warn_if_old(response.reply.read_point)
        return response.reply
    error = response.error
    status = _STATUSES.get(error.code, grpc.StatusCode.UNKNOWN)
    if status == grpc.StatusCode.UNAVAILABLE or error.HasField("retry_after_ms"):
        return None
    raise errors.from_status(status, error.message, error.name)


def _closed() -> errors.Error:
    return errors.StateError("the feature stream is closed", "open a new one with `feature_stream()`")


def _timed_out() -> errors.Error:
    return errors.from_status(grpc.StatusCode.DEADLINE_EXCEEDED, "the node did not respond in time", "")

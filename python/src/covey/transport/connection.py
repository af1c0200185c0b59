"""Executes plans with blocking calls."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import chain, islice
from typing import Any, TypeVar

import grpc

from .. import errors
from ..wire import definitions_pb2
from . import api, retry, stale_reads
from .access import Access
from .effects import (
    Block,
    Call,
    CallEach,
    Exchange,
    GetAccess,
    GetCache,
    GetTimeout,
    Plan,
    Send,
    Sleep,
    Watch,
)

T = TypeVar("T")
Intercept = Callable[[Call[Any]], Any]


class Connection:
    """Thread-safe channels to a cluster's nodes."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self._node = 0
        self._retry_budget = retry.RetryBudget()
        self._cache: dict[str, Any] = {}
        self._stubs: dict[tuple[int, str], grpc.UnaryUnaryMultiCallable[bytes, bytes]] = {}
        self._is_closed = False
        self._thread = threading.local()
        credentials = retry.credentials(access)
        targets = [retry.target(endpoint) for endpoint in access.endpoints]
        self._channels = [
            grpc.secure_channel(each, credentials, retry.options())
            if credentials
            else grpc.insecure_channel(each, retry.options())
            for each in targets
        ]

    def close(self) -> None:
        """Closes the channels."""
        self._is_closed = True
        for channel in self._channels:
            channel.close()

    @property
    def channel(self) -> grpc.Channel:
        """The channel to the node that requests currently go to."""
        return self._channels[self._node]

    def last_applied(self) -> list[definitions_pb2.Definition]:
        """The definitions that this thread has sent last. An error refers to their parts by position."""
        request = getattr(self._thread, "applied", b"")
        return list(definitions_pb2.ApplyRequest.FromString(request).definitions)

    def run(self, plan: Plan[T], intercept: Intercept | None = None) -> T:
        """Executes a plan and returns its result.

        `intercept` may serve a unary call in another way, or return `None` to have it sent as usual.
        """
        if self._is_closed:
            raise errors.StateError("the client is closed", "create a new client with covey.connect")
        result: Any = None
        step = plan.send
        while True:
            try:
                effect = step(result)
            except StopIteration as done:
                response: T = done.value
                return response
            try:
                result, step = self._perform(effect, intercept), plan.send
            # An interrupted plan may still delete its temporary objects.
            except (Exception, KeyboardInterrupt) as error:
                result, step = error, plan.throw

    def _perform(self, effect: object, intercept: Intercept | None) -> Any:
        match effect:
            case GetCache():
                return self._cache
            case Call():
                return self._call(effect, intercept)
            case CallEach():
                return self._call_each(effect, intercept)
            case Watch() | Send() | Exchange():
                return self._stream(effect)
            case Sleep():
                return time.sleep(effect.seconds)
            case Block():
                return effect.function()
            case GetAccess():
                return self.access
            case GetTimeout():
                return self.access.timeout
        raise TypeError(f"{effect!r} is not an effect")

    def _call(self, rpc: Call[T], intercept: Intercept | None = None) -> T:
        response: T | None = intercept(rpc) if intercept else None
        if response is not None:
            return response
        if rpc.method is api.APPLY:
            self._thread.applied = rpc.request
        attempts = retry.Attempts(self.access, self._node, rpc, self._retry_budget)
        while True:
            node, path = attempts.node, rpc.method.path
            if (call := self._stubs.get((node, path))) is None:
                call = self._stubs[node, path] = self._channels[node].unary_unary(path)
            try:
                reply, done = call.with_call(
                    rpc.request, timeout=attempts.remaining(), metadata=attempts.metadata
                )
            except grpc.RpcError as error:
                delay = attempts.next_delay(error)
                if delay is None:
                    raise retry.convert_error(error) from None
                self._node = attempts.node
                time.sleep(delay)
            else:
                stale_reads.warn_if_stale(rpc, done.initial_metadata())
                return rpc.method.decode(reply)

    def _call_each(self, batch: CallEach[T], intercept: Intercept | None) -> None:
        rpcs = iter(batch.calls)
        first = list(islice(rpcs, 2))
        if len(first) < 2:
            # One request needs no thread of its own.
            for rpc in first:
                batch.on_response(self._call(rpc, intercept))
            return
        pending: deque[Future[T]] = deque()
        with ThreadPoolExecutor(batch.in_flight) as threads:
            try:
                for rpc in chain(first, rpcs):
                    if len(pending) == batch.in_flight:
                        batch.on_response(pending.popleft().result())
                    pending.append(threads.submit(self._call, rpc, intercept))
                while pending:
                    batch.on_response(pending.popleft().result())
            finally:
                for future in pending:
                    future.cancel()

    def _stream(self, effect: Watch[T] | Send[T] | Exchange[T]) -> T | None:
        if isinstance(effect, Send):
            return self._send(effect)
        if isinstance(effect, Watch):
            self._watch(effect)
        else:
            self._exchange(effect)
        return None

    def _watch(self, watch: Watch[T]) -> None:
        call: grpc.UnaryStreamMultiCallable[bytes, bytes] = self._channels[self._node].unary_stream(
            watch.method.path
        )
        with retry.convert_errors():
            for message in call(
                watch.request, timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(self.access)
            ):
                watch.on_message(watch.method.decode(message))

    def _send(self, send: Send[T]) -> T:
        call: grpc.StreamUnaryMultiCallable[bytes, bytes] = self._channels[self._node].stream_unary(
            send.method.path
        )
        with retry.convert_errors():
            return send.method.decode(
                call(send.messages, timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(self.access))
            )

    def _exchange(self, exchange: Exchange[T]) -> None:
        failures: list[Exception] = []

        def messages() -> Iterator[bytes]:
            try:
                yield from exchange.messages
            except Exception as error:
                # gRPC cancels the call, and only logs the cause.
                failures.append(error)
                raise

        call: grpc.StreamStreamMultiCallable[bytes, bytes] = self.channel.stream_stream(exchange.method.path)
        replies = call(messages(), timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(self.access))
        try:
            for message in replies:
                exchange.on_message(exchange.method.decode(message))
        except grpc.RpcError as error:
            raise (failures[0] if failures else retry.convert_error(error)) from None
        finally:
            replies.cancel()

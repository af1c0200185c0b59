"""Executes plans with asyncio."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import grpc
import grpc.aio

from .. import errors
from . import retry, stale_reads
from .access import Access
from .effects import Block, Call, CallEach, GetAccess, GetCache, GetTimeout, Plan, Send, Sleep, Watch

T = TypeVar("T")
Intercept = Callable[[Call[Any]], Awaitable[Any]]


class AsyncConnection:
    """Channels to a cluster's nodes, bound to the event loop that created them."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self._node = 0
        self._retry_budget = retry.RetryBudget()
        self._cache: dict[str, Any] = {}
        self._stubs: dict[tuple[int, str], grpc.aio.UnaryUnaryMultiCallable[bytes, bytes]] = {}
        self._is_closed = False
        credentials = retry.credentials(access)
        targets = [retry.target(endpoint) for endpoint in access.endpoints]
        self._channels = [
            grpc.aio.secure_channel(each, credentials, retry.options())
            if credentials
            else grpc.aio.insecure_channel(each, retry.options())
            for each in targets
        ]

    async def close(self) -> None:
        """Closes the channels."""
        self._is_closed = True
        for channel in self._channels:
            await channel.close()

    @property
    def channel(self) -> grpc.aio.Channel:
        """The channel to the node that requests currently go to."""
        return self._channels[self._node]

    async def run(self, plan: Plan[T], intercept: Intercept | None = None) -> T:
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
                result, step = await self._perform(effect, intercept), plan.send
            # A cancelled plan may still delete its temporary objects.
            except (Exception, asyncio.CancelledError) as error:
                result, step = error, plan.throw

    async def _perform(self, effect: object, intercept: Intercept | None) -> Any:
        match effect:
            case GetCache():
                return self._cache
            case Call():
                return await self._call(effect, intercept)
            case CallEach():
                return await self._call_each(effect, intercept)
            case Watch():
                return await self._watch(effect)
            case Send():
                return await self._send(effect)
            case Sleep():
                return await asyncio.sleep(effect.seconds)
            case Block():
                return await asyncio.to_thread(effect.function)
            case GetAccess():
                return self.access
            case GetTimeout():
                return self.access.timeout
        raise TypeError(f"{effect!r} is not an effect")

    async def _call(self, rpc: Call[T], intercept: Intercept | None = None) -> T:
        response: T | None = await intercept(rpc) if intercept else None
        if response is not None:
            return response
        attempts = retry.Attempts(self.access, self._node, rpc, self._retry_budget)
        while True:
            node, path = attempts.node, rpc.method.path
            if (call := self._stubs.get((node, path))) is None:
                call = self._stubs[node, path] = self._channels[node].unary_unary(path)
            try:
                pending = call(rpc.request, timeout=attempts.remaining(), metadata=attempts.metadata)
                reply = await pending
            except grpc.aio.AioRpcError as error:
                delay = attempts.next_delay(error)
                if delay is None:
                    raise retry.convert_error(error) from None
                self._node = attempts.node
                await asyncio.sleep(delay)
            else:
                stale_reads.warn_if_stale(rpc, await pending.initial_metadata())
                return rpc.method.decode(reply)

    async def _call_each(self, batch: CallEach[T], intercept: Intercept | None) -> None:
        pending: deque[asyncio.Task[T]] = deque()
        try:
            for rpc in batch.calls:
                if len(pending) == batch.in_flight:
                    batch.on_response(await pending.popleft())
                pending.append(asyncio.create_task(self._call(rpc, intercept)))
                # Yield so that this request is sent before the next one is built.
                await asyncio.sleep(0)
            while pending:
                batch.on_response(await pending.popleft())
        finally:
            for task in pending:
                task.cancel()

    async def _watch(self, watch: Watch[T]) -> None:
        call: grpc.aio.UnaryStreamMultiCallable[bytes, bytes] = self._channels[self._node].unary_stream(
            watch.method.path
        )
        with retry.convert_errors():
            responses = call(watch.request, timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(self.access))
            async for message in responses:
                watch.on_message(watch.method.decode(message))

    async def _send(self, send: Send[T]) -> T:
        call: grpc.aio.StreamUnaryMultiCallable[bytes, bytes] = self._channels[self._node].stream_unary(
            send.method.path
        )
        with retry.convert_errors():
            response = call(send.messages, timeout=retry.LONG_TIMEOUT, metadata=retry.metadata(self.access))
            return send.method.decode(await response)

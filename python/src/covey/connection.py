"""Executes plans with blocking calls."""

from __future__ import annotations

import time
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import chain, islice
from typing import Any, TypeVar

import grpc

from . import errors, retry
from .access import Access
from .effects import Ask, AskEach, Pause, Plan, Recall, Send, Timeout, Watch

T = TypeVar("T")


class Connection:
    """Thread-safe channels to a cluster's nodes."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self._node = 0
        self._cache: dict[str, Any] = {}
        self._is_closed = False
        secret = retry.credentials(access)
        targets = [retry.target(endpoint) for endpoint in access.endpoints]
        self._channels = [
            grpc.secure_channel(each, secret, retry.options())
            if secret
            else grpc.insecure_channel(each, retry.options())
            for each in targets
        ]

    def close(self) -> None:
        """Closes the channels."""
        self._is_closed = True
        for channel in self._channels:
            channel.close()

    def run(self, plan: Plan[T]) -> T:
        """Executes a plan and returns its result."""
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
                result, step = self._perform(effect), plan.send
            except errors.Error as error:
                result, step = error, plan.throw

    def _perform(self, effect: object) -> Any:
        match effect:
            case Ask():
                return self._call(effect)
            case AskEach():
                return self._call_each(effect)
            case Watch():
                return self._watch(effect)
            case Send():
                return self._send(effect)
            case Pause():
                return time.sleep(effect.seconds)
            case Recall():
                return self._cache
            case Timeout():
                return self.access.timeout
        raise TypeError(f"{effect!r} is not an effect")

    def _call(self, rpc: Ask[T]) -> T:
        attempts = retry.Attempts(self.access, self._node, rpc)
        while True:
            call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self._channels[attempts.node].unary_unary(
                rpc.method.path
            )
            try:
                reply = call(rpc.request, timeout=attempts.left(), metadata=attempts.metadata)
            except grpc.RpcError as error:
                wait = attempts.pause(error)
                if wait is None:
                    raise retry.refusal(error) from None
                self._node = attempts.node
                time.sleep(wait)
            else:
                return rpc.method.read(reply)

    def _call_each(self, each: AskEach[T]) -> None:
        rpcs = iter(each.asks)
        first = list(islice(rpcs, 2))
        if len(first) < 2:
            # One request needs no thread of its own.
            for rpc in first:
                each.take(self._call(rpc))
            return
        waiting: deque[Future[T]] = deque()
        with ThreadPoolExecutor(each.in_flight) as threads:
            try:
                for rpc in chain(first, rpcs):
                    if len(waiting) == each.in_flight:
                        each.take(waiting.popleft().result())
                    waiting.append(threads.submit(self._call, rpc))
                while waiting:
                    each.take(waiting.popleft().result())
            finally:
                for future in waiting:
                    future.cancel()

    def _watch(self, watch: Watch[T]) -> None:
        call: grpc.UnaryStreamMultiCallable[bytes, bytes] = self._channels[self._node].unary_stream(
            watch.method.path
        )
        with retry.refusals():
            for message in call(watch.request, timeout=retry.LONG, metadata=retry.metadata(self.access)):
                watch.heard(watch.method.read(message))

    def _send(self, send: Send[T]) -> T:
        call: grpc.StreamUnaryMultiCallable[bytes, bytes] = self._channels[self._node].stream_unary(
            send.method.path
        )
        with retry.refusals():
            return send.method.read(
                call(send.messages, timeout=retry.LONG, metadata=retry.metadata(self.access))
            )

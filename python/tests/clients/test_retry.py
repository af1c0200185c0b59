"""Requests fail over from unavailable nodes and retry overloaded ones, with the same request ID."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

import covey
from covey.transport import access, api, connection, effects
from covey.transport.asyncio_connection import AsyncConnection
from covey.v1 import access_pb2

Handler = Callable[[grpc.ServicerContext], bytes]


class Server(grpc.GenericRpcHandler):
    """An in-process server that returns scripted responses in order."""

    def __init__(self, *responses: Handler) -> None:
        self.ids: list[str] = []
        self._responses = iter(responses)
        self._server = grpc.server(ThreadPoolExecutor(2))
        self._server.add_generic_rpc_handlers([self])
        self.endpoint = f"127.0.0.1:{self._server.add_insecure_port('127.0.0.1:0')}"
        self._server.start()

    def service(self, _call: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[bytes, bytes]:
        return grpc.unary_unary_rpc_method_handler(self._respond)

    def _respond(self, _request: bytes, context: grpc.ServicerContext) -> bytes:
        self.ids += [str(value) for key, value in context.invocation_metadata() if key == "covey-request-id"]
        return next(self._responses)(context)

    def stop(self) -> None:
        self._server.stop(None)


def succeed(_context: grpc.ServicerContext) -> bytes:
    return access_pb2.Identity().SerializeToString()


def fail_with(code: grpc.StatusCode, *trailers: tuple[str, str]) -> Handler:
    def response(context: grpc.ServicerContext) -> bytes:
        context.set_trailing_metadata(trailers)
        context.abort(code, "scripted error")

    return response


@pytest.fixture
def serve() -> Iterator[Callable[..., Server]]:
    servers: list[Server] = []

    def start(*responses: Handler) -> Server:
        servers.append(Server(*responses))
        return servers[-1]

    yield start
    for server in servers:
        server.stop()


def who_am_i(*servers: Server, is_async: bool) -> access_pb2.Identity:
    settings = access.access([server.endpoint for server in servers], timeout=10)
    plan = effects.call(api.WHO_AM_I, access_pb2.WhoAmIRequest())

    async def run_async() -> access_pb2.Identity:
        client = AsyncConnection(settings)
        try:
            return await client.run(plan)
        finally:
            await client.close()

    return asyncio.run(run_async()) if is_async else connection.Connection(settings).run(plan)


@pytest.mark.parametrize("is_async", [False, True])
def test_another_node_is_tried_with_the_same_id(serve: Callable[..., Server], is_async: bool) -> None:
    unavailable, other = serve(fail_with(grpc.StatusCode.UNAVAILABLE)), serve(succeed)
    who_am_i(unavailable, other, is_async=is_async)
    assert len(unavailable.ids) == 1
    assert unavailable.ids == other.ids


@pytest.mark.parametrize("is_async", [False, True])
def test_a_busy_node_is_retried(serve: Callable[..., Server], is_async: bool) -> None:
    busy = fail_with(grpc.StatusCode.RESOURCE_EXHAUSTED, ("retry-after-ms", "5"))
    node, other = serve(busy, busy, succeed), serve(succeed)
    who_am_i(node, other, is_async=is_async)
    assert len(node.ids) == 3
    assert len(set(node.ids)) == 1
    assert not other.ids


def test_shed_requests_are_retried_within_a_budget(serve: Callable[..., Server]) -> None:
    trailers = ("retry-after-ms", "1"), ("covey-overloaded", "true")
    node = serve(*[fail_with(grpc.StatusCode.RESOURCE_EXHAUSTED, *trailers)] * 1_000)
    client = connection.Connection(access.access([node.endpoint], timeout=60))
    for _ in range(101):
        with pytest.raises(covey.Error, match="scripted error"):
            client.run(effects.call(api.WHO_AM_I, access_pb2.WhoAmIRequest()))
    # Ten saved retries, and one for every ten further requests.
    assert len(node.ids) == 101 + 10 + 10


@pytest.mark.parametrize("is_async", [False, True])
def test_a_rejection_is_final_and_has_its_reason(serve: Callable[..., Server], is_async: bool) -> None:
    node = serve(fail_with(grpc.StatusCode.NOT_FOUND, ("covey-code", "not_found")), succeed)
    with pytest.raises(covey.NotFoundError) as rejected:
        who_am_i(node, is_async=is_async)
    assert (rejected.value.reason, rejected.value.code) == ("scripted error", "not_found")
    assert "next: " in str(rejected.value)
    assert len(node.ids) == 1


def test_a_connection_failure_is_reported_with_the_endpoint(serve: Callable[..., Server]) -> None:
    server = serve()
    server.stop()
    start_time = time.monotonic()
    with pytest.raises(covey.UnavailableError, match=server.endpoint):
        covey.connect(server.endpoint, timeout=60)
    assert time.monotonic() - start_time < 30, "it must fail fast"


def test_an_older_release_need_not_support_authentication(serve: Callable[..., Server]) -> None:
    response = fail_with(grpc.StatusCode.UNIMPLEMENTED)
    client = covey.connect(serve(response, response).endpoint)
    with pytest.raises(covey.UnsupportedError, match="scripted error"):
        client.drift("fraud")
    client.close()


def test_a_closed_client_raises(serve: Callable[..., Server]) -> None:
    client = covey.connect(serve(succeed).endpoint)
    client.close()
    with pytest.raises(covey.StateError, match="closed"):
        client.drift("fraud")

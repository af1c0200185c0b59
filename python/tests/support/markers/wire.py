"""Sends requests to one node over gRPC, Connect and plain HTTP, and keeps every byte of the responses."""

from __future__ import annotations

import base64
import http.client
import json
import re
import socket
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, TypeAlias
from urllib.parse import quote, urlencode

import grpc
from google.protobuf.json_format import MessageToDict, Parse, ParseDict
from google.protobuf.message_factory import GetMessageClass

from . import routes

# A message in the protobuf JSON mapping, or the path parameters and fields of an HTTP request.
Fields: TypeAlias = dict[str, Any]
Headers: TypeAlias = Sequence[tuple[str, str]]

_TIMEOUT = 60
# The stream that never ends.
_WATCH = "grpc.health.v1.Health/Watch"
# The statuses that mean that the node has neither served nor rejected a request.
_FAULTS = {"INTERNAL", "UNKNOWN", "UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "DATA_LOSS"}
_FAULTS |= {"429", "500", "503", "504"}


@dataclass
class Exchange:
    """A request and its response."""

    sent: bytes
    status: str = "OK"
    error: str = ""
    # The headers, trailers and bodies.
    received: list[bytes] = field(default_factory=list)
    # The decoded protobuf messages.
    messages: list[Any] = field(default_factory=list)

    @property
    def is_ok(self) -> bool:
        return self.status == "OK"

    @property
    def is_fault(self) -> bool:
        return self.status in _FAULTS


def encoded(content: bytes) -> str:
    """The value of a bytes field."""
    return base64.b64encode(content).decode()


def credentials(token: str, project: str = "") -> Headers:
    headers = [("authorization", f"Bearer {token}")] if token else []
    return [*headers, ("covey-project", project)] if project else headers


class Wire:
    """The connections to a node."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self._channel = grpc.insecure_channel(endpoint, [("grpc.max_receive_message_length", 64 << 20)])
        self.methods = routes.reflect(self._channel)

    def close(self) -> None:
        self._channel.close()

    def supports_connect(self, route: str) -> bool:
        method = self.methods.get(route)
        is_public = route.startswith(("covey.v1.", "inference.", "arrow.flight."))
        return bool(is_public and method and not method.client_streaming and not method.server_streaming)

    def grpc(self, route: str, requests: Sequence[Fields], headers: Headers) -> Exchange:
        method = self.methods.get(route)
        sent = [self._message(route, each).SerializeToString() if method else b"" for each in requests]
        exchange, options = Exchange(b"".join(sent)), {"metadata": tuple(headers), "timeout": _TIMEOUT}
        channel: Any = self._channel
        bodies: list[bytes] = []
        try:
            if self.supports_connect(route):
                body, call = channel.unary_unary(f"/{route}").with_call(sent[0], **options)
                bodies.append(body)
            else:
                call = channel.stream_stream(f"/{route}")(iter(sent), **options)
                # One by one, to keep the messages that precede an error.
                for body in islice(call, 1 if route == _WATCH else None):
                    bodies.append(body)  # noqa: PERF402
                call.cancel()
        except grpc.RpcError as error:
            call = error
            exchange.status, exchange.error = call.code().name, call.details() or ""
        metadata = [*(call.initial_metadata() or ()), *(call.trailing_metadata() or ())]
        exchange.received = [*bodies, exchange.error.encode()]
        exchange.received += [value if isinstance(value, bytes) else value.encode() for _, value in metadata]
        if method:
            exchange.messages = list(map(GetMessageClass(method.output_type).FromString, bodies))
        for message in exchange.messages:
            # The streams that return errors as messages.
            for name in {"error", "error_message"} & {each.name for each, _ in message.ListFields()}:
                exchange.status, exchange.error = "ERROR", str(getattr(message, name))
        return exchange

    def connect(self, route: str, request: Fields, headers: Headers) -> Exchange:
        message = self._message(route, request)
        body = json.dumps(MessageToDict(message)).encode()
        exchange = self._send(f"POST /{route}", body, [*headers, ("connect-protocol-version", "1")])
        exchange.sent = message.SerializeToString()
        if exchange.is_ok:
            reply = GetMessageClass(self.methods[route].output_type)()
            exchange.messages.append(Parse(exchange.received[0], reply))
        return exchange

    def http(self, route: str, request: Fields, headers: Headers) -> Exchange:
        """Sends `METHOD TEMPLATE`. The field `content` is a file to upload."""
        (method, template), fields = route.split(" "), dict(request)
        path = re.sub(r"\{\*?(\w+)\}", lambda match: quote(fields.pop(match[1]), safe="/:"), template)
        if method == "GET":
            path, body = f"{path}?{urlencode(fields)}".removesuffix("?"), b""
        else:
            body = fields.get("content") or json.dumps(fields).encode()
        return self._send(f"{method} /{path}", body, [*headers, ("accept-encoding", "gzip")])

    def _message(self, route: str, fields: Fields) -> Any:
        return ParseDict(fields, GetMessageClass(self.methods[route].input_type)())

    def _send(self, line: str, body: bytes, headers: Headers) -> Exchange:
        """Writes the request at once, because the node may reject it and close before it reads a body."""
        fixed = {"host": self.endpoint, "content-type": "application/json", "content-length": len(body)}
        lines = [f"{name}: {value}" for name, value in (*fixed.items(), *headers)]
        host, _, port = self.endpoint.rpartition(":")
        with socket.create_connection((host, int(port)), _TIMEOUT) as connection:
            connection.sendall("\r\n".join([f"{line} HTTP/1.1", *lines, "", ""]).encode() + body)
            with http.client.HTTPResponse(connection) as response:
                response.begin()
                received = [response.read(), str(response.getheaders()).encode()]
        if response.status == 200:
            return Exchange(line.encode() + body, received=received)
        return Exchange(line.encode() + body, str(response.status), repr(received[0]), received)


@dataclass(frozen=True)
class Session:
    """The admin's calls in one project, which must succeed."""

    wire: Wire
    token: str
    project: str = ""

    def call(self, route: str, fields: Fields | None = None) -> Any:
        """Returns the last message of the response. The package `covey.v1` may be omitted."""
        headers = credentials(self.token, self.project)
        if " " in route:
            exchange = self.wire.http(route, fields or {}, headers)
        else:
            exchange = self.wire.grpc(full_route(route), [fields or {}], headers)
        assert exchange.is_ok, f"{route}: {exchange.status} {exchange.error}"
        if " " in route:
            return json.loads(exchange.received[0])
        return MessageToDict(exchange.messages[-1], preserving_proto_field_name=True)


def full_route(route: str) -> str:
    return route if " " in route or "." in route else f"covey.v1.{route}"

"""Unary gRPC calls over HTTP/2 (RFC 9113), for requests that fit in one frame."""

from __future__ import annotations

import struct
from functools import cache

from . import hpack
from .calls import Call, Response
from .connection import Connection, Pool

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RESET, SETTINGS, PING, GO_AWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACKNOWLEDGE, END_HEADERS = 1, 1, 4
HEADER_TABLE_SIZE, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE = 1, 3, 4
CANCEL = 8
DEFAULT_WINDOW, RECEIVE_WINDOW, FRAME_BYTES_MAX = 65_535, 1 << 30, 16_384
# Until the server's settings arrive.
DEFAULT_STREAMS = 100
# A frame begins with its length and type in one integer, its flags and its stream.
FRAME, SETTING, MESSAGE = struct.Struct(">IBI"), struct.Struct(">HI"), struct.Struct(">BI")
OK, CANCELLED, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED = "0", "1", "4", "8"


class Http2(Connection):
    """Obeys the server's flow control and its limit of streams."""

    is_multiplexed = True

    def __init__(self, pool: Pool) -> None:
        super().__init__(pool)
        self._calls: dict[int, Call] = {}
        self._bodies: dict[int, bytes] = {}
        self._input = b""
        self._next_stream = 1
        self._streams_max = DEFAULT_STREAMS
        self._send_window = DEFAULT_WINDOW
        self._received = 0
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":path": pool.path,
            ":authority": pool.endpoint,
            "content-type": "application/grpc",
            "te": "trailers",
        }
        # The first request adds the headers to the server's table, and the others refer to them.
        self._first_headers = b"".join(hpack.literal(*each, is_indexed=True) for each in headers.items())
        self._headers = bytes(0x80 | hpack.FIRST_DYNAMIC_INDEX + age for age in reversed(range(len(headers))))
        settings = SETTING.pack(HEADER_TABLE_SIZE, 0) + SETTING.pack(INITIAL_WINDOW_SIZE, RECEIVE_WINDOW)
        self.write(PREFACE + _frame(SETTINGS, 0, 0, settings) + _window_update(RECEIVE_WINDOW))

    def can_send(self, call: Call) -> bool:
        """Whether a stream is free, and the request fits in the connection's window."""
        has_stream = len(self._calls) < self._streams_max
        return self.is_open and has_stream and MESSAGE.size + len(call.body) <= self._send_window

    def send(self, call: Call, timeout_ms: int) -> None:
        """Begins an attempt."""
        stream = call.stream = self._next_stream
        self._next_stream += 2
        self._calls[stream] = call
        call.cancel = self._cancel
        headers = (self._first_headers if stream == 1 else self._headers) + _timeout(timeout_ms)
        message = MESSAGE.pack(0, len(call.body)) + call.body
        if len(message) > FRAME_BYTES_MAX:
            raise ValueError(f"a request of {len(message)} bytes exceeds one frame; use fewer rows")
        self._send_window -= len(message)
        self.write(_frame(HEADERS, END_HEADERS, stream, headers) + _frame(DATA, END_STREAM, stream, message))

    def receive(self, data: bytes) -> None:
        """Handles each complete frame."""
        data, position = self._input + data, 0
        while self.is_open and position + FRAME.size <= len(data):
            length_and_kind, flags, stream = FRAME.unpack_from(data, position)
            end = position + FRAME.size + (length_and_kind >> 8)
            if end > len(data):
                break
            if stream:
                self._on_stream(length_and_kind & 0xFF, flags, stream, data[position + FRAME.size : end])
            else:
                self._on_connection(length_and_kind & 0xFF, flags, data[position + FRAME.size : end])
            position = end
        self._input = data[position:]
        self.release()

    def take_calls(self) -> list[Call]:
        """Removes the calls that wait for a response."""
        calls = list(self._calls.values())
        self._calls.clear()
        return calls

    def _on_stream(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == DATA:
            self._received += len(payload)
            if self._received > RECEIVE_WINDOW // 2:
                self.write(_window_update(self._received))
                self._received = 0
            if stream in self._calls:
                self._bodies[stream] = self._bodies.get(stream, b"") + payload
        elif kind == RESET or (kind == HEADERS and flags & END_STREAM):
            body = self._bodies.pop(stream, b"")
            if call := self._calls.pop(stream, None):
                self.pool.respond(call, Response("failed") if kind == RESET else _response(payload, body))

    def _on_connection(self, kind: int, flags: int, payload: bytes) -> None:
        if kind == WINDOW_UPDATE:
            self._send_window += int.from_bytes(payload, "big")
        elif kind == SETTINGS and not flags & ACKNOWLEDGE:
            self._streams_max = dict(SETTING.iter_unpack(payload)).get(
                MAX_CONCURRENT_STREAMS, self._streams_max
            )
            self.write(_frame(SETTINGS, ACKNOWLEDGE, 0, b""))
        elif kind == PING and not flags & ACKNOWLEDGE:
            self.write(_frame(PING, ACKNOWLEDGE, 0, payload))
        elif kind == GO_AWAY:
            self.close()

    def _cancel(self, call: Call) -> None:
        del self._calls[call.stream]
        self._bodies.pop(call.stream, None)
        self.write(_frame(RESET, 0, call.stream, CANCEL.to_bytes(4, "big")))
        self.release()


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return FRAME.pack(len(payload) << 8 | kind, flags, stream) + payload


def _window_update(size: int) -> bytes:
    return _frame(WINDOW_UPDATE, 0, 0, size.to_bytes(4, "big"))


@cache
def _timeout(milliseconds: int) -> bytes:
    return hpack.literal("grpc-timeout", f"{milliseconds}m", is_indexed=False)


def _response(trailers: bytes, body: bytes) -> Response:
    fields = hpack.fields(trailers)
    status = hpack.text(fields["grpc-status"]) if "grpc-status" in fields else None
    if status == OK:
        return Response(None, body[MESSAGE.size :])
    if status == RESOURCE_EXHAUSTED:
        hint = int(hpack.text(fields["retry-after-ms"])) if "retry-after-ms" in fields else None
        return Response("shed" if "covey-overloaded" in fields else "busy", retry_after_ms=hint)
    return Response("expired" if status in (CANCELLED, DEADLINE_EXCEEDED) else "failed")

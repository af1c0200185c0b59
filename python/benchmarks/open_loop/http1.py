"""JSON requests over HTTP/1.1, one at a time per connection."""

from __future__ import annotations

import re

from .calls import Call, Response
from .connection import Connection, Pool

REQUEST = (
    b"POST %s HTTP/1.1\r\nHost: %s\r\nContent-Type: application/json\r\n"
    b"Connect-Timeout-Ms: %d\r\nContent-Length: %d\r\n\r\n%s"
)
LENGTH, RETRY_AFTER = re.compile(rb"\ncontent-length: *(\d+)"), re.compile(rb"\nretry-after-ms: *(\d+)")


class Http1(Connection):
    """Supports only responses with a `Content-Length`."""

    def __init__(self, pool: Pool) -> None:
        super().__init__(pool)
        self._path, self._host = pool.path.encode(), pool.endpoint.encode()
        self._call: Call | None = None
        self._input = b""

    def can_send(self, call: Call) -> bool:  # noqa: ARG002 (any size fits)
        """Whether the connection is idle."""
        return self.is_open and self._call is None

    def send(self, call: Call, timeout_ms: int) -> None:
        """Begins an attempt."""
        self._call = call
        call.cancel = self._cancel
        self.write(REQUEST % (self._path, self._host, timeout_ms, len(call.body), call.body))

    def receive(self, data: bytes) -> None:
        """Parses input, and passes a complete response to the pool."""
        self._input += data
        head, separator, body = self._input.partition(b"\r\n\r\n")
        if not separator:
            return
        head = head.lower()
        length = LENGTH.search(head)
        if length is None or self._call is None:
            self.close()
            return
        if len(body) < int(length[1]):
            return
        call = self._call
        self._call = None
        self._input = b""
        if b"\nconnection: close" in head:
            self.close()
        else:
            self.release()
        self.pool.respond(call, _response(head, body))

    def take_calls(self) -> list[Call]:
        """Removes the call that waits for a response."""
        calls = [self._call] if self._call else []
        self._call = None
        return calls

    def _cancel(self, _: Call) -> None:
        self._call = None
        self.close()


def _response(head: bytes, body: bytes) -> Response:
    status = head[9:12]
    if status == b"200":
        return Response(None, body)
    # The KServe routes report a rejection as 503.
    is_shed = b"\ncovey-overloaded:" in head
    if is_shed or status == b"429":
        hint = RETRY_AFTER.search(head)
        return Response("shed" if is_shed else "busy", retry_after_ms=int(hint[1]) if hint else None)
    return Response("expired" if status in (b"408", b"504") else "failed")

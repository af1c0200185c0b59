"""An HTTP proxy in front of a store, which counts the bytes that it serves."""

from __future__ import annotations

import http.client
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote


class Proxy(ThreadingHTTPServer):
    """With a `token`, it requires that bearer token and forwards requests anonymously."""

    request_queue_size = 64

    def __init__(self, upstream: str, token: str = "") -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream, self.token = upstream, token
        self.url = f"http://127.0.0.1:{self.server_port}"
        # Each request's path and `Authorization` header, and the size of its response.
        self.served: list[tuple[str, str, int]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def take_parquet_bytes(self) -> int:
        """The bytes of Parquet files that were served since the last call."""
        served, self.served = self.served, []
        return sum(size for path, _, size in served if path.endswith(".parquet"))

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Proxy

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        authorization = self.headers.get("Authorization", "")
        if self.server.token:
            if authorization != f"Bearer {self.server.token}":
                self.server.served.append((unquote(self.path), authorization, 0))
                self.send_error(403)
                return
            del self.headers["Authorization"]
        with closing(http.client.HTTPConnection(self.server.upstream, timeout=120)) as upstream:
            upstream.request(self.command, self.path, body or None, dict(self.headers))
            response = upstream.getresponse()
            content = response.read()
        self.server.served.append((unquote(self.path), authorization, len(content)))
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("transfer-encoding", "connection", "keep-alive"):
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward  # noqa: N815

    def log_message(self, *_: object) -> None:
        pass

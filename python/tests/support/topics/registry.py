"""As much of a Confluent-compatible schema registry as serializers and Covey use."""

from __future__ import annotations

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit

from support.topics.sasl import PASSWORD, USER

_AUTHORIZATION = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()


class Registry(ThreadingHTTPServer):
    """Listens on a free loopback port, and requires basic authentication. A schema's version is its ID."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.schemas: list[dict[str, Any]] = []
        # The `.proto` text to return for a subject. A real registry derives it from the descriptor.
        self.texts: dict[str, str] = {}
        # The status of every GET, to simulate an outage.
        self.failure: int | None = None
        self.reads: list[str] = []
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Registry

    def do_POST(self) -> None:
        """Registers or looks up a schema."""
        subject = unquote(urlsplit(self.path).path.split("/")[2])
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"]))) | {"subject": subject}
        if schema not in self.server.schemas:
            self.server.schemas.append(schema)
        number = self.server.schemas.index(schema) + 1
        self._send(200, schema | {"id": number, "version": number})

    def do_GET(self) -> None:
        """Returns a schema by ID, or by subject and version."""
        self.server.reads.append(self.path)
        _, kind, name, *_, number = urlsplit(self.path).path.split("/")
        schema = dict(enumerate(self.server.schemas, 1)).get(int(number))
        if self.server.failure or self.headers["Authorization"] != _AUTHORIZATION:
            self._send(self.server.failure or 401, {})
        elif schema is None or (kind == "subjects" and unquote(name) != schema["subject"]):
            self._send(404, {"error_code": 40403})
        else:
            self._send(200, schema | {"schema": self.server.texts.get(schema["subject"], schema["schema"])})

    def log_message(self, *_: Any) -> None:
        """Logs nothing."""

    def _send(self, status: int, body: dict[str, Any]) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("Location", f"{self.server.url}/schemas/redirected/1")
        self.end_headers()
        self.wfile.write(content)

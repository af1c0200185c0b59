"""The read-only part of the Iceberg REST protocol on loopback, in front of pyiceberg's SQL catalog."""

from __future__ import annotations

import json
import re
import threading
import uuid
from collections import Counter
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.exceptions import NoSuchTableError

from .iceberg_table import open_catalog
from .worker import Row

_Response = tuple[HTTPStatus, Row | None, dict[str, str]]


class Catalog:
    """Serves the warehouse `main` to the token `static-token`, and to the client `reader` with `hunter2`."""

    def __init__(self, warehouse: str) -> None:
        self._tables = open_catalog(warehouse)
        self._tokens = {"static-token"}
        self._statuses: Counter[int] = Counter()
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}/api"

    def responses(self, status: int) -> int:
        return self._statuses[status]

    def revoke_issued_tokens(self) -> None:
        self._tokens = {"static-token"}

    def rows(self, name: str, login: dict[str, str]) -> list[Row]:
        """Reads a table through pyiceberg's REST client."""
        endpoint = {"oauth2-server-uri": f"{self.url()}/v1/oauth/tokens"}
        client = RestCatalog("rest", uri=self.url(), warehouse="main", **endpoint, **login)
        return list(client.load_table(name).scan().to_arrow().to_pylist())

    def _issue_token(self, form: dict[str, list[str]]) -> _Response:
        login = [form.get(name) for name in ("grant_type", "client_id", "client_secret")]
        if login != [["client_credentials"], ["reader"], ["hunter2"]]:
            return HTTPStatus.UNAUTHORIZED, {"error": "invalid_client"}, {}
        self._tokens.add(token := str(uuid.uuid4()))
        return HTTPStatus.OK, {"access_token": token, "token_type": "bearer", "expires_in": 3600}, {}

    def _get(self, target: str, headers: Any) -> _Response:
        url = urlsplit(target)
        if url.path.startswith("/api/moved/"):
            return HTTPStatus.FOUND, None, {"Location": target.replace("/moved", "")}
        if headers.get("Authorization", "").removeprefix("Bearer ") not in self._tokens:
            return _error(HTTPStatus.UNAUTHORIZED, "NotAuthorizedException", "Invalid token")
        if url.path == "/api/v1/config" and parse_qs(url.query) == {"warehouse": ["main"]}:
            return HTTPStatus.OK, {"defaults": {"prefix": "unused"}, "overrides": {"prefix": "in/main"}}, {}
        if match := re.fullmatch("/api/v1/in/main/namespaces/([^/]+)/tables/([^/]+)", url.path):
            name = (*unquote(match[1]).split("\x1f"), unquote(match[2]))
            return self._load(name, headers.get("If-None-Match"))
        return _error(HTTPStatus.BAD_REQUEST, "BadRequestException", "Unknown warehouse or path")

    def _load(self, name: tuple[str, ...], known: str | None) -> _Response:
        try:
            table = self._tables.load_table(name)
        except NoSuchTableError as error:
            return _error(HTTPStatus.NOT_FOUND, "NoSuchTableException", str(error))
        tag = f'W/"{uuid.uuid5(uuid.NAMESPACE_URL, table.metadata_location)}"'
        if known == tag:
            return HTTPStatus.NOT_MODIFIED, None, {"ETag": tag}
        metadata = json.loads(table.metadata.model_dump_json())
        return (
            HTTPStatus.OK,
            {"metadata-location": table.metadata_location, "metadata": metadata},
            {"ETag": tag},
        )

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        get, issue_token, statuses = self._get, self._issue_token, self._statuses

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.respond(*get(self.path, self.headers))

            def do_POST(self) -> None:
                form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
                self.respond(*issue_token(form if self.path == "/api/v1/oauth/tokens" else {}))

            def respond(self, status: HTTPStatus, body: Row | None, headers: dict[str, str]) -> None:
                content = json.dumps(body).encode() if body else b""
                statuses[status] += 1
                self.send_response(status)
                for name, value in (headers | {"Content-Length": str(len(content))}).items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

            def log_message(self, *_: Any, **__: Any) -> None:
                pass

        return Handler


def _error(status: HTTPStatus, kind: str, message: str) -> _Response:
    return status, {"error": {"message": message, "type": kind, "code": status.value}}, {}

"""The pod runner's client for the API server."""

from __future__ import annotations

import http.client
import json
import ssl
from pathlib import Path
from typing import Any

PORT = 6443
# Files in the sandbox's directory.
CERTIFICATE, TOKENS = "api.crt", "tokens.csv"

Object = dict[str, Any]


class StaleError(Exception):
    """The object is absent, or changed after it was read."""


class Api:
    def __init__(self) -> None:
        context = ssl.create_default_context(cafile=CERTIFICATE)
        self._connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=context)
        self._token = Path(TOKENS).read_text().split(",")[0]

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        self._connection.request(method, path, json.dumps(body) if body else None, headers)
        response = self._connection.getresponse()
        result: Object = json.load(response)
        if response.status in (404, 409):
            raise StaleError(result["message"])
        assert response.status < 300, result
        return result

    def items(self, path: str) -> list[Object]:
        return list(self.call("GET", path)["items"])

    def set_status(self, kind: str, item: Object, status: Object) -> None:
        """Fails if another object has taken the name of `item`."""
        patch = {"metadata": {"uid": item["metadata"]["uid"]}, "status": status}
        self.call("PATCH", f"{path_of(kind, item)}/status", patch)


def path_of(kind: str, item: Object, name: str | None = None) -> str:
    """The path of a core object, or of the one called `name` in the same namespace."""
    return f"/api/v1/namespaces/{item['metadata']['namespace']}/{kind}/{name or item['metadata']['name']}"

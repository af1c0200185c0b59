"""Posts requests to a node's inference endpoints."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import Any

import covey


def post(client: covey.Client, path: str, body: object) -> Any:
    assert client.node
    data, headers = json.dumps(body).encode(), {"Content-Type": "application/json"}
    with urllib.request.urlopen(
        urllib.request.Request(f"http://{client.node.endpoint}{path}", data, headers)
    ) as reply:
        return json.load(reply)

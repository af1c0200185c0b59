"""Secures a node for single sign-on, and calls it with a session token."""

from __future__ import annotations

import http.client
import json
from pathlib import Path
from typing import Any

from support.launcher import enable_auth


def call(endpoint: str, method: str, token: str = "", **request: object) -> tuple[int, dict[str, Any]]:
    """Calls the API over HTTP/1."""
    connection = http.client.HTTPConnection(endpoint)
    headers = {"content-type": "application/json", **({"authorization": f"Bearer {token}"} if token else {})}
    connection.request("POST", f"/covey.v1.{method}", json.dumps(request), headers)
    response = connection.getresponse()
    reply = dict(json.load(response))
    connection.close()
    return response.status, reply


def secure(endpoint: str) -> None:
    for name, group in (("risk", "risk"), ("guests", "partner:guests")):
        binding = {"name": name, "role": "viewer", "subjects": [f"group:{group}"]}
        status, reply = call(endpoint, "Access/ApplyRoleBinding", binding=binding)
        assert status == 200, reply
    enable_auth(endpoint)


def make_due(contexts: Path) -> None:
    """Makes the saved session need a refresh."""
    saved = json.loads(contexts.read_text())
    saved["contexts"]["default"]["session"] |= {"renew_at": 0, "expires_at": 0}
    contexts.write_text(json.dumps(saved))

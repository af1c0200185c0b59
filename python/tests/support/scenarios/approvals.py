"""A team whose changes need approval, and its calls to the API."""

from __future__ import annotations

import hashlib
import http.client
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import covey
from support.launcher import cli, enable_auth


@dataclass(frozen=True)
class Team:
    """A node with authentication, its admin `boss`, and the engineers `eve` and `bob`."""

    local: covey.Client
    tokens: dict[str, str]
    boss: covey.Client
    eve: covey.Client
    bob: covey.Client

    def cli(self, user: str, command: str) -> Any:
        return cli(self.local, *command.split(), "--token", self.tokens[user])

    def post(self, user: str, path: str, body: object, method: str = "POST") -> tuple[int, str]:
        assert self.local.node
        connection = http.client.HTTPConnection(self.local.node.endpoint)
        headers = {"content-type": "application/json", "authorization": f"Bearer {self.tokens[user]}"}
        connection.request(method, path, json.dumps(body), headers)
        response = connection.getresponse()
        result = response.status, response.read().decode()
        connection.close()
        return result


def start_team(directory: Path) -> Iterator[Team]:
    with covey.start(directory / "node", timeout=60) as local:
        assert local.node
        roles = {"boss": "admin", "eve": "engineer", "bob": "engineer"}
        tokens = enable_auth(local, **roles)
        boss, eve, bob = (covey.connect(local.node.endpoint, token=tokens[it], timeout=60) for it in roles)
        with boss, eve, bob:
            yield Team(local, tokens, boss, eve, bob)


def call(team: Team, user: str, method: str, request: object) -> tuple[int, str]:
    return team.post(user, f"/covey.v1.{method}", request)


def add_token(team: Team, name: str, role: str, project: str = "") -> None:
    secret = hashlib.sha256(name.encode()).digest()
    token = {"name": name, "role": role, "project": project}
    token["secretSha256"] = hashlib.sha256(secret).hexdigest()
    token["expiresAtMicros"] = str(int((time.time() + 3600) * 1e6))
    assert call(team, "boss", "Access/CreateToken", token)[0] == 200
    team.tokens[name] = f"covey_{secret.hex()}"

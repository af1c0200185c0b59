"""Calls the HTTP API and the CLI with a user's token."""

from __future__ import annotations

import hashlib
import json
import os
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from typing import Any

import covey
from support import launcher
from support.launcher import run

MLFLOW = "api/2.0/mlflow"


@dataclass(frozen=True)
class Caller:
    """Calls the API over HTTP with a token, and optionally selects a project."""

    endpoint: str
    token: str
    project: str = ""
    request_id: str = ""

    def send(self, path: str, body: object = None) -> tuple[int, str]:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        headers |= {"covey-project": self.project} if self.project else {}
        headers |= {"covey-request-id": self.request_id} if self.request_id else {}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.endpoint}/{path}", data, headers)
        try:
            with urllib.request.urlopen(request, timeout=60) as response:  # noqa: S310 (the node is ours)
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def call(self, method: str, **fields: object) -> Any:
        status, text = self.send(f"covey.v1.{method}", fields)
        assert status == 200, f"{method}: {text}"
        return json.loads(text)

    def fails(self, expected: int, method: str, **fields: object) -> str:
        status, text = self.send(f"covey.v1.{method}", fields)
        assert status == expected, f"{method}: {text}"
        return str(json.loads(text)["message"])

    def create_token(self, name: str, role: str, project: str = "") -> Caller:
        secret = os.urandom(32)
        self.call("Access/CreateToken", **token_fields(name, role, project, secret))
        return Caller(self.endpoint, f"covey_{secret.hex()}")

    def connect(self) -> covey.Client:
        return covey.connect(self.endpoint, token=self.token, timeout=60)

    def run(self, *words: str) -> str:
        return run(*words, "--token", self.token, on=self.endpoint).stdout


def alerts(caller: Caller) -> set[str]:
    rules = caller.call("Alerting/ListAlertRules").get("rules", [])
    return {alert["subject"] for rule in rules for alert in rule.get("raised", [])}


def ok(caller: Caller, path: str, body: object = None) -> Any:
    status, text = caller.send(path, body)
    assert status == 200, f"{path}: {text}"
    return json.loads(text or "null")


def attempt(caller: Caller, *words: str) -> tuple[int, str]:
    result = launcher.run(*words, "--token", caller.token, on=caller.endpoint, code=None)
    return result.returncode, result.stdout + result.stderr


def token_fields(name: str, role: str, project: str, secret: bytes = b"unused") -> dict[str, object]:
    digest, expiry = hashlib.sha256(secret).hexdigest(), int((time.time() + 3_600) * 1e6)
    return {"name": name, "role": role, "project": project, "secretSha256": digest, "expiresAtMicros": expiry}


def grant(action: str, kind: str, name: str) -> dict[str, list[str]]:
    return {"actions": [action], "kinds": [kind], "names": [name]}

"""A single sign-on session that `covey login` saved.

The `covey` binary refreshes it, under the same lock as CLI commands, so a rotating refresh token is never
presented twice.
"""

from __future__ import annotations

import json
import os
import subprocess
import threading
import time
from pathlib import Path

from ..errors import UnauthenticatedError, UnavailableError
from ..node import find_binary

_REFRESH_SECONDS = 120.0
_EXIT_UNAVAILABLE = 3
_LOGIN_HINT = "log in again with `covey login`"


class Session:
    """The current token of one context. It follows a new login to the same context and endpoint."""

    def __init__(self, contexts: Path, name: str, endpoint: str) -> None:
        self._contexts, self._name, self._endpoint = contexts.absolute(), name, endpoint
        self._token, self._renew_at = "", 0.0
        self._lock = threading.Lock()

    def __reduce__(self) -> tuple[type[Session], tuple[Path, str, str]]:
        return Session, (self._contexts, self._name, self._endpoint)

    def token(self) -> str:
        """Returns a valid token. Blocks while it is refreshed."""
        with self._lock:
            if time.time() >= self._renew_at:
                # Another process may have refreshed it.
                self._load()
                if time.time() >= self._renew_at:
                    self._refresh()
                    self._load()
            return self._token

    def _load(self) -> None:
        try:
            context = json.loads(self._contexts.read_text())["contexts"][self._name]
            if context["endpoint"] == self._endpoint:
                self._token, self._renew_at = context["session"]["token"], context["session"]["renew_at"]
                return
        except (OSError, ValueError, KeyError):
            pass
        raise UnauthenticatedError(f"the login of context `{self._name}` has ended", _LOGIN_HINT)

    def _refresh(self) -> None:
        command = [find_binary(), "auth", "print-token", f"--context={self._name}"]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("COVEY_")}
        environment["COVEY_CONTEXTS"] = str(self._contexts)
        try:
            result = subprocess.run(  # noqa: S603 (own binary)
                command,
                env=environment,
                capture_output=True,
                text=True,
                timeout=_REFRESH_SECONDS,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise UnavailableError("refreshing the login timed out", "retry shortly") from None
        if result.returncode:
            reason, _, hint = result.stderr.removeprefix("error: ").partition("\nnext:")
            error = UnavailableError if result.returncode == _EXIT_UNAVAILABLE else UnauthenticatedError
            raise error(reason.strip(), hint.strip() or _LOGIN_HINT)

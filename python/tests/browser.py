"""Chromium, and the calls of the API as a page in it makes them."""

from __future__ import annotations

import http.client
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
needs_chromium = pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium on this machine")


class Browser:
    """A page in Chromium, steered over a pipe by the DevTools protocol."""

    def __init__(self, folder: Path) -> None:
        commands, self._commands = os.pipe()
        self._responses, responses = os.pipe()
        # Chromium reads commands from descriptor 3 and responds on 4.
        options = "--headless --no-sandbox --disable-gpu --window-size=1200,900 --remote-debugging-pipe"
        options += " --disable-background-networking --disable-component-update"
        start = f'exec "$0" {options} --user-data-dir="$1" about:blank 3<&{commands} 4>&{responses}'
        self._process = subprocess.Popen(
            ["bash", "-c", start, str(CHROMIUM), str(folder)],
            pass_fds=(commands, responses),
            stderr=subprocess.DEVNULL,
        )
        os.close(commands)
        os.close(responses)
        self._rest, self._number, self._session = b"", 0, ""
        self.problems: list[str] = []
        pages = self.call("Target.getTargets")["targetInfos"]
        page = next(target["targetId"] for target in pages if target["type"] == "page")
        self._session = self.call("Target.attachToTarget", targetId=page, flatten=True)["sessionId"]
        for domain in ("Runtime", "Log", "Page"):
            self.call(f"{domain}.enable")

    def call(self, method: str, **parameters: object) -> dict[str, Any]:
        """Makes a call of the protocol."""
        self._number += 1
        message: dict[str, object] = {"id": self._number, "method": method, "params": parameters}
        if self._session:
            message["sessionId"] = self._session
        os.write(self._commands, json.dumps(message).encode() + b"\0")
        while True:
            while b"\0" not in self._rest:
                read = os.read(self._responses, 1 << 20)
                assert read, "Chromium has ended"
                self._rest += read
            response, self._rest = self._rest.split(b"\0", 1)
            found = json.loads(response)
            if found.get("id") == self._number:
                assert "error" not in found, found
                return dict(found["result"])
            self._note(found)

    def _note(self, event: dict[str, Any]) -> None:
        """Records exceptions and Content Security Policy violations."""
        if event["method"] == "Runtime.exceptionThrown":
            self.problems.append(json.dumps(event["params"]))
        elif event["method"] == "Log.entryAdded":
            text = event["params"]["entry"]["text"]
            self.problems += [text] if "Content Security Policy" in text else []

    def run(self, script: str) -> Any:
        """The value of an expression in the page."""
        response = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in response, response
        return response["result"].get("value")

    def open(self, address: str, expected_text: str) -> str:
        """Opens a URL and returns the page text once it contains `expected_text`."""
        self.call("Page.navigate", url=address)
        return self.until(expected_text)

    def until(self, expected_text: str) -> str:
        """Returns the page text once it contains `expected_text`."""
        text = "document.getElementById('content')?.innerText ?? ''"
        return wait(lambda: found if expected_text in (found := str(self.run(text))) else None, expected_text)

    def close(self) -> None:
        """Ends the browser."""
        os.close(self._commands)
        self._process.terminate()
        self._process.wait(20)
        os.close(self._responses)


def wait(probe: Callable[[], str | None], description: str) -> str:
    """Polls `probe` until it returns a result."""
    deadline = time.monotonic() + 30
    while (found := probe()) is None:
        assert time.monotonic() < deadline, f"the page does not show {description!r}"
    return found


def ask(address: str, method: str, request: object) -> dict[str, Any]:
    """Calls the API as the web UI does."""
    connection = http.client.HTTPConnection(address.split("/")[2])
    headers = {"content-type": "application/json"}
    connection.request("POST", f"/covey.v1.{method}", json.dumps(request), headers)
    response = connection.getresponse()
    found = dict(json.load(response))
    connection.close()
    assert response.status == 200, found
    return found

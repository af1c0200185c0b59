"""A headless Chromium driver and an HTTP API helper for web UI tests."""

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
needs_chromium = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")


class Browser:
    """A Chromium tab, controlled through the DevTools protocol over a pipe."""

    def __init__(self, directory: Path) -> None:
        commands, self._commands = os.pipe()
        self._responses, responses = os.pipe()
        # Chromium reads commands from descriptor 3 and responds on 4.
        options = "--headless --no-sandbox --disable-gpu --window-size=1200,900 --remote-debugging-pipe"
        options += " --disable-background-networking --disable-component-update"
        start = f'exec "$0" {options} --user-data-dir="$1" about:blank 3<&{commands} 4>&{responses}'
        self._process = subprocess.Popen(
            ["bash", "-c", start, str(CHROMIUM), str(directory)],
            pass_fds=(commands, responses),
            stderr=subprocess.DEVNULL,
        )
        os.close(commands)
        os.close(responses)
        self._buffer, self._request_id, self._session = b"", 0, ""
        self.errors: list[str] = []
        page = poll(self._first_tab, "about:blank")
        self._session = self.call("Target.attachToTarget", targetId=page, flatten=True)["sessionId"]
        for domain in ("Runtime", "Log", "Page"):
            self.call(f"{domain}.enable")

    def _first_tab(self) -> str | None:
        """The tab's target ID. Chromium may respond before it has opened the tab."""
        targets = self.call("Target.getTargets")["targetInfos"]
        return next((str(each["targetId"]) for each in targets if each["type"] == "page"), None)

    def call(self, method: str, **parameters: object) -> dict[str, Any]:
        """Sends a DevTools command and returns its result."""
        self._request_id += 1
        message: dict[str, object] = {"id": self._request_id, "method": method, "params": parameters}
        if self._session:
            message["sessionId"] = self._session
        os.write(self._commands, json.dumps(message).encode() + b"\0")
        while True:
            while b"\0" not in self._buffer:
                chunk = os.read(self._responses, 1 << 20)
                assert chunk, "Chromium exited"
                self._buffer += chunk
            response, self._buffer = self._buffer.split(b"\0", 1)
            result = json.loads(response)
            if result.get("id") == self._request_id:
                assert "error" not in result, result
                return dict(result["result"])
            self._record_event(result)

    def _record_event(self, event: dict[str, Any]) -> None:
        """Records exceptions and Content Security Policy violations."""
        if event["method"] == "Runtime.exceptionThrown":
            self.errors.append(json.dumps(event["params"]))
        elif event["method"] == "Log.entryAdded":
            text = event["params"]["entry"]["text"]
            self.errors += [text] if "Content Security Policy" in text else []

    def run(self, script: str) -> Any:
        """The value of an expression in the page."""
        response = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in response, response
        return response["result"].get("value")

    def open(self, address: str, expected_text: str) -> str:
        """Opens a URL and returns the page text once it contains `expected_text`."""
        self.call("Page.navigate", url=address)
        return self.wait_for(expected_text)

    def wait_for(self, expected_text: str) -> str:
        """Returns the page text once it contains `expected_text`."""
        text = "document.getElementById('content')?.innerText ?? ''"
        return poll(
            lambda: result if expected_text in (result := str(self.run(text))) else None, expected_text
        )

    def close(self) -> None:
        """Terminates the browser."""
        os.close(self._commands)
        self._process.terminate()
        self._process.wait(20)
        os.close(self._responses)


def poll(probe: Callable[[], str | None], description: str) -> str:
    """Polls `probe` until it returns a result."""
    deadline = time.monotonic() + 30
    while (result := probe()) is None:
        assert time.monotonic() < deadline, f"the page does not show {description!r}"
    return result


def call_api(address: str, method: str, request: object) -> dict[str, Any]:
    """Calls the API as the web UI does."""
    connection = http.client.HTTPConnection(address.split("/")[2])
    headers = {"content-type": "application/json"}
    connection.request("POST", f"/covey.v1.{method}", json.dumps(request), headers)
    response = connection.getresponse()
    result = dict(json.load(response))
    connection.close()
    assert response.status == 200, result
    return result

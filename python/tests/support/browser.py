"""A headless Chromium driver and an HTTP API helper for web UI tests."""

from __future__ import annotations

import http.client
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
needs_chromium = pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")

SECONDS = {"µs": 1e-6, "ms": 1e-3, "s": 1.0, "min": 60.0}
BYTES = {"bytes": 1, "KiB": 2**10, "MiB": 2**20, "GiB": 2**30}


class Browser:
    """A Chromium tab, controlled through the DevTools protocol over a pipe."""

    def __init__(self, directory: Path) -> None:
        commands, self._commands = os.pipe()
        self._responses, responses = os.pipe()
        # Chromium reads commands from descriptor 3 and responds on 4.
        options = "--headless --disable-gpu --window-size=1200,900 --remote-debugging-pipe"
        options += " --disable-background-networking --disable-component-update"
        options += " --disable-quic --disable-sync --no-first-run"
        # Chromium does not start as root with its sandbox.
        options += " --no-sandbox" if os.geteuid() == 0 else ""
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
        if "loaderId" not in self.call("Page.navigate", url=address):
            # Only the fragment changed. The old page stays until its event is handled.
            self.run("new Promise(requestAnimationFrame)")
        return self.wait_for(expected_text)

    def wait_for(self, expected_text: str) -> str:
        """Returns the page text once it contains `expected_text`."""
        # Charts are drawn a frame after the rest of the page.
        ready = "#content:not([aria-busy], :has([aria-busy], .plot:empty))"
        text = f"document.querySelector('{ready}')?.innerText ?? ''"
        return poll(
            lambda: result if expected_text in (result := str(self.run(text))) else None, expected_text
        )

    def reload(self, expected_text: str) -> str:
        """Loads the current URL again, without waiting for the page's next refresh."""
        address = self.run("location.href")
        self.open("about:blank", "")
        return self.open(address, expected_text)

    def navigate(self, script: str) -> str:
        """Runs a script that changes the route, and returns the text of the new page."""
        listen = "new Promise((done) => addEventListener('hashchange', done, { once: true }))"
        self.run(f"(async () => {{ const changed = {listen}; {script}; await changed; }})()")
        return self.wait_for("\n")

    def follow(self, label: str, within: str = "#content") -> str:
        """Clicks the first link with this text, and returns the text of the new page."""
        links = f"[...document.querySelectorAll({json.dumps(f'{within} a')})]"
        link = f"{links}.find((it) => (it.ariaLabel ?? it.textContent) === {json.dumps(label)})"
        return self.navigate(f"{link}.dispatchEvent(new MouseEvent('click', {{ bubbles: true }}))")

    def choose(self, name: str, value: str) -> str:
        """Selects an option of a drop-down list, and returns the text of the new page."""
        field = f"document.querySelector('select[name={name}]')"
        return self.navigate(
            f"{field}.value = {json.dumps(value)}; {field}.dispatchEvent(new Event('change'))"
        )

    def sign_in(self, token: str, expected_text: str) -> str:
        """Reloads the web UI of a secured cluster, and signs in."""
        self.run("sessionStorage.clear()")
        self.reload("Sign in")
        self.run(f"document.getElementById('token').value = '{token}'; document.forms[0].requestSubmit()")
        return self.wait_for(expected_text)

    def map_elements(self, selector: str, expression: str) -> list[Any]:
        """Evaluates an expression for `each` element."""
        return list(
            self.run(f"[...document.querySelectorAll({json.dumps(selector)})].map((each) => {expression})")
        )

    def tiles(self) -> dict[str, str]:
        """Returns the summary tiles' values by label."""
        return dict(
            self.map_elements(".tile", "[each.children[0].textContent, each.children[1].textContent]")
        )

    def legend(self, chart: str) -> dict[str, str]:
        """Returns a chart's legend values by series."""
        pair = "[each.firstChild.textContent, each.querySelector('b').textContent]"
        return dict(self.map_elements(f".plot[aria-label='{chart}'] li:not(.at)", pair))

    def rows(self, title: str) -> list[dict[str, str]]:
        """The rows of a card's table, with the cells by their columns."""
        texts = "(row) => [...row.cells].map((cell) => cell.innerText.trim())"
        cells = f"[...each.querySelectorAll('tr')].map({texts})"
        cards = dict(self.map_elements(".card", f"[each.querySelector('h2').textContent, {cells}]"))
        head, *rows = cards[title]
        return [dict(zip(head, row, strict=True)) for row in rows]

    def table(self, title: str) -> dict[str, dict[str, str]]:
        """The rows of a card's table, by the first line of their first cell."""
        return {next(iter(row.values())).split("\n")[0]: row for row in self.rows(title)}

    def hover(self, selector: str, index: int = 0) -> dict[str, float]:
        """Moves the pointer to the middle of an element in a chart, and returns that position."""
        self.map_elements(selector, "each.closest('.plot').scrollIntoView({ block: 'center' })")
        box = self.map_elements(selector, "each.getBoundingClientRect().toJSON()")[index]
        middle = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
        self.call("Input.dispatchMouseEvent", type="mouseMoved", **middle)
        return middle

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
        # Polling without a pause would take CPU time from the page.
        time.sleep(0.02)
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


def displays(text: str, value: float) -> bool:
    """Whether `text` shows `value`: counts exactly, sizes and minutes rounded, others to three digits."""
    digits, _, unit = text.replace(",", "").partition(" ")
    factor = {**SECONDS, **BYTES, "%": 0.01, "": 1}[unit]
    if unit in BYTES or unit == "min":
        return abs(float(digits) - value / factor) <= 0.501 * 0.1 ** len(digits.partition(".")[2])
    if isinstance(value, int):
        return float(digits) == value
    return float(digits) * factor == pytest.approx(value, rel=0.051 if "e" in digits else 0.0051)


def assert_displays(cells: Mapping[str, str], numbers: Mapping[str, float]) -> None:
    """Asserts that the cells show these numbers."""
    mismatches = {
        name: (cells[name], value) for name, value in numbers.items() if not displays(cells[name], value)
    }
    assert not mismatches, mismatches

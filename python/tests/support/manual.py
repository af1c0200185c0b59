"""Parses the manual's pages and runs their commands."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from support.launcher import free_address

ROOT = Path(__file__).parents[3]
# The timeout for a command or condition, allowing for a slow, busy machine.
_TIMEOUT_SECONDS = 120
_POLL_SECONDS = 0.1


def read(page: str) -> str:
    """The text of a page, or with `PAGE#ANCHOR` of one of its `##` sections."""
    path, _, anchor = page.partition("#")
    text = (ROOT / path).read_text()
    if not anchor:
        return text
    _, *parts = re.split(r"^## (.*)\n", text, flags=re.MULTILINE)
    anchors = [heading.lower().replace(" ", "-") for heading in parts[::2]]
    return dict(zip(anchors, parts[1::2], strict=True))[anchor]


def blocks(page: str, language: str) -> list[tuple[str, str]]:
    """The language and the text of each block in one of these languages."""
    return re.findall(rf"^```({language})\n(.*?)^```", read(page), re.MULTILINE | re.DOTALL)


def block(page: str, language: str, substring: str) -> str:
    """Returns the first code block that contains `substring`."""
    return next(text for _, text in blocks(page, language) if substring in text)


def commands(page: str) -> list[str]:
    """The commands of a page in their order, each on one line, without its comment and output."""
    result = []
    for language, text in blocks(page, "console|sh"):
        for line in re.sub(r"\s*\\\n\s*", " ", text).splitlines():
            match = re.match(r"[\w-]*\$ (.*)" if language == "console" else r"(covey .*)", line)
            if match:
                result.append(re.sub(r"\s+#.*", "", match[1]))
    return result


class Shell:
    """Runs commands in its own directory, replacing the manual's ports with free ones."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._addresses: dict[str, str] = {}
        self._nodes: list[subprocess.Popen[bytes]] = []
        self.environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "COVEY_ENDPOINT": self.localize("http://127.0.0.1:7400"),
        }

    def __enter__(self) -> Shell:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def localize(self, text: str) -> str:
        """Replaces documented ports with free ones, and system directories with relative paths."""
        for address in set(re.findall(r"127\.0\.0\.1:74\d\d\b", text)) - self._addresses.keys():
            self._addresses[address] = free_address()
        text = re.sub(r"127\.0\.0\.1:74\d\d\b", lambda match: self._addresses[match[0]], text)
        return re.sub(r" /(var|backups|elsewhere)\b", r" \1", text)

    def run(self, command: str, *, code: int = 0) -> str:
        """Runs a command and returns its output. After a start it waits until the node is ready."""
        if command.endswith(" &"):
            self._start(command.removesuffix(" &"))
            return ""
        self.environment |= dict(re.findall(r"\bexport (\w+)=(\S+)", command))
        process = subprocess.run(
            ["bash", "-c", self.localize(command)],
            cwd=self.directory,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_SECONDS,
            check=False,
        )
        assert process.returncode == code, f"{command}\n{process.stdout}{process.stderr}"
        return process.stdout + process.stderr if code else process.stdout

    def json(self, command: str) -> Any:
        """A command's JSON output."""
        return json.loads(self.run(f"{command} --output json"))

    def write(self, name: str, text: str) -> None:
        """Writes a file to the working directory."""
        (self.directory / name).write_text(text)

    def wait_for(self, command: str, substring: str, *, progress: str | None = None) -> None:
        """Reruns a command until its output contains `substring`.

        The timeout resets whenever the `progress` pattern has a new match.
        """
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        seen: set[str] = set()
        while substring not in (output := self.run(command)):
            if progress and not seen.issuperset(matches := re.findall(progress, output)):
                seen.update(matches)
                deadline = time.monotonic() + _TIMEOUT_SECONDS
            assert time.monotonic() < deadline, f"{command} still prints\n{output}"
            time.sleep(_POLL_SECONDS)

    def _start(self, command: str) -> None:
        name = f"node-{len(self._nodes)}.log"
        with (self.directory / name).open("wb") as log:
            arguments = ["bash", "-c", f"exec {self.localize(command)}"]
            node = subprocess.Popen(
                arguments, cwd=self.directory, env=self.environment, stdout=log, stderr=log
            )
        self._nodes.append(node)
        if command.startswith("covey start"):
            self.wait_for(f"cat {name}; kill -0 {node.pid}", " ready ")

    def pid(self, number: int) -> int:
        """The process ID of a background command, in the order of their starts."""
        return self._nodes[number].pid

    def kill(self, number: int) -> None:
        """Kills the background process with this 0-based index."""
        self._nodes[number].kill()
        self._nodes[number].wait()

    def stop(self) -> None:
        """Kills all background processes."""
        for node in self._nodes:
            node.kill()
        for node in self._nodes:
            node.wait()

"""Parses the manual's pages and runs their commands."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
# For a command or a condition, on a slow and busy machine.
_SECONDS_MAX = 120
_LOOK_EVERY = 0.1


def blocks(page: str, language: str) -> list[tuple[str, str]]:
    """The language and the text of each block in one of these languages."""
    text = (ROOT / page).read_text()
    return re.findall(rf"^```({language})\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def block(page: str, language: str, part: str) -> str:
    """The text of the first block that has this part."""
    return next(text for _, text in blocks(page, language) if part in text)


def commands(page: str) -> list[str]:
    """The commands of a page in their order, each on one line, without its comment and output."""
    found = []
    for language, text in blocks(page, "console|sh"):
        for line in re.sub(r"\s*\\\n\s*", " ", text).splitlines():
            typed = re.match(r"[\w-]*\$ (.*)" if language == "console" else r"(covey .*)", line)
            if typed:
                found.append(re.sub(r"\s+#.*", "", typed[1]))
    return found


def free_address() -> str:
    """An unused local address."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


class Reader:
    """Runs commands in its own directory, replacing the manual's ports with free ones."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._addresses: dict[str, str] = {}
        self._nodes: list[subprocess.Popen[bytes]] = []
        self.environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "COVEY_ENDPOINT": self.here("http://127.0.0.1:7400"),
        }

    def here(self, text: str) -> str:
        """The text with this reader's addresses, and with directories of the machine below its own."""
        for address in re.findall(r"127\.0\.0\.1:74\d\d\b", text):
            self._addresses.setdefault(address, free_address())
        text = re.sub(r"127\.0\.0\.1:74\d\d\b", lambda found: self._addresses[found[0]], text)
        return re.sub(r" /(var|backups|elsewhere)\b", r" \1", text)

    def type(self, command: str, *, code: int = 0) -> str:
        """Runs a command and returns its output. After a start it waits until the node is ready."""
        if command.endswith(" &"):
            self._start(command.removesuffix(" &"))
            return ""
        self.environment |= dict(re.findall(r"\bexport (\w+)=(\S+)", command))
        done = subprocess.run(
            ["bash", "-c", self.here(command)],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == code, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr if code else done.stdout

    def json(self, command: str) -> Any:
        """A command's JSON output."""
        return json.loads(self.type(f"{command} --output json"))

    def write(self, name: str, text: str) -> None:
        """Writes a file to the working directory."""
        (self.folder / name).write_text(text)

    def until(self, command: str, part: str, *, progress: str | None = None) -> None:
        """Types a command again and again, until it prints this.

        The time begins anew whenever the pattern `progress` finds something that it has not found before.
        """
        deadline = time.monotonic() + _SECONDS_MAX
        seen: set[str] = set()
        while part not in (printed := self.type(command)):
            if progress and not seen.issuperset(found := re.findall(progress, printed)):
                seen.update(found)
                deadline = time.monotonic() + _SECONDS_MAX
            assert time.monotonic() < deadline, f"{command} still prints\n{printed}"
            time.sleep(_LOOK_EVERY)

    def _start(self, command: str) -> None:
        name = f"node-{len(self._nodes)}.log"
        with (self.folder / name).open("wb") as log:
            arguments = ["bash", "-c", f"exec {self.here(command)}"]
            node = subprocess.Popen(arguments, cwd=self.folder, env=self.environment, stdout=log, stderr=log)
        self._nodes.append(node)
        if command.startswith("covey start"):
            self.until(f"cat {name}; kill -0 {node.pid}", " ready ")

    def kill(self, number: int) -> None:
        """Kills the background process with this 0-based index."""
        self._nodes[number].kill()
        self._nodes[number].wait()

    def stop(self) -> None:
        """Ends all nodes at once."""
        for node in self._nodes:
            node.kill()
        for node in self._nodes:
            node.wait()

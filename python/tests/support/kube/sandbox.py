"""Private network, mount and PID namespaces. They have no route out, and their processes end with them."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# The sandbox's own address on the bridge that connects the pods.
GATEWAY = "10.74.0.1"
BRIDGE = "pods"
# Longer than a rolling restart of four pods on a busy machine.
_TIMEOUT_SECONDS = 420
_POLL_SECONDS = 0.5
_SETUP = f"""
ip link set lo up
ip link add {BRIDGE} address 02:00:00:00:00:01 type bridge
ip address add {GATEWAY}/24 dev {BRIDGE}
ip link set {BRIDGE} up
mount -t tmpfs tmpfs /run
mount --bind hosts /etc/hosts
mount --bind nsswitch.conf /etc/nsswitch.conf
echo ready
exec cat
"""


def wait_until(condition: Callable[[], object], description: str) -> None:
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {description}"
        time.sleep(_POLL_SECONDS)


class Sandbox:
    """Runs commands in the namespaces, without the user's environment, settings or credentials."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.environment = {"PATH": f"{directory / 'bin'}:{os.environ['PATH']}", "HOME": str(directory)}
        self._servers: list[subprocess.Popen[bytes]] = []
        for name in ("bin", "logs"):
            (directory / name).mkdir()
        self.write("hosts", "127.0.0.1 localhost\n")
        self.write("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files\n")
        namespaces = ["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        self._init = subprocess.Popen(
            ["unshare", *namespaces, "sh", "-ec", _SETUP],
            cwd=directory,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._init.stdout
        assert self._init.stdout.readline() == b"ready\n", "cannot create namespaces; this test needs root"

    def _enter(self, script: str) -> list[str]:
        kinds = {"net": "net", "mount": "mnt", "pid": "pid_for_children"}
        namespaces = [f"--{option}=/proc/{self._init.pid}/ns/{name}" for option, name in kinds.items()]
        bash = ["bash", "-e", "-o", "pipefail", "-c", script]
        return ["nsenter", *namespaces, "env", f"--chdir={self.directory}", *bash]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs a script up to its first failure, and records it in `logs/commands.log`."""
        process = subprocess.run(
            self._enter(script),
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_SECONDS,
            check=False,
        )
        with (self.directory / "logs/commands.log").open("a") as log:
            log.write(f"{time.strftime('%X')} $ {script}\n{process.stdout}{process.stderr}")
        return process

    def run(self, script: str, *, code: int = 0) -> str:
        """Returns a script's output, which includes stderr if it is expected to fail."""
        process = self.attempt(script)
        assert process.returncode == code, f"{script}\n{process.stdout}{process.stderr}"
        return process.stdout + process.stderr if code else process.stdout

    def json(self, command: str) -> Any:
        return json.loads(self.run(f"{command} --output json"))

    def write(self, name: str, text: str) -> None:
        (self.directory / name).write_text(text)

    def wait_for(self, script: str) -> None:
        """Reruns a script until it succeeds."""
        wait_until(lambda: self.attempt(script).returncode == 0, f"`{script}`; see {self.directory}/logs")

    def start(self, name: str, command: str) -> None:
        """Starts a server that runs until the sandbox closes."""
        with (self.directory / f"logs/{name}.log").open("wb") as log:
            arguments = self._enter(f"exec {command}")
            self._servers.append(subprocess.Popen(arguments, env=self.environment, stdout=log, stderr=log))

    def close(self) -> None:
        """Ends the first process of the PID namespace, upon which the kernel kills all others."""
        self._init.communicate()
        for server in self._servers:
            server.wait()

"""The benchmarks' launcher: a node of the tests' launcher, with a client and measurements. Needs Linux."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import covey
from covey.transport.access import local_access

# Makes the tests' `support` package importable in a benchmark that runs as a script.
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))

from support import launcher

REQUEST_SECONDS = 3_600


def process_cpu_seconds(pid: int) -> float:
    """The CPU time that a process has used."""
    # Linux derives the ID of a process's CPU clock from its PID.
    return time.clock_gettime((~pid << 3) | 2)


class Node(launcher.Node):
    """A node with a client. `running` starts one."""

    client: covey.Client

    def cpu_seconds(self) -> float:
        """The CPU time that the node has used."""
        return process_cpu_seconds(self.pid)

    def threads(self) -> dict[str, float]:
        """The CPU time of each running thread, by its ID."""
        used = {}
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                used[thread.name] = int((thread / "schedstat").read_text().split()[0]) / 1e9
        return used

    def written_bytes(self) -> int:
        """The bytes that the node has written to files, in whole pages."""
        counters = Path(f"/proc/{self.pid}/io").read_text()
        return int(counters.split("\nwrite_bytes:")[1].split()[0])

    def peak_mib(self) -> float:
        """The node's peak RSS."""
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) / 1_024

    def command(self, *arguments: object, endpoint: str | None = None) -> Any:
        """Runs a subcommand and returns its JSON output, if any. Exits if it fails."""
        options = [
            f"--endpoint={endpoint or self.endpoint}",
            "--output=json",
            f"--timeout={REQUEST_SECONDS}s",
        ]
        words = [self.binary, *map(str, arguments), *options]
        done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
        if done.returncode:
            raise SystemExit(f"`{' '.join(words)}` exited with {done.returncode}: {done.stderr}")
        return json.loads(done.stdout or "null")


@contextmanager
def running(binary: str | None, directory: Path, *options: str) -> Iterator[Node]:
    """Runs a node with these options of `covey start`. The default binary is that of `covey.start`."""
    node = Node(directory, *options, binary=binary)
    # The client runs the binary for some tasks, such as parsing SQL.
    os.environ["COVEY_BINARY"] = node.binary
    if not directory.exists():
        launcher.run("init", f"--data-dir={directory}")
    node.start()
    try:
        node.wait_until_ready()
        # `covey.connect` would use the environment's settings for other clusters.
        with covey.Client(local_access(node.endpoint, REQUEST_SECONDS)) as node.client:
            yield node
    finally:
        node.stop()


@contextmanager
def timed(results: dict[str, float], name: str, node: Node | None = None) -> Iterator[None]:
    """Records a block's wall time, and the CPU time of this process, its commands and the node."""

    def cpu_seconds() -> float:
        return sum(os.times()[:4]) + (node.cpu_seconds() if node else 0)

    cpu, wall = cpu_seconds(), time.perf_counter()
    yield
    results[f"{name}_wall_s"] = time.perf_counter() - wall
    results[f"{name}_cpu_s"] = cpu_seconds() - cpu

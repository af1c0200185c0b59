"""A single node on a free port, and the time that its commands take. Needs Linux."""

from __future__ import annotations

import ctypes
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import covey


@dataclass(frozen=True)
class Node:
    """A running node."""

    binary: str
    client: covey.Client
    endpoint: str
    cpu_clock: int

    def cpu_seconds(self) -> float:
        """The CPU time that the node has used."""
        return time.clock_gettime(self.cpu_clock)

    def command(self, *arguments: object) -> Any:
        """Runs a subcommand and returns its JSON output, if any. Exits if it fails."""
        options = [f"--endpoint={self.endpoint}", "--output=json", "--timeout=1h"]
        words = [self.binary, *map(str, arguments), *options]
        done = subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603
        if done.returncode:
            raise SystemExit(f"`{' '.join(words)}` exited with {done.returncode}: {done.stderr}")
        return json.loads(done.stdout or "null")


def free_port() -> int:
    """A port that no other client connects to by default."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def running(binary: str, directory: Path, *options: str) -> Iterator[Node]:
    """Runs a node with these options of `covey start`."""
    os.environ["COVEY_BINARY"] = binary
    # With `stays`, the process ID is the server's and not its watchdog's.
    with covey.start(directory, port=free_port(), stays=True, options=options, timeout=600) as client:
        assert client.node  # noqa: S101 (for the type checker)
        try:
            clock = ctypes.c_int()
            if error := ctypes.CDLL(None).clock_getcpuclockid(client.node.process_id, ctypes.byref(clock)):
                raise OSError(error, os.strerror(error))
            yield Node(binary, client, client.node.endpoint, clock.value)
        finally:
            client.node.stop()


@contextmanager
def timed(results: dict[str, float], name: str, node: Node | None = None) -> Iterator[None]:
    """Records a block's wall time, and the CPU time of this process, its commands and the node."""

    def cpu_seconds() -> float:
        return sum(os.times()[:4]) + (node.cpu_seconds() if node else 0)

    cpu, wall = cpu_seconds(), time.perf_counter()
    yield
    results[f"{name}_wall_s"] = time.perf_counter() - wall
    results[f"{name}_cpu_s"] = cpu_seconds() - cpu

"""A single-node cluster for one phase of the benchmark."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

STARTUP_SECONDS = IDLE_SECONDS = 600
# A node that uses less of a CPU than this is not flushing or compacting.
IDLE_CPU_FRACTION = 0.1


def log(*words: object) -> None:
    """Reports progress."""
    print(*words, file=sys.stderr, flush=True)


def free_port() -> int:
    """A loopback port that is not in use."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def run(*command: object) -> str:
    """Runs a command and returns its output. Exits if it fails."""
    words = [str(word) for word in command]
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"`{' '.join(words)}` exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


class Node:
    """A node with these flags of `covey start`. Entering starts it empty, and leaving stops it."""

    def __init__(self, binary: Path, directory: Path, *flags: str) -> None:
        self.binary, self.directory, self.flags = binary, directory, flags
        with socket.create_server(("127.0.0.1", 0)) as api, socket.create_server(("127.0.0.1", 0)) as peer:
            self.api, self.peer = (f"127.0.0.1:{each.getsockname()[1]}" for each in (api, peer))
        self.url = f"http://{self.api}"

    def __enter__(self) -> Node:
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.parent.mkdir(parents=True, exist_ok=True)
        run(self.binary, "init", "--data-dir", self.directory, "--output=json")
        options = [f"--data-dir={self.directory}", f"--api-listen={self.api}", f"--peer-listen={self.peer}"]
        output = self.directory.with_suffix(".log")
        with output.open("wb") as file:
            start = [str(self.binary), "start", *options, *self.flags]
            self.process = subprocess.Popen(start, stdout=file, stderr=file)
        probe = [str(self.binary), "feature", "list", f"--endpoint={self.url}", "--timeout=2s"]
        deadline = time.monotonic() + STARTUP_SECONDS
        while subprocess.run(probe, capture_output=True, check=False).returncode:
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.process.kill()
                sys.exit(f"the node did not start: {output.read_text()[-2000:]}")
            time.sleep(0.1)
        log(f"node {self.process.pid} serves {self.url}")
        return self

    def __exit__(self, *_: object) -> None:
        self.process.terminate()
        self.process.wait()

    def command(self, *arguments: object) -> str:
        """Runs a subcommand and returns its JSON output."""
        return run(self.binary, *arguments, f"--endpoint={self.url}", "--output=json")

    def apply(self, definitions: str) -> None:
        """Applies YAML definitions."""
        file = self.directory.with_suffix(".yaml")
        file.write_text(definitions)
        self.command("apply", "-f", file)

    def cpu_seconds(self) -> float:
        """The CPU time that the node has used."""
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def rss_mib(self) -> float:
        """The node's resident memory."""
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS:")) / 1024

    def wait_until_idle(self) -> None:
        """Waits for a second without background work."""
        for _ in range(IDLE_SECONDS):
            before = self.cpu_seconds()
            time.sleep(1)
            if self.cpu_seconds() - before < IDLE_CPU_FRACTION:
                return
        sys.exit(f"the node is still busy after {IDLE_SECONDS} seconds without requests")

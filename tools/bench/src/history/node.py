"""A single-node cluster, the commands that run against it, and the resources that they use."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

MIB = 1 << 20
STARTUP_SECONDS = IDLE_SECONDS = 600
# A node that uses less of a CPU than this is not flushing or compacting.
IDLE_CPU_FRACTION = 0.1


class Finished(NamedTuple):
    """A command's output and resource usage."""

    output: str
    cpu_s: float
    peak_rss_mib: float


def run(*command: object) -> Finished:
    """Runs a command, and exits if it fails. The kernel counts this process's memory in a child's peak."""
    words = [str(word) for word in command]
    with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        stdout.seek(0)
        stderr.seek(0)
        if process.returncode:
            sys.exit(f"`{' '.join(words)}` exited with {process.returncode}: {stderr.read().strip()}")
        return Finished(stdout.read(), usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)


class Node:
    """A node with default settings. Entering starts it, and leaving stops it."""

    def __init__(self, binary: Path, directory: Path) -> None:
        self.binary, self.directory = binary, directory
        with socket.create_server(("127.0.0.1", 0)) as api, socket.create_server(("127.0.0.1", 0)) as peer:
            self.api, self.peer = (f"127.0.0.1:{each.getsockname()[1]}" for each in (api, peer))

    def __enter__(self) -> Node:
        if not self.directory.exists():
            run(self.binary, "init", "--data-dir", self.directory, "--output=json")
        options = [f"--data-dir={self.directory}", f"--api-listen={self.api}", f"--peer-listen={self.peer}"]
        log = self.directory.with_suffix(".log")
        with log.open("ab") as file:
            self.process = subprocess.Popen([self.binary, "start", *options], stdout=file, stderr=file)
        probe = [self.binary, "feature", "list", f"--endpoint=http://{self.api}", "--timeout=2s"]
        deadline = time.monotonic() + STARTUP_SECONDS
        while subprocess.run(probe, capture_output=True, check=False).returncode:
            if self.process.poll() is not None or time.monotonic() > deadline:
                self.process.kill()
                sys.exit(f"the node did not start: {log.read_text()[-2000:]}")
            time.sleep(0.1)
        print(f"node {self.process.pid} serves http://{self.api}", file=sys.stderr)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.terminate()
        self.process.wait()

    def command(self, *arguments: object) -> Finished:
        """Runs a subcommand."""
        return run(self.binary, *arguments, f"--endpoint=http://{self.api}", "--output=json")

    def measure(self, *commands: list[object]) -> tuple[dict[str, float], str]:
        """Runs subcommands in sequence. Returns their cost and the last one's output."""
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")
        cpu, written, started = self._cpu_seconds(), self._field("io", "write_bytes"), time.perf_counter()
        clients = [self.command(*arguments) for arguments in commands]
        wall = time.perf_counter() - started
        server_cpu, client_cpu = self._cpu_seconds() - cpu, sum(each.cpu_s for each in clients)
        return {
            "wall_s": wall,
            "cpu_s": server_cpu + client_cpu,
            "server_cpu_s": server_cpu,
            "client_cpu_s": client_cpu,
            "server_peak_rss_mib": self._field("status", "VmHWM") / 1024,
            "client_peak_rss_mib": max(each.peak_rss_mib for each in clients),
            "written_bytes": self._field("io", "write_bytes") - written,
        }, clients[-1].output

    def size(self, database: str) -> int:
        """The bytes of all files of `state` or `raft`, including write-ahead logs."""
        while True:
            try:
                files = (path for path in self.directory.glob(f"{database}/**/*") if path.is_file())
                return sum(path.stat().st_size for path in files)
            except FileNotFoundError:
                continue  # A compaction replaced a file.

    def wait_until_idle(self) -> None:
        """Waits for a second without background work."""
        for _ in range(IDLE_SECONDS):
            before = self._cpu_seconds(), self.size("state")
            time.sleep(1)
            is_stable = abs(self.size("state") - before[1]) < MIB
            if is_stable and self._cpu_seconds() - before[0] < IDLE_CPU_FRACTION:
                return
        sys.exit(f"the node is still busy after {IDLE_SECONDS} seconds without requests")

    def _cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def _field(self, file: str, name: str) -> int:
        lines = Path(f"/proc/{self.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))

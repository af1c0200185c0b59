"""Measures backup and restore throughput, and what an incremental backup transfers after 1% more rows.

Usage: python backups.py BINARY [--rows N]. Prints one JSON object.
A relay counts the bytes between the CLI and the node. The peer for throughput is a synced copy of the backup.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import socket
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import numpy as np
import pyarrow as pa
from measured_node import running

import covey

ROWS_PER_ENTITY, DAYS, PAGE_ROWS = 50, 60, 500_000
FLUSHES, COMPACTION_SECONDS = 10, 20
DAY_MICROS, MIB = 86_400_000_000, 1 << 20
VIEW = covey.FeatureView(
    name="payments",
    entity="card",
    columns=[
        covey.Column("amount", "float64"),
        covey.Column("merchant", "int64"),
        covey.Column("country", "string"),
    ],
    aggregates=[covey.Aggregate("amount", "sum", "7d"), covey.Aggregate("amount", "count", "1d")],
)


class Relay:
    """Forwards local connections to a node, and counts the bytes in both directions."""

    def __init__(self, endpoint: str) -> None:
        self._target, self._listener = urlsplit(endpoint), socket.create_server(("127.0.0.1", 0))
        self.endpoint = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self.sizes: list[int] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            near, _ = self._listener.accept()
            far = socket.create_connection((self._target.hostname, self._target.port or 0))
            for pair in ((near, far), (far, near)):
                pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._copy, args=pair, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(MIB):
                self.sizes.append(len(data))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


class Benchmark:
    """One node with one view."""

    def __init__(self, binary: str, directory: Path, rows: int) -> None:
        self._binary, self._directory, self._rows = binary, directory, rows
        self._random = np.random.default_rng(1)
        self._running = ExitStack()
        self._start()

    def _start(self) -> None:
        self._node = self._running.enter_context(running(self._binary, self._directory / "node"))
        self._relay = Relay(f"http://{self._node.endpoint}")

    def _restart(self) -> None:
        self.close()
        self._start()

    def close(self) -> None:
        """Stops the node."""
        self._running.close()

    def append(self, count: int, days: range) -> None:
        """Pushes rows of random entities, with event times on these days since the first."""
        first = (int(time.time()) // 86_400 - DAYS - 3) * DAY_MICROS
        times = first + np.sort(self._random.integers(days.start * DAY_MICROS, days.stop * DAY_MICROS, count))
        for page in np.array_split(times, -(-count // PAGE_ROWS)):
            columns = {
                "card_id": self._random.integers(self._rows // ROWS_PER_ENTITY, size=len(page)),
                "event_time": pa.array(page, pa.timestamp("us", "UTC")),
                "amount": self._random.lognormal(3, 1, len(page)).round(2),
                "merchant": self._random.integers(100_000, size=len(page)),
                "country": self._random.choice(["DE", "FR", "US", "BR"], len(page)),
            }
            self._node.client.push("payments", pa.table(columns))

    def back_up(self) -> int:
        """Creates a backup through the relay, and returns the transferred bytes."""
        # A backup is named after the second in which it begins.
        time.sleep(1)
        self._relay.sizes.clear()
        self._node.command("backup", "create", self._directory / "backups", endpoint=self._relay.endpoint)
        return sum(self._relay.sizes)

    def append_and_compact(self, count: int, day: int) -> float:
        """Restarts after each slice of the rows, which flushes it and starts compactions.

        Returns the share of the stored bytes that were rewritten.
        """
        self._restart()
        before = {path: path.stat().st_size for path in (self._directory / "node").glob("state/**/*.sst")}
        for _ in range(FLUSHES):
            self.append(count // FLUSHES, range(day, day + 1))
            self._restart()
        time.sleep(COMPACTION_SECONDS)
        return sum(size for path, size in before.items() if not path.exists()) / sum(before.values())

    def run(self) -> dict[str, float]:
        """Loads the rows and takes all measurements."""
        self._node.client.apply(covey.Entity(name="card", join_keys={"card_id": "int64"}), VIEW)
        self.append(self._rows, range(DAYS))
        full = self.back_up()

        def rate(work: Callable[[], object]) -> float:
            started = time.perf_counter()
            work()
            return round(full / MIB / (time.perf_counter() - started), 1)

        def restore(backup: str, target: str) -> None:
            self._node.command("restore", self._directory / backup, f"--data-dir={self._directory / target}")

        result = {
            "rows": self._rows,
            "full_bytes": full,
            "backup_mib_per_second": rate(
                lambda: self._node.command("backup", "create", self._directory / "timed")
            ),
            "restore_mib_per_second": rate(lambda: restore("timed", "restored")),
            "copy_mib_per_second": rate(
                lambda: synced_copy(self._directory / "timed", self._directory / "copy")
            ),
        }
        self.append(self._rows // 100, range(DAYS, DAYS + 1))
        result["incremental_percent"] = round(100 * self.back_up() / full, 2)
        result["compacted_percent"] = round(100 * self.append_and_compact(self._rows // 100, DAYS + 1))
        result["incremental_percent_after_compaction"] = round(100 * self.back_up() / full, 2)
        result["incremental_restore_mib_per_second"] = rate(lambda: restore("backups", "again"))
        return result


def synced_copy(source: Path, target: Path) -> None:
    """Copies a directory durably."""
    shutil.copytree(source, target)
    for path in target.rglob("*"):
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rows", type=int, default=5_000_000)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        closing(Benchmark(options.binary, Path(directory), options.rows)) as benchmark,
    ):
        print(json.dumps(benchmark.run()))


if __name__ == "__main__":
    main()

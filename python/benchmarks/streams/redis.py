"""What teams build by hand: Redis keeps each event once, and a sorted set for each of its entities."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import polars as pl
from measured_node import process_cpu_seconds
from support import launcher

from .workloads import ID, TIME, Workload

DURABLE = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")


def cpu_seconds(directory: Path, workload: Workload, batches: list[pl.DataFrame]) -> float:
    """The server's CPU time for storing these batches, each as one pipeline."""
    program = shutil.which("redis-server")
    if program is None:
        raise SystemExit("`redis-server` is missing; `deploy/prerequisites.sh --bench` installs it")
    host, port = launcher.free_address().split(":")
    command = [program, "--bind", host, "--port", port, "--dir", str(directory), *DURABLE]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:  # noqa: S603
        try:
            with _connect(host, int(port)) as connection, connection.makefile("rb") as replies:
                before = process_cpu_seconds(server.pid)
                for batch in batches:
                    commands = _commands(workload, batch)
                    connection.sendall(b"".join(commands))
                    if unexpected := {replies.readline() for _ in commands} - {b"+OK\r\n", b":1\r\n"}:
                        raise SystemExit(f"Redis did not store every event: {unexpected}")
                return process_cpu_seconds(server.pid) - before
        finally:
            server.terminate()


def _connect(host: str, port: int) -> socket.socket:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with suppress(ConnectionRefusedError):
            return socket.create_connection((host, port))
        time.sleep(0.05)
    raise SystemExit("Redis did not start")


def _commands(workload: Workload, batch: pl.DataFrame) -> list[bytes]:
    commands = []
    for event in batch.with_columns(pl.col(TIME).dt.epoch("us")).iter_rows(named=True):
        commands.append(_encode("SET", f"event:{event[ID]}", json.dumps(event), "NX"))
        member = f"{event[ID]}:{event[workload.column]}"
        commands.extend(_encode("ZADD", f"{key}:{event[key]}", event[TIME], member) for key in workload.keys)
    return commands


def _encode(*words: object) -> bytes:
    parts = [str(it).encode() for it in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(it), it) for it in parts)

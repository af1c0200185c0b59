"""A temporary PostgreSQL server on loopback, with logical decoding."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

# The superuser, who needs no password. Other roles do.
USER = "postgres"
# PostgreSQL does not run as root.
_OWNER = "nobody" if os.geteuid() == 0 else None


class Postgres:
    """A server with the database `postgres`."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._is_running = False
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = int(probe.getsockname()[1])
        self.address = f"postgresql://127.0.0.1:{self.port}/postgres"
        self._run(
            "initdb", f"--username={USER}", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"
        )
        rules = [
            f"all {USER} 127.0.0.1/32 trust",
            f"replication {USER} 127.0.0.1/32 trust",
            "all all 127.0.0.1/32 scram-sha-256",
        ]
        Path(directory, "data/pg_hba.conf").write_text("".join(f"host {rule}\n" for rule in rules))

    def start(self) -> None:
        settings = "listen_addresses=127.0.0.1 unix_socket_directories= wal_level=logical fsync=off"
        options = " ".join(
            f"-c {setting}" for setting in [f"port={self.port}", "timezone=UTC", *settings.split()]
        )
        self._run("pg_ctl", "start", "--wait", "--log=log", "-o", options)
        self._is_running = True

    def kill(self) -> None:
        """Stops without a checkpoint, so that the next start recovers as after a crash."""
        if self._is_running:
            self._run("pg_ctl", "stop", "--mode=immediate")
            self._is_running = False

    def execute(self, sql: str) -> str:
        return subprocess.run(
            self._psql(), input=sql, text=True, check=True, stdout=subprocess.PIPE
        ).stdout.strip()

    def rows(self, query: str) -> list[dict[str, Any]]:
        return list(json.loads(self.execute(f"SELECT json_agg(q) FROM ({query}) q") or "[]"))

    @contextmanager
    def transaction(self, sql: str) -> Iterator[None]:
        """Runs statements, and commits them at the end of the block unless the server was killed."""
        with subprocess.Popen(self._psql(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
            assert psql.stdin
            assert psql.stdout
            print(f"BEGIN; {sql}; SELECT 'ready';", file=psql.stdin, flush=True)
            assert "ready\n" in psql.stdout
            yield
            psql.communicate("COMMIT;")

    def _psql(self) -> list[str]:
        return [_program("psql"), "-XAtq", "--set=ON_ERROR_STOP=1", f"{self.address}?user={USER}"]

    def _run(self, program: str, *arguments: str) -> None:
        command = [_program(program), "--pgdata", "data", *arguments]
        subprocess.run(command, cwd=self._directory, user=_OWNER, check=True, stdout=subprocess.DEVNULL)


@contextmanager
def postgres() -> Iterator[Postgres]:
    """Runs a server on a free port."""
    with tempfile.TemporaryDirectory() as directory:
        if _OWNER:
            shutil.chown(directory, _OWNER)
        server = Postgres(directory)
        server.start()
        try:
            yield server
        finally:
            server.kill()


def _program(name: str) -> str:
    """Debian keeps the server's programs outside the PATH."""
    installed = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), key=lambda it: float(it.parts[-3]))
    return str(installed[-1]) if installed else name

"""A node that takes the same files from `covey feature push` and from sources."""

from __future__ import annotations

import contextlib
import itertools
import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.launcher import start_in
from support.manual import Shell
from support.topics.cluster import Covey

HEADER = ["card_id", "payment_id", "event_time"]
DAY = "2026-01-02"
_numbers = itertools.count()


@contextlib.contextmanager
def started(directory: Path) -> Iterator[Covey]:
    """A node with 1 GiB whose sources may read `directory`."""
    with Shell(directory) as shell:
        start_in(shell, 1, f"--init files --init-groups 1 --memory 1GiB --allow-source {directory}/lake")
        yield Covey(shell)


@dataclass
class Outcome:
    """What a command or a source reports."""

    accepted: int
    refused: int
    messages: str


class View:
    """A new view of payments with nullable columns, and a directory for its files."""

    def __init__(self, node: Covey, **columns: str) -> None:
        self.node, self.name = node, f"view_{next(_numbers)}"
        self.directory = node.shell.directory / "lake" / self.name
        self.directory.mkdir(parents=True)
        self._columns = ", ".join(columns)
        node.view(self.name, columns)

    def rows(self) -> list[tuple[Any, ...]]:
        return self.node.rows(self.name, self._columns)

    def values(self) -> list[Any]:
        """The values of the first column."""
        return [row[0] for row in self.rows()]

    def push(self, file: Path | str, *options: str, stdin: bytes = b"", code: int = 0) -> Outcome:
        shell = self.node.shell
        command = ["covey", "feature", "push", self.name, "--file", str(file), *options, "--output", "json"]
        done = subprocess.run(command, input=stdin, env=shell.environment, capture_output=True, check=False)
        assert done.returncode == code, done.stderr.decode()
        counts = json.loads(done.stdout or "{}")
        messages = (done.stdout + done.stderr).decode()
        return Outcome(counts.get("accepted", 0), counts.get("refused", 0), messages)

    def ingest(
        self, route: str, rows: int, refused: int = 0, rename: dict[str, str] | None = None
    ) -> Outcome:
        """Reads the directory by a push or by a source, and expects these counts."""
        if route == "push":
            options = [f"--rename={source}={target}" for source, target in (rename or {}).items()]
            outcome = self.push(self.directory, *options, code=int(rows == 0 and refused > 0))
            assert (outcome.accepted, outcome.refused) == (rows, refused), outcome.messages
            return outcome
        self.node.source(self.name, str(self.directory), rename=rename or {})
        status = self.node.wait(self.name, rows=rows, refused=refused)
        messages = [*status["warnings"], *self.node.reasons(self.name).values()]
        return Outcome(rows, refused, "\n".join(messages))

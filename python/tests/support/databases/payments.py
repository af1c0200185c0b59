"""A table of payments in PostgreSQL or SQLite, with its view and source."""

from __future__ import annotations

import itertools
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa

import covey
from support import launcher

from .drivers import driver_flags
from .postgres import USER, Postgres

START = datetime.now(timezone.utc).replace(second=0, microsecond=0) - timedelta(hours=3)
CARD = covey.Entity("card", {"card_id": "string"})
COLUMNS = [covey.Column("id", "int64"), covey.Column("amount", "float64", nullable=True, min=0)]
WINDOWS = [
    covey.Aggregate("amount", "sum", "1d", name="total"),
    covey.Aggregate("*", "count", "1d", name="payments"),
]
# ID, card, minutes after START, and amount.
Payment = tuple[int, str, int, float]
wait_for = partial(launcher.wait_for, timeout=180, poll=0.2)
_NUMBERS = itertools.count(1)


class Sqlite:
    def __init__(self, path: Path) -> None:
        self._path, self.address = path, f"sqlite://{path}"
        self.execute("PRAGMA journal_mode = WAL")

    def execute(self, sql: str) -> None:
        with closing(sqlite3.connect(self._path, timeout=60)) as connection:
            connection.executescript(sql)

    def rows(self, query: str) -> list[dict[str, Any]]:
        with closing(sqlite3.connect(self._path, timeout=60)) as connection:
            connection.row_factory = sqlite3.Row
            return [dict(row) for row in connection.execute(query)]

    @contextmanager
    def transaction(self, sql: str) -> Iterator[None]:
        """SQLite has one writer at a time, so the statements run at the end of the block."""
        yield
        self.execute(f"BEGIN; {sql}; COMMIT")


def node_options(directory: Path, server: Postgres) -> list[str]:
    """Allows a server, with the connections `shop` and `archive`, and the SQLite files in a directory."""
    path = directory / "connections.yaml"
    entry = f"address: '{server.address}', username: {USER}"
    path.write_text(f"shop: [{{{entry}}}]\narchive: [{{{entry}, options: -csearch_path=archive}}]")
    path.chmod(0o600)
    allowed = [f"--allow-source={it}" for it in (server.address, f"sqlite://{directory}")]
    return [*driver_flags().split(), *allowed, f"--connections={path}"]


class Payments:
    """The table has two cursors: `version` and `Changed At`."""

    def __init__(self, cluster: launcher.Cluster, database: Postgres | Sqlite) -> None:
        self.cluster, self.database, self.name = cluster, database, f"payments_{next(_NUMBERS)}"
        self.view = covey.FeatureView(self.name, CARD, COLUMNS, event_key="id", aggregates=WINDOWS)
        connection = "shop" if isinstance(database, Postgres) else ""
        self.source = covey.Source(
            self.name, self.name, database.address, every="1s", table=self.name, connection=connection
        )
        self.execute(
            "CREATE TABLE @ (id bigint PRIMARY KEY, card_id text, minute int, event_time timestamptz,"
            ' amount numeric, deleted boolean, version bigint, "Changed At" timestamptz)'
        )

    def execute(self, sql: str) -> None:
        """`@` stands for the table."""
        self.database.execute(sql.replace("@", self.name))

    def apply(self, **options: Any) -> None:
        if "query" in options:
            options |= {"table": "", "query": options["query"].replace("@", self.name)}
        self.source = replace(self.source, **options)
        service = covey.FeatureService(self.name, views=[self.name])
        launcher.eventually(lambda: self.cluster.client.apply(CARD, self.view, service, self.source))

    def run(self, *words: str) -> str:
        """Runs a command, and returns its notices and warnings."""
        return launcher.run(*words, on=self.cluster.nodes[0].endpoint).stderr

    def remove(self) -> None:
        launcher.run("source", "remove", self.name, on=self.cluster.nodes[0].endpoint, code=None)

    def upsert(self, *payments: Payment, deleted: bool = False) -> str:
        """The statements that write rows, all with the same new cursor values."""
        now = datetime.now(timezone.utc).isoformat(timespec="microseconds")
        rest = f"{deleted}, {next(_NUMBERS)}, '{now}'"
        return "; ".join(
            f"DELETE FROM {self.name} WHERE id = {key}; INSERT INTO {self.name} VALUES "
            f"({key}, '{card}', {minute}, '{START + timedelta(minutes=minute)}', {amount}, {rest})"
            for key, card, minute, amount in payments
        )

    def write(self, *payments: Payment, deleted: bool = False) -> None:
        self.execute(f"BEGIN; {self.upsert(*payments, deleted=deleted)}; COMMIT")

    def expected(self) -> list[Payment]:
        rows = self.database.rows(f"SELECT * FROM {self.name} WHERE NOT deleted AND amount >= 0")
        return sorted((it["id"], it["card_id"], it["minute"], it["amount"]) for it in rows)

    def history(self, view: str = "") -> list[dict[str, Any]]:
        frame = launcher.eventually(lambda: self.cluster.client.history(view or self.name))
        return sorted(pa.table(frame).to_pylist(), key=lambda it: it["id"])

    def stored(self, view: str = "") -> list[Payment]:
        minute = timedelta(minutes=1)
        return [
            (it["id"], it["card_id"], (it["event_time"] - START) / minute, it["amount"])
            for it in self.history(view)
        ]

    def status(self) -> Any:
        return launcher.eventually(
            lambda: launcher.cli(self.cluster.nodes[0].endpoint, "source", "show", self.name)
        )

    def converge(self, view: str = "") -> None:
        expected = self.expected()
        try:
            wait_for(lambda: self.stored(view), lambda rows: rows == expected)
        except AssertionError:
            assert self.stored(view) == expected, self.status()

    def wait_for_poll(self) -> None:
        """Changes row 0, and waits until the view has it."""
        row = (0, "probe", 0, next(_NUMBERS))
        self.write(row)
        wait_for(self.stored, lambda rows: row in rows)

    def settle(self) -> None:
        """Waits until the existing rows are no longer read. Afterwards the overlap outlasts any test."""
        self.write((-1, "probe", 0, 0))
        self.apply(overlap="1s")

        def misses_change() -> bool:
            amount = next(_NUMBERS)
            self.execute(f"UPDATE @ SET amount = {amount} WHERE id = -1")
            self.wait_for_poll()
            return (-1, "probe", 0, amount) not in self.stored()

        wait_for(misses_change, bool)
        self.apply(overlap="1h")
        self.write((-1, "probe", 0, 0))

"""The conformance suite: every driver that the reference marks as tested passes the same tests."""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pytest
from support.databases import duck
from support.databases.drivers import driver_flags
from support.databases.payments import Sqlite, wait_for
from support.databases.postgres import USER, Postgres, postgres
from support.launcher import Cluster
from support.manual import ROOT

import covey

DRIVERS = ["postgresql", "sqlite", "duckdb"]
HAS_DUCKDB = duck.LIBPYTHON.exists() and ".so" in duck.LIBPYTHON.name
# More than one batch.
ROWS = 40_000
START = datetime(2024, 1, 1, tzinfo=timezone.utc)
NUMBERS = itertools.count()


@dataclass
class Target:
    client: covey.Client
    database: Postgres | Sqlite | duck.Duck
    connection: str
    table: str

    def execute(self, sql: str) -> None:
        self.database.execute(sql.replace("@", self.table))

    def select(self, sql: str) -> list[tuple[Any, ...]]:
        return [tuple(it.values()) for it in self.database.rows(sql.replace("@", self.table))]

    def export(self, dataset: str = "sales", **options: Any) -> dict[str, Any]:
        connection = self.connection or None
        address = self.database.address
        return self.client.export_dataset(
            dataset, address, table=self.table, connection=connection, **options
        )

    def follow(self, **options: Any) -> None:
        key = covey.Entity("order_key", {"id": "int64"})
        view = covey.FeatureView(self.table, key, {"amount": "float64"}, event_key="id")
        options |= {"table": self.table, "connection": self.connection, "every": "1s"}
        self.client.apply(key, view, covey.Source(self.table, self.table, self.database.address, **options))

    def amounts(self) -> dict[int, float]:
        return {it["id"]: it["amount"] for it in pa.table(self.client.history(self.table)).to_pylist()}

    def wait_for(self, expected: dict[int, float]) -> None:
        wait_for(self.amounts, lambda it: it == expected)


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        server.execute("CREATE ROLE clerk LOGIN PASSWORD 'clerk'; GRANT ALL ON SCHEMA public TO clerk")
        yield server


@pytest.fixture(scope="module")
def cluster(server: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("drivers")
    connections = {
        "postgresql": [{"address": server.address, "username": USER}],
        "clerk": [{"address": server.address, "username": "clerk", "password": "clerk"}],
        "duckdb": [
            {"address": duck.Duck.address, "path": f"{directory}/shop.duckdb"}
            | {"autoinstall_known_extensions": "false"}
        ],
        "absent": [{"address": f"adbc+{it}://shop"} for it in ("databricks", "mysql")],
    }
    (directory / "connections").write_text(json.dumps(connections))
    addresses = [server.address, f"sqlite://{directory}", duck.Duck.address]
    addresses += [it["address"] for it in connections["absent"]]
    options = [f"--allow-{use}={it}" for it in addresses for use in ("source", "export")]
    options += [f"--allow-driver={it}={directory}/absent.so" for it in ("databricks", "mysql")]
    options += [*driver_flags().split(), f"--allow-driver=duckdb={duck.library()}"]
    with pytest.MonkeyPatch.context() as patch:
        # A time must not depend on the node's zone.
        patch.setenv("TZ", "Asia/Tokyo")
        if HAS_DUCKDB:
            patch.setenv("LD_PRELOAD", str(duck.LIBPYTHON))
        with Cluster(directory, *options, f"--connections={directory}/connections", nodes=1) as cluster:
            patch.undo()
            for name, rows in (("sales", ROWS), ("few", 2)):
                columns = {"id": range(rows), "price": [it + 0.5 for it in range(rows)], "tax": [7.0] * rows}
                times = {"ts": [START] * rows, "y": [it % 2 for it in range(rows)]}
                events = cluster.client.events(f"{name}_in", pa.table(columns | times), id="id", time="ts")
                events.training_set([events["price"], events["tax"]], label="y", name=name)
            yield cluster


@pytest.fixture(params=DRIVERS)
def target(cluster: Cluster, server: Postgres, request: pytest.FixtureRequest) -> Iterator[Target]:
    directory: Path = cluster.files.parent
    table = f"table_{next(NUMBERS)}"
    if request.param == "postgresql":
        yield Target(cluster.client, server, "postgresql", table)
    elif request.param == "sqlite":
        yield Target(cluster.client, Sqlite(directory / "shop.db"), "", table)
    elif HAS_DUCKDB:
        yield Target(cluster.client, duck.Duck(directory / "shop.duckdb"), "duckdb", table)
    else:
        pytest.skip("DuckDB's driver needs Python's shared library")
    if table in cluster.cli("source", "list"):
        cluster.cli("source", "remove", table)


def test_the_reference_marks_exactly_these_drivers_as_tested() -> None:
    page = (ROOT / "docs/reference/databases.md").read_text()
    assert re.findall(r"^\| `(\w+)` \|.*\| Tested[^|]*\|$", page, re.MULTILINE) == DRIVERS


def test_a_snapshot_follows_inserts_updates_and_deletes(target: Target) -> None:
    target.execute('CREATE TABLE @ ("ID" bigint, "Amount" float8, event_time timestamptz)')
    target.execute(f"INSERT INTO @ VALUES (1, 0.1, '{START}'), (2, 2, '{START}'), (3, 3, '{START}')")
    target.follow(mode="follow")
    target.wait_for({1: 0.1, 2: 2, 3: 3})
    target.execute('DELETE FROM @ WHERE "ID" = 3; UPDATE @ SET "Amount" = 9 WHERE "ID" = 2')
    target.wait_for({1: 0.1, 2: 9})
    assert set(pa.table(target.client.history(target.table))["event_time"].to_pylist()) == {START}


@pytest.mark.parametrize("kind", ["bigint", "timestamptz", "timestamp", "date"])
def test_a_cursor_finds_new_rows_and_skips_settled_ones(target: Target, kind: str) -> None:
    def value(days_ago: int) -> str:
        at = datetime.now(timezone.utc) - timedelta(days=days_ago)
        values = {
            "bigint": int(at.timestamp() * 1e6),
            "timestamp": at.replace(tzinfo=None),
            "date": at.date(),
        }
        return f"'{values.get(kind, at)}'"

    target.execute(f'CREATE TABLE @ (id bigint, amount float8, event_time timestamptz, "CHANGED" {kind})')
    target.execute(f"INSERT INTO @ VALUES (1, 0, '{START}', {value(9)}), (2, 0, '{START}', {value(0)})")
    target.follow(cursor="changed", overlap="2s")
    amounts = itertools.count(1)

    def change_recent_row(amount: float) -> None:
        target.execute(f'UPDATE @ SET amount = {amount}, "CHANGED" = {value(0)} WHERE id = 2')
        wait_for(target.amounts, lambda it: it.get(2) == amount)

    def misses_old_row() -> bool:
        amount = next(amounts)
        target.execute(f"UPDATE @ SET amount = {amount} WHERE id = 1")
        change_recent_row(amount)
        # The rows of a poll are not stored atomically. They all are once a later poll has stored one.
        change_recent_row(amount + 0.5)
        return target.amounts()[1] != amount

    wait_for(misses_old_row, bool)
    # With a date, these all have the value of a row that was read more than an overlap ago.
    for _ in range(4):
        assert misses_old_row()


def test_polls_without_a_new_integer_cursor_skip_settled_rows(target: Target) -> None:
    target.execute("CREATE TABLE @ (id bigint, amount float8, event_time timestamptz, revision integer)")
    # As strings, 9 would be the larger revision. The row without one is read at every poll.
    rows = f"(1, 0, '{START}', 9), (2, 0, '{START}', 10), (3, 0, '{START}', NULL)"
    target.execute(f"INSERT INTO @ VALUES {rows}")
    target.follow(cursor="revision", overlap="1s")
    amounts = itertools.count(1)

    def wait_for_poll() -> None:
        amount = next(amounts)
        target.execute(f"UPDATE @ SET amount = {amount} WHERE id = 3")
        wait_for(target.amounts, lambda it: it.get(3) == amount)

    def misses_old_row() -> bool:
        amount = next(amounts)
        target.execute(f"UPDATE @ SET amount = {amount} WHERE id = 1")
        wait_for_poll()
        wait_for_poll()
        return target.amounts()[1] != amount

    wait_for(misses_old_row, bool)
    for _ in range(2):
        assert misses_old_row()

    target.execute("UPDATE @ SET amount = -1, revision = 2")
    target.wait_for({1: -1, 2: -1, 3: -1})


def test_an_export_creates_its_table_and_reports_what_it_did(target: Target) -> None:
    assert target.export() == {"rows_written": ROWS, "rows_deleted": 0, "skipped": None}
    assert target.select("SELECT id, price, tax FROM @ ORDER BY id") == [
        (it, it + 0.5, 7) for it in range(ROWS)
    ]
    assert target.export("few", replace=True) == {"rows_written": 2, "rows_deleted": ROWS, "skipped": None}
    with pytest.warns(UserWarning, match="nothing was written"):
        again = target.export(replace=True)
    assert again["rows_written"] == 0
    assert "already exported" in again["skipped"]
    assert target.select("SELECT id FROM @ ORDER BY id") == [(0,), (1,)]


@pytest.mark.parametrize("target", ["duckdb"], indirect=True)
def test_an_export_has_released_the_file_when_it_returns(target: Target) -> None:
    assert isinstance(target.database, duck.Duck)
    target.export("few")
    duckdb.connect(target.database.path).close()


def test_an_export_matches_columns_by_name(target: Target) -> None:
    columns = (
        "y bigint, note text DEFAULT 'new', \"TAX\" float8, price float8, event_time timestamptz, id int"
    )
    target.execute(f"CREATE TABLE @ ({columns})")
    target.export("few")
    found = target.select('SELECT id, price, "TAX", y, note FROM @ ORDER BY id')
    assert found == [(0, 0.5, 7, 0, "new"), (1, 1.5, 7, 1, "new")]


def test_a_failed_export_leaves_the_old_rows(target: Target) -> None:
    columns = f"id bigint CHECK (id < {ROWS - 1}), price float8, tax float8, y bigint, event_time timestamptz"
    target.execute(f"CREATE TABLE @ ({columns}); INSERT INTO @ (id) VALUES (-1)")
    with pytest.raises(covey.InvalidError, match=r"(?i)check constraint"):
        target.export(replace=True)
    assert target.select("SELECT id FROM @") == [(-1,)]


@pytest.mark.parametrize("target", ["duckdb"], indirect=True)
def test_an_export_neither_rounds_a_number_nor_shifts_a_time(target: Target) -> None:
    target.execute("CREATE TABLE @ (id int, price int, tax int, y int, event_time timestamp)")
    with pytest.raises(covey.InvalidError, match=r"column `price`.*not an integer"):
        target.export()
    target.execute("ALTER TABLE @ ALTER price TYPE double")
    target.export("few")
    assert target.select("SELECT DISTINCT tax, event_time FROM @") == [(7, START.replace(tzinfo=None))]


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
def test_an_export_is_one_statement_also_under_row_level_security(target: Target) -> None:
    target.execute("""
        CREATE SCHEMA @; CREATE TABLE @.statements (n int);
        CREATE TABLE @.covey_exports (table_name text, run text, row_count bigint);
        CREATE FUNCTION @.count() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO @.statements VALUES (1); RETURN NULL; END';
        CREATE TABLE @.rows (id bigint, price float8, tax float8, y bigint, event_time timestamptz);
        CREATE TRIGGER count AFTER INSERT ON @.rows EXECUTE FUNCTION @.count();
        ALTER TABLE @.rows ENABLE ROW LEVEL SECURITY; CREATE POLICY taxed ON @.rows USING (tax > 0);
        GRANT ALL ON SCHEMA @ TO clerk; GRANT ALL ON ALL TABLES IN SCHEMA @ TO clerk""")
    for statements, connection in enumerate(["postgresql", "clerk"], start=1):
        address = target.database.address
        target.client.export_dataset("sales", address, table=f"{target.table}.rows", connection=connection)
        target.execute("DELETE FROM @.covey_exports")
        assert target.select("SELECT count(*) FROM @.statements") == [(statements,)]
        assert target.select("SELECT count(*) FROM @.rows") == [(statements * ROWS,)]


def test_an_export_that_a_driver_cannot_do_is_rejected_before_it_is_loaded(cluster: Cluster) -> None:
    for driver, table, reason in [
        ("databricks", "a", "no transactions"),
        ("mysql", "b.a", "ignores the schema"),
    ]:
        with pytest.raises(covey.InvalidError, match=reason):
            cluster.client.export_dataset("few", f"adbc+{driver}://shop", table=table, connection="absent")

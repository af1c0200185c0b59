"""Training sets and batch predictions reach real PostgreSQL and SQLite tables exactly once."""

from __future__ import annotations

import json
import sqlite3
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.databases.drivers import driver_flags, library
from support.databases.postgres import Postgres, postgres
from support.launcher import Cluster, cli, enable_auth, eventually, run, running, wait_for
from support.manual import block, commands

import covey

PAGE, DOCUMENTED = "docs/guides/databases.md#writing-to-a-database", "postgresql://db:5432/shop"
SECRET = "hunter2 &@/%'"
START = datetime(2026, 1, 1, tzinfo=timezone.utc)
# More than one batch.
ROWS = 30_000
DEFINITIONS = """
{kind: Entity, name: card, join_keys: [{name: card_id, type: int64}]}
---
{kind: FeatureView, name: cards, entity: card, columns: [{name: age, type: float64}]}
---
{kind: FeatureService, name: fraud, views: [{view: cards, features: [age]}]}
"""


@dataclass
class Setup:
    cluster: Cluster
    server: Postgres

    def run(self, command: str, *, code: int | None = 0, node: int = 0) -> str:
        on = self.cluster.nodes[node].endpoint
        result = run(*command.split(), on=on, code=code, directory=self.cluster.files)
        return result.stdout + result.stderr

    def export(
        self, table: str, *, code: int | None = 0, node: int = 0, output: str = "dataset export fraud@1"
    ) -> str:
        return self.run(
            f"{output} --to {self.server.address} --connection shop --table {table}", code=code, node=node
        )

    def keys(self, table: str) -> list[int]:
        return [int(it) for it in self.server.execute(f"SELECT card_id FROM {table} ORDER BY 1").split()]

    def wait_for_blocked(self, sessions: int) -> None:
        query = "SELECT count(*) FROM pg_locks WHERE NOT granted"
        wait_for(lambda: int(self.server.execute(query)), lambda it: it == sessions, poll=0.1)

    def create(self, table: str, key: str = "bigint") -> None:
        columns = f"fraud boolean, cards__age float8, at timestamptz, card_id {key}, note text DEFAULT 'new'"
        self.server.execute(f"SET ROLE writer; CREATE TABLE {table} ({columns})")


def sqlite_rows(path: Path, query: str) -> list[Any]:
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(query).fetchall()


def node_options(directory: Path, server: Postgres) -> list[str]:
    entry = {"address": server.address, "username": "writer", "password": SECRET}
    connections = {
        "shop": [entry],
        "granted": [entry | {"projects": "risk"}],
        "wrong": [entry | {"password": "hunter3"}],
        "broken": [entry | {"sslnothing": "hunter4"}],
        "other": [{"address": "adbc+other://a", "uri": f"file:{directory}/other.db"}],
    }
    (directory / "connections").write_text(json.dumps(connections))
    allowed = [server.address, f"sqlite://{directory}/files", "adbc+other://a", "adbc+unlisted://a"]
    return [f"--connections={directory}/connections", *(f"--allow-export={it}" for it in allowed)]


def build(on: str, directory: Path, rows: int, *flags: str, definitions: str = DEFINITIONS) -> None:
    """Builds `fraud@1`. The first 100 cards have an age."""
    (directory / "definitions.yaml").write_text(definitions)
    cards = {"card_id": range(100), "age": [it / 7 for it in range(100)], "event_time": [START] * 100}
    pq.write_table(pa.table(cards), directory / "cards.parquet")
    times = [START + timedelta(microseconds=it + 1) for it in range(rows)]
    spine = {"card_id": range(rows), "at": times, "fraud": [it % 3 == 0 for it in range(rows)]}
    pq.write_table(pa.table(spine), directory / "spine.parquet")
    for command in (
        "apply -f definitions.yaml",
        "feature push cards --file cards.parquet",
        "dataset build fraud --service fraud --spine-file spine.parquet --timestamp at --label fraud",
    ):
        run(*command.split(), *flags, on=on, directory=directory)


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        server.execute(
            f"CREATE ROLE writer LOGIN PASSWORD $${SECRET}$$; GRANT ALL ON SCHEMA public TO writer"
        )
        # An export must not depend on the default.
        server.execute("ALTER ROLE writer SET default_transaction_isolation = 'repeatable read'")
        yield server


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory, server: Postgres) -> Iterator[Setup]:
    directory = tmp_path_factory.mktemp("exports")
    drivers = [*driver_flags().split(), f"--allow-driver=other={library('sqlite')}"]
    with Cluster(
        directory, *drivers, *node_options(directory, server), nodes=3, replication_factor=3
    ) as cluster:
        shop = Setup(cluster, server)
        build(cluster.nodes[0].endpoint, cluster.files, ROWS)
        shop.run(
            "train --dataset fraud --algorithm logistic_regression --model fraud --alias champion --wait"
        )
        shop.run("deploy fraud --model fraud --alias champion")
        pq.write_table(pa.table({"card_id": [1, 2, 3]}), cluster.files / "april.parquet")
        yield shop


def test_the_guide_writes_each_row_once(shop: Setup) -> None:
    files, server = shop.cluster.files, shop.server
    definition = block(PAGE, "yaml", "BatchPrediction").replace(DOCUMENTED, server.address)
    (files / "april.yaml").write_text(definition)
    shop.run("apply -f april.yaml")
    assert shop.keys("scores") == [1, 2, 3]
    for command in [*commands(PAGE), "apply -f april.yaml"] * 2:
        shop.run(command.removeprefix("covey ").replace(DOCUMENTED, server.address))
    shop.cluster.client.export_predictions("april", server.address, table="public.scores", connection="shop")
    expected = shop.cluster.client.scan_predictions("april").to_table().to_pylist()
    for table in ("scores", "latest_scores"):
        rows = server.rows(f"SELECT * FROM {table} ORDER BY card_id")
        assert [row.pop("covey_run").split("/")[0] for row in rows] == ["april"] * 3
        assert rows == expected
    micros = f"extract(epoch FROM at - '{START}') * 1000000 AS at"
    assert server.rows(f"SELECT card_id, cards__age AS age, fraud, {micros} FROM examples ORDER BY 1") == [
        {"card_id": it, "age": it / 7 if it < 100 else None, "fraud": it % 3 == 0, "at": it + 1}
        for it in range(ROWS)
    ]


def test_runs_are_told_apart_and_a_late_retry_replaces_nothing(shop: Setup) -> None:
    for job in ("one", "two", "three"):
        shop.run(f"predict fraud --file april.parquet --id {job} --to {job}.parquet")

    def runs_after(job: str, flag: str = "") -> list[str]:
        shop.export(f"runs {flag}", output=f"job export {job}")
        return shop.server.execute(
            "SELECT split_part(covey_run, '/', 1) FROM runs WHERE card_id = 1 ORDER BY 1"
        ).split()

    assert runs_after("one") == ["one"]
    assert runs_after("two") == ["one", "two"]
    assert runs_after("three", "--replace") == ["three"]
    assert runs_after("one", "--replace") == ["three"]
    shop.server.execute("DROP TABLE runs")
    assert runs_after("one") == ["one"]


def test_values_of_each_type_arrive_unchanged(shop: Setup) -> None:
    moment = datetime(1969, 12, 31, 23, 59, 59, 5, tzinfo=timezone.utc)
    # The input, PostgreSQL's value as JSON, and SQLite's value.
    cases: dict[str, tuple[Any, Any, Any]] = {
        "large": (2**63 - 1,) * 3,
        "Odd name": ("007 'é'",) * 3,
        "flag": (True, True, 1),
        "raw": (b"\0\xff", "\\x00ff", b"\0\xff"),
        "day": (date(1969, 1, 2), "1969-01-02", "1969-01-02"),
        "moment": (moment, moment.isoformat(), moment.isoformat()),
        "amount": (Decimal("-10000.25"), -10000.25, "-10000.25"),
        "numbers": ([0.1, None], [0.1, None], "[0.1,null]"),
        "words": (['a"b', "1"], ['a"b', "1"], '["a\\"b","1"]'),
    }
    files = shop.cluster.files
    columns = {name: [case[0], None] for name, case in cases.items()}
    pq.write_table(pa.table({"card_id": [1, 2], **columns}), files / "types.parquet")
    shop.run(
        f"predict fraud --file types.parquet --id types --export-to sqlite://{files}/types.db --table types"
    )
    shop.export("types", output="job export types")
    names = ", ".join(f'"{name}"' for name in cases)
    query, nulls = f"SELECT {names} FROM types ORDER BY card_id", (None,) * len(cases)
    _, in_postgres, in_sqlite = zip(*cases.values(), strict=True)
    assert [tuple(row.values()) for row in shop.server.rows(query)] == [in_postgres, nulls]
    assert sqlite_rows(files / "types.db", query) == [in_sqlite, nulls]


def test_an_existing_table_gets_all_rows_or_none(shop: Setup) -> None:
    for kind in ("float8", "money", "timestamp", "text"):
        shop.create(f"as_{kind}", kind)
        assert "`card_id` has another type" in shop.export(f"as_{kind}", code=1)
    shop.create("checked", f"integer CONSTRAINT low CHECK (card_id < {ROWS - 1})")
    shop.server.execute("INSERT INTO checked (card_id) VALUES (-1)")
    assert "check constraint" in shop.export("checked --replace", code=1)
    assert shop.keys("checked") == [-1]
    shop.server.execute("ALTER TABLE checked DROP CONSTRAINT low, DROP cards__age")
    assert "no column `cards__age`" in shop.export("checked", code=1)
    shop.server.execute("ALTER TABLE checked ADD cards__age float8")
    shop.export("checked")
    assert shop.keys("checked WHERE note = 'new'") == list(range(-1, ROWS))


def test_concurrent_first_exports_write_once(shop: Setup) -> None:
    shop.server.execute("CREATE SCHEMA fresh AUTHORIZATION writer")
    file = shop.cluster.files / "race.db"

    def to_sqlite(node: int) -> str:
        return shop.run(
            f"dataset export fraud --to sqlite://{file} --table {'Race' if node else 'race'}", node=node
        )

    def to_postgres(node: int) -> str:
        return shop.export("fresh.race", node=node)

    with ThreadPoolExecutor() as pool:
        for export in (to_sqlite, to_postgres):
            assert sum("already exported" in it for it in pool.map(export, range(3))) == 2
    assert shop.keys("fresh.race") == list(range(ROWS))
    assert sqlite_rows(file, "SELECT card_id FROM race ORDER BY 1") == [(it,) for it in range(ROWS)]


@pytest.mark.parametrize("victim", ["node", "cluster", "database"])
@pytest.mark.parametrize("phase", ["insert", "commit"])
def test_a_retry_after_a_crash_writes_once(shop: Setup, victim: str, phase: str) -> None:
    """A trigger pauses the export. A paused commit succeeds after its node has died."""
    table, server, nodes = f"{victim}_{phase}", shop.server, shop.cluster.nodes
    shop.create(table)
    server.execute(f"""
        CREATE OR REPLACE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER pause AFTER INSERT ON {table}
            INITIALLY {"DEFERRED" if phase == "commit" else "IMMEDIATE"}
            FOR EACH ROW WHEN (NEW.card_id = {ROWS - 1}) EXECUTE FUNCTION pause()""")
    with ThreadPoolExecutor() as pool, server.transaction("SELECT pg_advisory_xact_lock(1)"):
        first = pool.submit(shop.export, table, code=None, node=1)
        shop.wait_for_blocked(1)
        if victim == "database":
            server.kill()
            server.start()
        else:
            victims = nodes if victim == "cluster" else [nodes[1]]
            for node in victims:
                node.kill()
            for node in victims:
                node.start()
            for node in victims:
                node.wait_until_ready()
        assert "exported to" not in first.result()
        assert shop.keys(table) == []
        retry = pool.submit(eventually, lambda: shop.export(table, node=2))
        if victim != "database":
            shop.wait_for_blocked(2)
    assert ("already exported" in retry.result()) == (phase == "commit" and victim != "database")
    assert shop.keys(table) == list(range(ROWS))


def test_a_killed_client_cancels_the_running_statement(shop: Setup) -> None:
    shop.create("canceled")
    node = shop.cluster.nodes[0]
    words = f"dataset export fraud --to {shop.server.address} --connection shop --table canceled".split()
    with shop.server.transaction("LOCK canceled IN SHARE MODE"):
        with subprocess.Popen([node.binary, *words, "--endpoint", node.endpoint]) as client:
            try:
                shop.wait_for_blocked(1)
            finally:
                client.kill()
        shop.wait_for_blocked(0)
    assert "already" not in shop.export("canceled")
    assert shop.keys("canceled") == list(range(ROWS))


def test_another_driver_takes_its_database_from_the_connection(shop: Setup) -> None:
    for _ in range(2):
        shop.cluster.client.export_dataset("fraud", "adbc+other://a", table="examples", connection="other")
    found = sqlite_rows(shop.cluster.files.parent / "other.db", "SELECT card_id FROM examples ORDER BY 1")
    assert found == [(it,) for it in range(ROWS)]


def test_invalid_destinations_are_rejected_without_secrets(shop: Setup, tmp_path: Path) -> None:
    address, files = shop.server.address, shop.cluster.files
    (files / "link").symlink_to(tmp_path)
    for location, table, connection, expected in [
        (address, None, None, "required for a database"),
        (address, "a;b", "shop", "SCHEMA.TABLE"),
        (address, "covey_exports", "shop", "reserved"),
        (address, "a" * 64, "shop", "63 bytes"),
        (address, "a", "wrong", "password authentication failed"),
        (address, "a", "broken", "sslnothing"),
        (address, "a", "other", "has no entry"),
        (f"{address}?password=hunter5", "a", "shop", "without credentials"),
        (f"{address}2", "a", "shop", "--allow-export"),
        (f"sqlite://{files}/link/a.db", "a", None, "--allow-export"),
        ("adbc+unlisted://a", "a", "other", "--allow-driver"),
    ]:
        with pytest.raises((covey.InvalidError, covey.PermissionDeniedError), match=expected) as raised:
            shop.cluster.client.export_dataset("fraud", location, table=table, connection=connection)
        assert "hunter" not in str(raised.value)
    assert not list(tmp_path.iterdir())
    assert not any("hunter" in node.log() for node in shop.cluster.nodes)
    assert "--export-to" in shop.run("predict fraud --file april.parquet --to a.parquet --table a", code=2)


def test_a_project_needs_the_location_the_connection_and_the_pii(server: Postgres, tmp_path: Path) -> None:
    drivers = [
        f"--allow-driver=postgresql={library('postgresql')}",
        f"--allow-driver=sqlite={tmp_path}/missing.so",
    ]
    with running(tmp_path / "node", *drivers, *node_options(tmp_path, server)) as node:
        on, project = node.endpoint, "--project=risk"
        (tmp_path / "project.yaml").write_text(
            json.dumps({"kind": "Project", "name": "risk", "locations": [server.address]})
        )
        run("apply", "-f", tmp_path / "project.yaml", on=on)
        build(on, tmp_path, 5, project, definitions=DEFINITIONS.replace("float64", "float64, pii: true"))
        admin, scientist = (
            cli(on, "token", "create", role, "--role", role, project)["token"]
            for role in ("admin", "scientist")
        )
        root = enable_auth(on)["root"]

        def export(token: str, *flags: str, to: str = server.address) -> str:
            words = f"dataset export fraud --to {to} --table risky --token {token}".split()
            return run(*words, project, *flags, on=on, code=None).stderr

        file = f"sqlite://{tmp_path}/files/a.db"
        assert "outside the `locations`" in export(admin, to=file)
        assert "driver cannot be loaded" in export(root, to=file)
        assert "it is required" in export(admin)
        assert "may not use connection" in export(admin, "--connection=shop")
        assert "may not read" in export(scientist, "--connection=granted")
        assert server.execute("SELECT to_regclass('risky')") == ""
        assert "exported to" in export(admin, "--connection=granted")
        assert server.execute("SELECT count(cards__age) FROM risky") == "5"
        recorded = f"{server.address} table risky"
        assert cli(on, "dataset", "show", "fraud", project, "--token", admin)["exports"] == [recorded]
        assert recorded in json.dumps(
            cli(on, "audit", "list", "--operation=export", project, "--token", root)
        )

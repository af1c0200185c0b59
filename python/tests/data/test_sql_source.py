"""Database sources, with PostgreSQL, SQLite and their ADBC drivers."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import date, datetime, timezone
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from support import launcher
from support.databases.drivers import library
from support.databases.payments import CARD, COLUMNS, START, Payments, Sqlite, node_options, wait_for
from support.databases.postgres import Postgres, postgres
from support.guide_pages import files
from support.launcher import Cluster
from support.manual import Shell, block, commands

import covey

GUIDE = "docs/guides/databases.md#ingesting-from-a-database"
BOTH_DATABASES = pytest.mark.parametrize("table", ["postgresql", "sqlite"], indirect=True)
BOTH_MODES = pytest.mark.parametrize(
    "mode", [{"cursor": "version"}, {"mode": "follow"}], ids=["cursor", "follow"]
)


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


@pytest.fixture(scope="module")
def cluster(server: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("sql")
    with Cluster(directory, *node_options(directory, server), "--memory=512MiB", nodes=1) as cluster:
        yield cluster


@pytest.fixture
def table(cluster: Cluster, server: Postgres, request: pytest.FixtureRequest) -> Iterator[Payments]:
    is_sqlite = getattr(request, "param", "") == "sqlite"
    table = Payments(cluster, Sqlite(cluster.files / "shop.db") if is_sqlite else server)
    yield table
    table.remove()


def wait_for_trouble(table: Payments, text: str) -> None:
    assert wait_for(table.status, lambda it: text in it["trouble"])["state"] == "stopped"
    endpoint = table.cluster.nodes[0].endpoint
    assert f"covey source show {table.name}" in str(launcher.cli(endpoint, "doctor"))


def letters(table: Payments) -> Any:
    return launcher.cli(table.cluster.nodes[0].endpoint, "feature", "dead-letters", table.name)


def declare(table: Payments, **types: str) -> None:
    columns = [covey.Column(name, kind, nullable=True) for name, kind in types.items()]
    table.view = replace(table.view, columns=[*COLUMNS, *columns])


def fill(table: Payments, rows: int) -> None:
    table.execute(
        f"INSERT INTO @ WITH RECURSIVE g(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM g WHERE i < {rows})"
        f" SELECT i, 'c' || i % 100, 0, '{START}', i, false, 0, NULL FROM g"
    )


def test_the_guide_serves_a_feature(shell: Shell, server: Postgres) -> None:
    server.execute(block(GUIDE, "sql", "CREATE TABLE"))
    server.execute("CREATE USER covey PASSWORD 'change-me'; GRANT SELECT ON orders TO covey")
    shell.environment["COVEY_API_LISTEN"] = shell.localize("127.0.0.1:7400")
    shell.environment["COVEY_PEER_LISTEN"] = shell.localize("127.0.0.1:7401")
    (shell.directory / "drivers").symlink_to(library("postgresql").parents[1])
    for name, text in files(GUIDE).items():
        shell.write(name, text.replace("postgresql://db:5432/shop", server.address))
    start, apply, status, read, reread = commands(GUIDE)
    shell.run(start.replace("postgresql://db:5432/shop", server.address))
    shell.run(apply)
    shell.wait_for(read, "55.5")
    assert "running" in shell.run(status)
    shell.run(reread)
    assert "55.5" in shell.run(read)


@BOTH_MODES
def test_rereading_repeats_no_row_dead_letter_or_count(table: Payments, mode: dict[str, str]) -> None:
    table.write((1, "a", 0, 5), (2, "a", 1, -1))
    table.apply(**mode)
    table.converge()
    table.write((3, "a", 2, -1))
    table.wait_for_poll()
    wait_for(table.status, lambda it: it["rows"] == 2)
    table.cluster.restart()
    for amount in (6, 5):
        table.write((1, "a", 0, amount))
        table.converge()
    status = wait_for(table.status, lambda it: it["corrected"] >= 2)
    assert (status["rows"], status["corrected"], status["refused"], len(letters(table))) == (4, 2, 2, 2)


def test_a_correction_does_not_change_past_reads(table: Payments) -> None:
    table.write((1, "a", 0, 5))
    before = datetime.now(timezone.utc)
    table.apply(cursor="version")
    table.converge()
    table.write((1, "a", 0, 7), (2, "a", 1, 1))
    table.converge()
    for time, total in ((before, 5), (None, 8)):
        features = table.cluster.client.features(table.name, {"card_id": ["a"]}, time=time)
        assert pa.table(features)[f"{table.name}__total"].to_pylist() == [total]


@BOTH_DATABASES
def test_null_future_and_tied_cursors_hide_no_row(table: Payments) -> None:
    table.write((1, "a", 0, 1), (2, "a", 0, 2))
    table.execute("""UPDATE @ SET "Changed At" = '2999-01-01T00:00:00Z' WHERE id = 1""")
    table.apply(cursor="Changed At")
    table.settle()
    table.write((3, "a", 0, 3))
    table.converge()
    table.execute('UPDATE @ SET amount = 9, "Changed At" = NULL WHERE id = 2')
    table.execute("UPDATE @ SET amount = 9 WHERE id = 3")
    table.converge()
    assert "in the future" in str(table.status())


def test_another_connection_is_read_from_its_beginning(table: Payments) -> None:
    table.apply(cursor="version")
    table.settle()
    table.execute("CREATE SCHEMA archive; CREATE TABLE archive.@ AS SELECT * FROM @")
    table.execute(f"INSERT INTO archive.@ VALUES (7, 'old', 0, '{START}', 1, false, 0, NULL)")
    table.apply(connection="archive")
    wait_for(table.stored, lambda rows: (7, "old", 0, 1) in rows)


@pytest.mark.parametrize("table", ["sqlite"], indirect=True)
def test_a_broken_symlink_is_not_followed(table: Payments) -> None:
    path = Path(table.database.address.removeprefix("sqlite://"))
    link = path.with_suffix(".link")
    link.symlink_to(f"missing/../{path.name}")
    table.apply(address=f"sqlite://{link}", mode="follow")
    wait_for(table.status, lambda it: "broken symlink" in it["trouble"])


@pytest.mark.parametrize("table", ["sqlite"], indirect=True)
def test_sqlite_timestamps_may_mix_separators(table: Payments) -> None:
    table.apply(cursor="Changed At")
    table.settle()
    table.execute(f"INSERT INTO @ VALUES (7, 'a', 0, '{START}', 1, false, 0, datetime('now', '+1 second'))")
    table.converge()


def test_an_early_row_is_stored_once_it_is_within_the_tolerance(table: Payments) -> None:
    table.apply(mode="follow")
    table.wait_for_poll()
    table.execute("INSERT INTO @ VALUES (7, 'a', 0, now() + '1h 5s', 1, false, 0, NULL)")
    wait_for(table.status, lambda it: it["rows"] == 2)
    wait_for(lambda: letters(table), lambda it: not it)


def test_an_ip_address_has_no_netmask(table: Payments) -> None:
    declare(table, ip="string", ips="list(string)")
    table.write((1, "a", 0, 1))
    table.apply(query="SELECT *, inet '10.0.0.1' ip, '{::1,10.0.0.1/8}'::inet[] ips FROM @", mode="follow")
    table.converge()
    assert [(it["ip"], it["ips"]) for it in table.history()] == [("10.0.0.1", ["::1", "10.0.0.1/8"])]


def test_a_cursor_without_a_zone_is_compared_as_stored(table: Payments) -> None:
    query = """SELECT *, "Changed At" AT TIME ZONE 'America/Lima' AS local FROM @ -- no zone"""
    table.apply(query=query, cursor="local", file_options={"timezone": "America/Lima"})
    table.settle()
    table.converge()


@BOTH_DATABASES
def test_a_restarted_sequence_is_read_from_its_beginning(table: Payments) -> None:
    table.apply(cursor="version")
    table.settle()
    table.execute("UPDATE @ SET version = 0, amount = 77")
    table.converge()


@BOTH_MODES
def test_the_latest_of_rows_with_one_key_wins(table: Payments, mode: dict[str, str]) -> None:
    table.write((1, "a", 9, 1), (2, "a", 3, 2))
    table.view = replace(table.view, event_key="card_id")
    table.apply(**mode)
    wait_for(table.status, lambda it: it["rows"] and "make the key unique" in str(it))
    assert table.stored() == [(1, "a", 9, 1)]


def test_only_snapshots_delete_missing_and_foreign_rows(table: Payments) -> None:
    table.write((1, "a", 0, 1), (2, "a", 0, 2))
    table.apply(cursor="version")
    table.converge()
    table.cluster.client.push(table.name, {"id": [9], "card_id": "z", "event_time": START, "amount": 1})
    table.execute("DELETE FROM @ WHERE id = 1")
    table.wait_for_poll()
    assert [row[0] for row in table.stored()] == [0, 1, 2, 9]
    table.apply(snapshot_every="2s")
    table.converge()
    table.execute("DELETE FROM @")
    table.converge()


def test_a_result_that_is_cut_off_deletes_nothing(table: Payments) -> None:
    """The table is larger than a batch and than a sort in memory."""
    fill(table, 60_000)
    table.apply(mode="follow", every="1d")
    assert wait_for(table.status, lambda it: it["rows"])["rows"] == 60_000
    cut = "CASE WHEN id = 50000 THEN pg_terminate_backend(pg_backend_pid()) ELSE true END"
    table.apply(query=f"SELECT * FROM @ WHERE {cut}")
    wait_for_trouble(table, "connection")
    table.execute("DELETE FROM @ WHERE id % 10000 = 1; UPDATE @ SET amount = 0 WHERE id % 10000 = 2")
    table.apply(query="SELECT * FROM @ ORDER BY id; -- that's all")
    status = wait_for(table.status, lambda it: it["deleted"])
    assert (status["rows"], status["deleted"], status["corrected"]) == (60_012, 6, 6)
    assert table.stored() == table.expected()


def test_an_interrupted_load_is_completed(table: Payments) -> None:
    fill(table, 3_000)
    declare(table, note="string")
    query = "SELECT *, repeat('x', 1000) AS note FROM @"
    table.apply(cursor="version", every="1d", query=f"{query} WHERE 1 / (id - 2900) < 2")
    wait_for_trouble(table, "division by zero")
    assert 0 < len(table.stored()) < 3_000
    table.write((1, "c1", 0, 0))
    table.apply(query=query)
    assert wait_for(table.status, lambda it: it["rows"])["rows"] == 3_000
    assert table.stored() == table.expected()


@BOTH_DATABASES
def test_a_missing_column_stops_the_source_and_loses_nothing(table: Payments) -> None:
    table.write((1, "a", 0, 1))
    table.write((2, "a", 0, 2), deleted=True)
    table.apply(cursor="version")
    table.converge()
    for column in ("amount", "deleted", "version"):
        table.execute(f"ALTER TABLE @ RENAME {column} TO other")
        wait_for_trouble(table, f"column `{column}`")
        assert table.stored() == [(1, "a", 0, 1)]
        table.execute(f"ALTER TABLE @ RENAME other TO {column}")
    table.wait_for_poll()
    wait_for(table.status, lambda it: it["state"] == "running")


def test_a_source_resumes_after_an_outage_an_edit_and_a_restore(table: Payments, server: Postgres) -> None:
    table.write((1, "a", 0, 1), (2, "b", 0, 2))
    table.apply(cursor="version", query="SELECT * FROM @ WHERE card_id <> 'b'")
    table.settle()
    server.kill()
    try:
        wait_for_trouble(table, "the database connection failed")
    finally:
        server.start()
    table.apply(query="SELECT * FROM @")
    table.converge()
    table.settle()
    table.execute("UPDATE @ SET amount = 3 WHERE id = 1")
    table.cluster.back_up_and_restore()
    table.converge()


def test_polls_share_a_connection_until_it_ends(table: Payments) -> None:
    declare(table, backend="int64")
    table.apply(mode="follow", query="SELECT *, pg_backend_pid() AS backend FROM @")

    def backend() -> int:
        table.wait_for_poll()
        return int(table.history()[0]["backend"])

    shared, _ = wait_for(lambda: (backend(), backend()), lambda it: it[0] == it[1])
    table.execute(f"SELECT pg_terminate_backend({shared})")
    assert backend() != shared


def test_a_type_that_is_newer_than_the_connection_is_read(table: Payments) -> None:
    declare(table, tags="list(string)")
    table.execute("ALTER TABLE @ ADD tags text[] DEFAULT '{a,b}'")
    table.apply(mode="follow")
    table.wait_for_poll()
    table.execute("CREATE TYPE tag AS ENUM ('c'); ALTER TABLE @ DROP tags, ADD tags tag[] DEFAULT '{c,c}'")
    table.wait_for_poll()
    assert (table.history()[0]["tags"], table.status()["refused"]) == (["c", "c"], 0)


def test_a_missing_driver_is_reported(tmp_path: Path) -> None:
    options = (f"--allow-driver=sqlite={tmp_path}/missing.so", f"--allow-source=sqlite://{tmp_path}")
    with Cluster(tmp_path, *options, nodes=1) as cluster:
        table = Payments(cluster, Sqlite(tmp_path / "shop.db"))
        table.apply(cursor="version")
        wait_for_trouble(table, "driver cannot be loaded")


@BOTH_MODES
def test_a_stored_stream_moves_an_event_to_its_new_entity(table: Payments, mode: dict[str, str]) -> None:
    event = covey.Entity("payment", {"id": "int64"})
    derived = replace(
        table.view,
        name=f"{table.name}_cards",
        columns={"id": "int64", "amount": "float64"},
        stream=table.name,
    )
    columns = {"card_id": "string", "amount": "float64"}
    table.view = covey.FeatureView(table.name, event, columns, event_key="id", stream=table.name)
    table.cluster.client.apply(CARD, event, table.view, derived)
    table.write((1, "a", 0, 1), (2, "a", 0, 2))
    table.apply(**mode)
    table.converge(derived.name)
    table.write((1, "b", 0, 1))
    table.write((2, "a", 0, 2), deleted=True)
    table.converge(derived.name)


@BOTH_MODES
def test_an_erased_entity_does_not_return(table: Payments, mode: dict[str, str]) -> None:
    table.write((1, table.name, 0, 1))
    table.apply(**mode)
    table.converge()
    table.cluster.cli("feature", "erase", f"--entity=card_id={table.name}")
    for _ in range(2):
        table.wait_for_poll()
    assert [row[0] for row in table.stored()] == [0]


def test_postgres_types_keep_their_values(table: Payments) -> None:
    uuid, noon = "243e6cc1-4c65-4f0d-97bc-eaea8ab5c6eb", datetime(2025, 3, 1, 12, tzinfo=timezone.utc)
    cases = [
        ("1.125", "float64", 1.125),
        ("12.000", "int64", 12),
        ("9007199254740993::numeric", "int64", 9007199254740993),
        ("'NaN'::numeric", "float64", None),
        ("1234.5::money", "float64", 1234.5),
        ("0.5::real", "float32", 0.5),
        (f"'{uuid}'::uuid", "string", uuid),
        ("'good'::mood", "string", "good"),
        ("'[1]'::jsonb", "string", "[1]"),
        ("'[1,3)'::int4range", "string", "[1,3)"),
        ("interval '2 days'", "string", "2 days"),
        ("'ab'::bytea", "bytes", b"ab"),
        ("ARRAY[1, 2]", "list(int64)", [1, 2]),
        ("ARRAY[1.125]", "list(float64)", [1.125]),
        ("date '2025-03-01'", "date", date(2025, 3, 1)),
        ("timestamp '2025-03-01 12:00'", "timestamp", noon),
        ("timestamptz '2025-03-01 21:00+09'", "timestamp", noon),
    ]
    table.execute("CREATE TYPE mood AS ENUM ('good')")
    table.write((1, "a", 0, 1))
    declare(table, **{f"v{index}": kind for index, (_, kind, _) in enumerate(cases)})
    values = ", ".join(f"{sql} AS v{index}" for index, (sql, _, _) in enumerate(cases))
    table.apply(mode="follow", query=f"SELECT *, {values} FROM @")
    table.converge()
    (row,) = table.history()
    assert [row[f"v{index}"] for index in range(len(cases))] == [value for _, _, value in cases]
    table.wait_for_poll()
    assert wait_for(table.status, lambda it: it["rows"] > 1)["corrected"] == 0


def test_infinite_values_are_dead_letters_until_they_are_fixed(table: Payments) -> None:
    fill(table, 5)
    table.execute("ALTER TABLE @ ADD day date, ADD until timestamp")
    for key, column in enumerate(["day", "until", "event_time", "amount"], start=1):
        table.execute(f"UPDATE @ SET {column} = 'infinity' WHERE id = {key}")
    declare(table, day="date", until="string")
    table.apply(mode="follow")
    assert wait_for(table.status, lambda it: it["rows"])["refused"] == 4
    assert [row[0] for row in table.stored()] == [5]
    table.execute(f"UPDATE @ SET day = NULL, until = NULL, event_time = '{START}', amount = 1")
    table.converge()
    wait_for(lambda: letters(table), lambda found: not found)


@pytest.mark.parametrize("table", ["sqlite"], indirect=True)
def test_sqlite_values_keep_their_own_types(table: Payments) -> None:
    fill(table, 1_500)
    table.execute(
        """ALTER TABLE @ ADD "a `note"; ALTER TABLE @ ADD data; ALTER TABLE @ ADD seen;
        UPDATE @ SET amount = 0.1 + 0.2 WHERE id IN (1, 1500);
        UPDATE @ SET amount = 'many' WHERE id = 2;
        UPDATE @ SET "a `note" = 'it''s', data = x'00ff', seen = 86400 WHERE id = 1500"""
    )
    declare(table, note="string", data="bytes", seen="timestamp")
    table.apply(cursor="id", rename={"a `note": "note"}, file_options={"timestamp_unit": "s"})
    status = wait_for(table.status, lambda it: it["rows"])
    assert (status["rows"], status["refused"]) == (1_499, 1)
    first, *_, last = table.history()
    assert first["amount"] == last["amount"] == 0.1 + 0.2
    assert (first["note"], last["note"], last["data"]) == (None, "it's", b"\x00\xff")
    assert last["seen"] == datetime(1970, 1, 2, tzinfo=timezone.utc)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "either `cursor`"),
        ({"cursor": "id", "table": ""}, "either `table` or `query`"),
        ({"cursor": "id", "table": "a; b"}, "SCHEMA.TABLE"),
        ({"cursor": "id", "overlap": "5ms"}, "less than a second"),
        ({"mode": "follow", "overlap": "1m"}, "needs a `cursor`"),
        ({"cursor": "id", "file_options": {"format": "csv"}}, "only to files"),
    ],
)
def test_invalid_options_are_rejected(table: Payments, options: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        table.apply(**options)


def test_a_failed_cast_does_not_reveal_pii(table: Payments) -> None:
    table.view = replace(table.view, columns=[*COLUMNS, covey.Column("account", "int64", pii=True)])
    table.write((1, "confidential", 0, 1))
    table.apply(mode="follow", query="SELECT *, card_id::bigint AS account FROM @")
    wait_for_trouble(table, "invalid input syntax for type bigint")
    assert "confidential" not in str(table.status())

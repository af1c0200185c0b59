"""PostgreSQL's types as keys, values and cursors, in databases east and west of UTC."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timezone

import pytest
from support.databases.payments import COLUMNS, START, Payments, node_options, wait_for
from support.databases.postgres import Postgres, postgres
from support.launcher import Cluster

import covey

# Values that Covey must read as the text that PostgreSQL gives them.
TEXTS = [
    "4000000000::oid",
    "'4000000000'::xid",
    "'pg_class'::regclass",
    "12.50::numeric(5, 2)",
    "100000000000000000000000::numeric",
    "'24:00'::time",
    "'12:00'::timetz",
    "B'101'",
    "'1/2'::pg_lsn",
    "'10.0.0.0/8'::cidr",
    "'08:00:2b:01:02:03'::macaddr",
    "point(1, 2)",
    "'a'::name",
    "interval '1 month -2 hours'",
    "tstzrange('2025-03-01', '2025-07-01')",
    "'243e6cc1-4c65-4f0d-97bc-eaea8ab5c6eb'::uuid",
]


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        server.execute("CREATE DOMAIN big AS oid")
        yield server


@pytest.fixture(scope="module")
def cluster(server: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("zones")
    with Cluster(directory, *node_options(directory, server), nodes=1) as cluster:
        yield cluster


@pytest.fixture(params=["America/Los_Angeles", "Asia/Kolkata"])
def zone(server: Postgres, request: pytest.FixtureRequest) -> str:
    server.execute(f"ALTER DATABASE postgres SET timezone = '{request.param}'")
    return str(request.param)


@pytest.fixture
def table(cluster: Cluster, server: Postgres, zone: str) -> Iterator[Payments]:
    table = Payments(cluster, server)
    table.execute(f"ALTER TABLE @ ADD local timestamp DEFAULT timezone('{zone}', clock_timestamp())")
    yield table
    table.remove()


def declare(table: Payments, types: dict[str, str]) -> None:
    columns = [covey.Column(name, kind) for name, kind in types.items()]
    table.view = replace(table.view, columns=[*COLUMNS, *columns])


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_local_cursor_that_is_ahead_hides_no_row(table: Payments, zone: str, is_declared: bool) -> None:
    table.write((1, "a", 0, 1))
    table.execute("UPDATE @ SET local = local + '3 hours'")
    table.apply(cursor="local", overlap="1m", file_options={"timezone": zone} if is_declared else {})
    table.converge()
    table.write((2, "a", 0, 2))
    table.converge()
    expected = "in the future" if is_declared else "column `local` has no time zone"
    wait_for(table.status, lambda it: expected in str(it["warnings"]))


def test_a_local_cursor_settles_without_a_warning(table: Payments, zone: str) -> None:
    table.apply(cursor="local", file_options={"timezone": zone})
    table.settle()
    table.converge()
    assert table.status()["warnings"] == []


def test_values_equal_those_of_the_database(table: Payments, server: Postgres, zone: str) -> None:
    times = [
        "timestamp '2025-01-01 12:00'",
        "timestamp '2025-07-01 12:00'",
        "date '2025-07-01'",
        "now()::date",
    ]
    columns = {f"t{index}": it for index, it in enumerate(TEXTS)} | {
        f"at{i}": it for i, it in enumerate(times)
    }
    types = {name: "timestamp" if name.startswith("at") else "string" for name in columns}
    declare(table, types | {"number": "int64", "numbers": "list(int64)", "domains": "list(int64)"})
    values = ", ".join(f"{sql} AS {name}" for name, sql in columns.items())
    numbers = "4000000000::oid AS number, '{4000000000}'::oid[] numbers, '{4000000000}'::big[] domains"
    table.write((1, "a", 0, 1))
    table.apply(mode="follow", query=f"SELECT *, {values}, {numbers} FROM @", file_options={"timezone": zone})
    table.converge()
    (row,) = table.history()
    assert (row["number"], row["numbers"], row["domains"]) == (
        4_000_000_000,
        [4_000_000_000],
        [4_000_000_000],
    )
    for name, sql in columns.items():
        if types[name] == "string":
            assert row[name] == server.execute(f"SELECT {sql}"), sql
        else:
            seconds = float(server.execute(f"SELECT extract(epoch FROM ({sql})::timestamptz)"))
            assert row[name] == datetime.fromtimestamp(seconds, timezone.utc), sql


def test_keys_and_an_unsigned_cursor_equal_those_of_the_database(table: Payments, server: Postgres) -> None:
    rows = [f"({key}, ({sql})::text)" for key, sql in enumerate(TEXTS)]
    table.execute(f"CREATE TABLE @_keys AS SELECT * FROM (VALUES {', '.join(rows)}) AS it (id, card_id)")
    unsigned = "(id + 2147483640::bigint)::oid AS id"
    query = f"SELECT {unsigned}, card_id, timestamptz '{START}' event_time, 1 amount FROM @_keys"
    table.apply(cursor="id", overlap="1s", query=query)
    for key in range(100, 105):
        table.execute(f"INSERT INTO @_keys VALUES ({key}, 'new')")
        expected = [(it["id"] + 2147483640, it["card_id"]) for it in server.rows(f"TABLE {table.name}_keys")]
        wait_for(lambda: [it[:2] for it in table.stored()], expected.__eq__)
    assert table.status()["rows"] == len(TEXTS) + 5


def test_warnings_about_values_reach_the_status(table: Payments) -> None:
    declare(table, {"seen": "timestamp"})
    table.write((1, "a", 0, 1))
    query = "SELECT id, card_id::char(3), amount, event_time, local AS seen FROM @"
    table.apply(mode="follow", query=query)
    for warning in ("join key `card_id` has leading or trailing spaces", "column `seen` has no time zone"):
        wait_for(table.status, lambda it, text=warning: text in str(it["warnings"]))

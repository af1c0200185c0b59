"""A view equals its table after random transactions, some late, while nodes and the database are killed.

Tables are also reloaded and swapped, declarations are edited, and the database is east or west of UTC.

COVEY_SQL_SEQUENCES is the number of sequences, COVEY_SQL_SEED the seed of the first one, and COVEY_SQL_STEPS
their length.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from random import Random

import pyarrow as pa
import pytest
from support.databases.payments import START, Payments, Sqlite, node_options, wait_for
from support.databases.postgres import Postgres, postgres
from support.launcher import Cluster

SEQUENCES = int(os.environ.get("COVEY_SQL_SEQUENCES", "1"))
SEED = int(os.environ.get("COVEY_SQL_SEED", "0"))
STEPS = int(os.environ.get("COVEY_SQL_STEPS", "2"))
CARDS, ROWS = 5, 60
ZONES = ["America/Los_Angeles", "Asia/Tokyo", "Europe/Berlin", "UTC"]
RELOADS = [
    "TRUNCATE @; INSERT INTO @ TABLE copy",
    "CREATE TABLE new (LIKE @ INCLUDING ALL); INSERT INTO new TABLE copy;"
    " DROP TABLE @; ALTER TABLE new RENAME TO @",
]


def transaction(random: Random, table: Payments, keys: list[int]) -> str:
    """Few distinct values make rows return to earlier ones. A negative amount is invalid."""
    statements, is_snapshot = [], not table.source.cursor
    for key in keys:
        card = random.randrange(CARDS) if is_snapshot else key % CARDS
        row = (key, f"c{card}", key + random.choice([0, -3 * 24 * 60]), random.choice([-1, 1.25, 1.25, 8, 8]))
        statements.append(table.upsert(row, deleted=random.random() < 0.15))
        if is_snapshot and random.random() < 0.15:
            statements.append(f"DELETE FROM {table.name} WHERE id = {key}")
    return "; ".join(statements)


def step(random: Random, cluster: Cluster, server: Postgres, tables: list[Payments], fault: str) -> None:
    keys = random.sample(range(1, ROWS), 36)
    with ExitStack() as late:
        for table in tables:
            late.enter_context(table.database.transaction(transaction(random, table, keys[:12])))
            table.execute(f"BEGIN; {transaction(random, table, keys[12:24])}; COMMIT")
        # The sources see later cursor values than those of the open transactions.
        for table in tables:
            table.converge()
        for table in tables:
            end = random.choice(["COMMIT", "COMMIT", "ROLLBACK"])
            table.execute(f"BEGIN; {transaction(random, table, keys[18:])}; {end}")
        if fault == "database":
            server.kill()
            server.start()
        elif fault == "nodes":
            for node in random.sample(cluster.nodes, random.randint(1, 3)):
                node.kill()
    stopped = [node for node in cluster.nodes if not node.is_started]
    for node in stopped:
        node.start()
    cluster.connect_to(cluster.nodes[0])


def reload(random: Random, server: Postgres, table: Payments) -> None:
    """Every state has the same rows, so the view must not lose one even briefly."""
    table.wait_for_poll()
    table.wait_for_poll()
    deleted = table.status()["deleted"]
    statements = f"CREATE TABLE copy AS TABLE @; {random.choice(RELOADS)}; DROP TABLE copy"
    with server.transaction(statements.replace("@", table.name)):
        wait_for(lambda: server.rows("SELECT 1 FROM pg_locks WHERE NOT granted"), bool)
    table.wait_for_poll()
    table.wait_for_poll()
    status = table.status()
    assert status["deleted"] == deleted
    assert "a later one had" not in str(status["warnings"])


def past_totals(table: Payments, at: datetime) -> list[float]:
    cards = {"card_id": [f"c{it}" for it in range(CARDS)]}
    found = table.cluster.client.features(table.name, cards, time=at, consistency="linearizable")
    return [it or 0 for it in pa.table(found)[f"{table.name}__total"].to_pylist()]


def load_in_two_declarations(random: Random, table: Payments) -> None:
    """The first declaration lacks rows and has wrong amounts. After a reread, nothing shows that."""
    cursor = table.source.cursor or "version"
    query = f'SELECT id, card_id, event_time, 2 * amount AS amount, deleted, "{cursor}" FROM @'
    table.apply(query=f"{query} WHERE id % 3 <> {random.randrange(3)}")
    wait_for(table.status, lambda it: it["rows"])
    table.apply(query="SELECT * FROM @")
    table.cluster.client.reread_source(table.name)
    rows = table.expected()
    for end in random.sample(range(ROWS), 3):
        known = [it for it in rows if 0 <= it[2] < end]
        expected = [sum(it[3] for it in known if it[1] == f"c{card}") for card in range(CARDS)]
        assert past_totals(table, START + timedelta(minutes=end)) == expected


def edit_and_undo(table: Payments) -> None:
    """Neither the present nor the past changes."""
    times = [START + timedelta(minutes=ROWS), datetime.now(timezone.utc)]
    before = [past_totals(table, it) for it in times]
    table.apply(query="SELECT * FROM @ WHERE id % 4 <> 1")
    wait_for(table.stored, lambda rows: all(it[0] % 4 != 1 for it in rows))
    times.append(datetime.now(timezone.utc))
    table.apply(query="SELECT * FROM @")
    table.cluster.client.reread_source(table.name)
    assert [past_totals(table, it) for it in times] == [*before, before[-1]]


def check_windows(table: Payments) -> None:
    """The windows reach back a day, so they lack the rows that were moved to before the start."""
    cards, rows = [f"c{it}" for it in range(CARDS)], table.expected()
    found = pa.table(
        table.cluster.client.features(table.name, {"card_id": cards}, consistency="linearizable")
    )
    for card, vector in zip(cards, found.to_pylist(), strict=True):
        amounts = [amount for _, owner, minute, amount in rows if owner == card and minute >= 0]
        windows = [vector[f"{table.name}__{name}"] or 0 for name in ("total", "payments")]
        assert windows == [sum(amounts), len(amounts)]


@pytest.mark.parametrize("seed", range(SEED, SEED + SEQUENCES))
def test_rows_and_windows_equal_those_of_the_table(tmp_path: Path, seed: int) -> None:
    random = Random(seed)  # noqa: S311 (test data)
    with (
        postgres() as server,
        Cluster(tmp_path, *node_options(tmp_path, server), nodes=3, replication_factor=3) as cluster,
    ):
        cluster.wait_until_replicated()
        zone = ZONES[seed % len(ZONES)]
        server.execute(f"ALTER DATABASE postgres SET timezone = '{zone}'")
        tables = []
        for database in (server, Sqlite(tmp_path / "shop.db")):
            for cursor in ("version", "Changed At", "", *(["local"] if database is server else [])):
                table = Payments(cluster, database)
                if cursor == "local":
                    table.execute("ALTER TABLE @ ADD local timestamp DEFAULT clock_timestamp()")
                options = {"overlap": "1h"} if cursor else {"mode": "follow"}
                table.source = replace(
                    table.source, cursor=cursor, file_options={"timezone": zone}, **options
                )
                table.execute(transaction(random, table, list(range(1, ROWS, 2))))
                load_in_two_declarations(random, table)
                tables.append(table)
        followed = [it for it in tables if not it.source.cursor]
        for number in range(STEPS):
            step(random, cluster, server, tables, ["nodes", "database", "nodes", "none"][number % 4])
            random.choice([it for it in tables if it.source.cursor]).settle()
            for table in tables:
                table.converge()
                check_windows(table)
            reload(random, server, followed[0])
            edit_and_undo(random.choice(followed))

"""After a reread, past reads equal those of a source that was always declared as it is now."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import Any
from zoneinfo import ZoneInfo

import pyarrow as pa
import pytest
from support.databases.payments import COLUMNS, START, WINDOWS, Payments, node_options, wait_for
from support.databases.postgres import Postgres, postgres
from support.launcher import Cluster

import covey

MINUTE = timedelta(minutes=1)
FEES = [*COLUMNS, covey.Column("fee", "float64", nullable=True)]


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


@pytest.fixture(scope="module")
def cluster(server: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory = tmp_path_factory.mktemp("history")
    with Cluster(directory, *node_options(directory, server), nodes=1) as cluster:
        yield cluster


@pytest.fixture
def table(cluster: Cluster, server: Postgres) -> Iterator[Payments]:
    """Payment N has the amount N, and is N minutes after the start."""
    table = Payments(cluster, server)
    table.write(*((it, "a", it, it) for it in range(1, 11)))
    yield table
    table.remove()


def past(table: Payments, at: datetime, feature: str = "total") -> float:
    found = pa.table(table.cluster.client.features(table.name, {"card_id": ["a"]}, time=at))
    return float(found[f"{table.name}__{feature}"][0].as_py() or 0)


def totals(table: Payments) -> list[float]:
    return [past(table, START + it * MINUTE) for it in (1, 4, 11)]


def change(table: Payments, sql: str) -> datetime:
    """Changes the table, and returns a time after the source has stored that."""
    rows = table.status()["rows"]
    table.execute(sql)
    wait_for(table.status, lambda it: it["rows"] > rows)
    return datetime.now(timezone.utc)


def reread(table: Payments, **options: bool) -> int:
    return table.cluster.client.reread_source(table.name, **options)


def wait_for_warning(table: Payments) -> None:
    wait_for(table.status, lambda it: f"covey source reread {table.name}" in str(it["warnings"]))


@pytest.mark.parametrize("mode", [{"cursor": "version"}, {"mode": "follow"}], ids=["cursor", "follow"])
def test_a_widened_query_gets_its_history_and_old_training_sets_stay(
    table: Payments, mode: dict[str, str]
) -> None:
    client = table.cluster.client
    table.apply(query="SELECT * FROM @ WHERE id > 8", **mode)
    wait_for(table.status, lambda it: it["rows"] == 2)
    widened = replace(table.source, query=f"SELECT * FROM {table.name}")
    (step,) = client.plan(widened)
    assert f"covey source reread {table.name}" in step.warnings[0]
    table.apply(query=widened.query)
    table.converge()
    wait_for_warning(table)
    assert totals(table) == [0, 0, 19]
    build = f"dataset build {table.name} --service {table.name} --spine-view {table.name} --label id".split()
    build += ["--from", START.isoformat(), "--until", (START + 60 * MINUTE).isoformat()]
    assert "lacks history" in table.run(*build)

    assert "history of 8 events" in table.run("source", "reread", table.name)
    assert (totals(table), table.status()["warnings"], reread(table)) == ([0, 6, 55], [], 0)
    assert table.stored() == table.expected()
    table.run("dataset", "verify", f"{table.name}@1")
    assert "lacks history" not in table.run("dataset", "rebuild", table.name)
    for version, first in ((1, 9), (2, 1)):
        rows = sorted(
            client.scan_dataset(table.name, version).to_table().to_pylist(), key=lambda it: it["id"]
        )
        assert [it[f"{table.name}__total"] or 0 for it in rows] == [
            sum(range(first, it)) for it in range(1, 11)
        ]


def test_an_added_column_gets_its_history_and_real_changes_keep_their_times(table: Payments) -> None:
    table.execute("ALTER TABLE @ ADD fee float8 DEFAULT 2")
    table.apply(mode="follow")
    wait_for(table.status, lambda it: it["rows"] == 10)
    corrected = change(table, "UPDATE @ SET amount = 101 WHERE id = 1")
    deleted = change(table, "DELETE FROM @ WHERE id = 2")
    fees = covey.Aggregate("fee", "sum", "1d", name="fees")
    table.view = replace(table.view, columns=FEES, aggregates=[*WINDOWS, fees])
    assert "covey source reread" in str(table.cluster.client.plan(table.view)[0].warnings)
    table.apply()
    assert reread(table) == 9
    times = [START + 11 * MINUTE, corrected, deleted]
    assert [past(table, it) for it in times] == [55, 155, 153]
    # The table no longer has the fee of the deleted row.
    assert [past(table, it, "fees") for it in times] == [18, 18, 18]
    assert "1 deleted events keep" in str(table.status()["warnings"])
    assert reread(table, everything=True) == 2
    assert [past(table, it) for it in times] == [153, 153, 153]


@pytest.mark.parametrize("created", ["", ", event_time AT TIME ZONE 'UTC' + '1 min' AS created_time"])
def test_a_corrected_zone_moves_events_in_both_directions(table: Payments, created: str) -> None:
    table.execute("UPDATE @ SET event_time = event_time - interval '10 days'")
    query = f"SELECT id, card_id, amount, event_time AT TIME ZONE 'UTC' AS event_time{created} FROM @"
    table.apply(mode="follow", query=query)
    wait_for(table.status, lambda it: it["rows"] == 10)
    local = (START - timedelta(days=10)).replace(tzinfo=None)
    for zone in ("Asia/Tokyo", "America/Lima", "UTC"):
        table.apply(file_options={"timezone": zone})
        assert reread(table) == 10
        start = local.replace(tzinfo=ZoneInfo(zone)) + (MINUTE if created else timedelta())
        assert [past(table, start + it * MINUTE) for it in (1, 4, 11)] == [0, 6, 55]
        # The window starts at a full hour, and the events can be in the hour after that of `start`.
        assert past(table, start + timedelta(hours=26)) == 0


def test_an_edit_that_is_undone_changes_no_history_and_a_narrower_one_removes_rows(table: Payments) -> None:
    table.apply(mode="follow")
    wait_for(table.status, lambda it: it["rows"] == 10)
    corrected = change(table, "UPDATE @ SET amount = 101 WHERE id = 1")
    table.apply(query="SELECT id, card_id, event_time, 2 * amount AS amount FROM @ WHERE id <> 2")
    wait_for(table.status, lambda it: it["deleted"])
    edited = datetime.now(timezone.utc)
    table.apply(query="SELECT * FROM @")
    reread(table)
    assert (totals(table), past(table, corrected), past(table, edited)) == ([0, 6, 55], 155, 155)
    table.apply(query="SELECT * FROM @ WHERE id <> 3")
    assert (reread(table), totals(table)) == (1, [0, 3, 52])
    table.apply(query="SELECT * FROM @")
    wait_for_warning(table)
    table.run("source", "reread", table.name, "--keep-history")
    table.converge()
    assert (reread(table), totals(table), table.status()["warnings"]) == (0, [0, 3, 52], [])


@pytest.mark.parametrize("edit", ["* FROM @ WHERE id <> 1", "id, card_id, event_time, 0 AS amount FROM @"])
def test_undoing_a_reread_edit_restores_the_history(table: Payments, edit: str) -> None:
    table.apply(mode="follow")
    wait_for(table.status, lambda it: it["rows"] == 10)
    corrected = change(table, "UPDATE @ SET amount = 101 WHERE id = 1")
    table.apply(query=f"SELECT {edit}")
    assert reread(table) > 0
    moved = change(table, "UPDATE @ SET event_time = event_time + '1 s' WHERE id IN (1, 2)")
    table.apply(query="SELECT * FROM @")
    reread(table)
    assert (totals(table), past(table, corrected), past(table, moved)) == ([0, 6, 55], 155, 155)


def test_a_first_snapshot_is_a_changed_declaration_and_a_removal_warns(table: Payments) -> None:
    table.apply(cursor="version")
    wait_for(table.status, lambda it: it["rows"] == 10)
    table.apply(query="SELECT * FROM @ WHERE id > 3")
    assert reread(table) == 0
    table.apply(snapshot_every="1d")
    assert (reread(table), totals(table)) == (3, [0, 0, 49])
    table.apply(query="SELECT * FROM @")
    wait_for_warning(table)
    assert "removed without a reread" in table.run("source", "remove", table.name)


def test_a_restore_or_a_new_window_is_no_changed_declaration(table: Payments) -> None:
    table.apply(mode="follow", every="1d")
    table.converge()
    table.write((1, "a", 1, 101))
    table.cluster.back_up_and_restore()
    table.converge()
    table.write((2, "a", 2, 102))
    table.view = replace(table.view, aggregates=[*WINDOWS, covey.Aggregate("amount", "max", "1h")])
    table.apply(every="1s")
    table.converge()
    assert (table.status()["warnings"], reread(table), totals(table)) == ([], 0, [0, 6, 55])


def test_reread_events_reach_derived_views_and_keep_late_labels_late(
    cluster: Cluster, server: Postgres
) -> None:
    day = datetime(2024, 1, 1, tzinfo=timezone.utc)
    server.execute(f"""CREATE TABLE sales AS SELECT i AS id, 'a' AS shop, i % 2 AS fraud,
        timestamptz '{day}' + i * interval '1 day' AS ts FROM generate_series(1, 20) i""")
    first = {"id": [0], "shop": ["a"], "fraud": [0], "ts": [day]}
    events = cluster.client.events("sales", pa.table(first), id="id", time="ts", known={"fraud": "60h"})
    shop = events.by("shop")
    features = {"count": shop.count("30d"), "frauds": shop["fraud"].sum("30d")}

    def build() -> list[tuple[Any, ...]]:
        data = events.training_set([it.alias(name) for name, it in features.items()], label="fraud")
        rows = data.to_pandas().sort_values("ts")
        return list(zip(rows["count"], rows["frauds"].fillna(0), strict=True))

    options: dict[str, Any] = {"connection": "shop", "cursor": "id", "every": "1s"}
    events.follow(server.address, query="SELECT * FROM sales WHERE id > 17", **options)
    wait_for(lambda: cluster.client.source_status("sales")["rows"], lambda it: it == 3)
    events.follow(server.address, query="SELECT * FROM sales", **options)
    wait_for(lambda: cluster.client.source_status("sales")["rows"], lambda it: it == 20)
    with pytest.warns(UserWarning, match="lacks history"):
        build()
    with pytest.raises(covey.InvalidError, match="labels"):
        cluster.client.reread_source("sales", everything=True)
    assert cluster.client.reread_source("sales") == 17
    assert build() == [(it, sum(earlier % 2 for earlier in range(it - 2))) for it in range(21)]

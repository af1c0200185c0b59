"""Ingestion from a directory, Arrow Flight and SQL queries."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import flight
from support.launcher import enable_auth, start_in
from support.manual import Shell, block, commands

import covey

PAGE = "docs/guides/ingest-files.md#loading-files"
SQL_PAGE = "docs/guides/read-features.md#sql-queries"
FLIGHT_PAGE = "docs/integrations/arrow-flight.md"
PAYMENTS = """card_id,paid_at,amount
c1,2026-01-01T10:00:00Z,5
c1,2026-01-02T10:00:00Z,7
c2,2026-01-02T11:00:00Z,-1
c3,never,3
"""


def start(shell: Shell) -> Path:
    """Starts a node with the documented view and returns its allowed source directory."""
    lake = shell.directory / "var" / "lake"
    (lake / "payments").mkdir(parents=True)
    start_in(shell, 1, f"--init rows --allow-source {lake}")
    shell.write("view.yaml", block(PAGE, "yaml", "kind: Entity"))
    shell.run("covey apply -f view.yaml")
    return lake


def declare(shell: Shell, address: object, *, code: int = 0) -> str:
    source = block(PAGE, "yaml", "kind: Source").replace("/var/lake/payments", str(address))
    shell.write("source.yaml", source.replace("10s", "1s"))
    return shell.run("covey apply -f source.yaml", code=code)


def test_ingestion_sql_and_flight_examples_run(shell: Shell) -> None:
    directory = start(shell) / "payments"
    (directory / "first.csv").write_text(PAYMENTS)
    declare(shell, directory)
    shell.wait_for("covey source list --output json", '"rows": 2')
    _, listed, newest, days, dead_letters = map(shell.json, commands(PAGE) + commands(SQL_PAGE))
    assert (listed[0]["refused"], listed[0]["last_unreadable"]) == (2, f"line 5 of {directory}/first.csv")
    assert newest == [{"card_id": "c1", "amount": 7}]
    assert [list(day.values()) for day in days] == [["2026-01-01", 5], ["2026-01-02", 7]]
    assert sorted(letter["card"] for letter in dead_letters) == ["c2", "c3"]
    shell.write("fly.py", shell.localize(block(FLIGHT_PAGE, "python", "flight")))
    output = shell.run(f"{sys.executable} fly.py")
    assert '"accepted":1' in output
    assert "12.5" in output


def test_a_corrupt_file_blocks_no_others_and_a_changed_file_adds_new_rows(shell: Shell) -> None:
    lake = start(shell)
    assert "--allow-source" in declare(shell, shell.directory / "n1", code=1)
    (lake / "payments" / "a.parquet").write_text("PAR1")
    (lake / "payments" / "b.csv").write_text(PAYMENTS)
    declare(shell, lake / "payments")
    assert "cannot change" in declare(shell, lake, code=1)
    shell.wait_for("covey source list", "a.parquet")
    (lake / "payments" / "a.parquet").unlink()
    (lake / "payments" / "_b.csv").write_text(PAYMENTS + "c4,2026-01-03T10:00:00Z,9\n" * 2)
    (lake / "payments" / "_b.csv").rename(lake / "payments" / "b.csv")
    shell.wait_for("covey source list --output json", '"rows": 6')
    shell.wait_for("covey source list --output json", '"trouble": ""')
    shell.write("cards.yaml", "kind: FeatureService\nname: cards\nviews: [{view: card_payments}]")
    shell.run("covey apply -f cards.yaml")
    with covey.connect(shell.environment["COVEY_ENDPOINT"]) as client:
        request = {"card_id": ["c1", "c4"], "at": ["2026-01-02T12:00:00Z", "2026-01-03T12:00:00Z"]}
        sums = client.features("cards", request, as_of="at")["card_payments__amount_sum_1d"]
        assert sums.to_pylist() == [7, 18]
    shell.run("covey source remove payments")
    assert shell.json("covey source list") == []


def test_queries_are_read_only_and_bounded(shell: Shell) -> None:
    start(shell)
    shell.write("rows.csv", PAYMENTS)
    shell.run("covey feature push card_payments --file rows.csv --rename paid_at=event_time")
    endless = "with recursive n(i) as (select 1 union all select i + 1 from n)"
    for query, options, reason in [
        ("delete from card_payments", "", "single read-only query"),
        ('attach "made.db" as made', "", "single read-only query"),
        ('vacuum into "made.db"', "", "single read-only query"),
        ("select 1; select 2", "", "single read-only query"),
        ("select * from cards", "", "view `cards` does not exist"),
        ("select * from old.card_payments", "", "history.VIEW"),
        ('select "amout" from card_payments', "", "no such column"),
        ("select * from history.card_payments", "--max-rows 1", "more than 1 rows"),
        (f"{endless} select max(i) from n", "--timeout 2s", "--timeout"),
    ]:
        assert reason in shell.run(f"covey sql '{query}' {options}", code=1), query
    assert not (shell.directory / "made.db").exists()
    assert shell.json(f"covey sql '{endless} select i, i from n' --limit 1") == [{"i": 1, "i:2": 1}]
    joined = "select count(*) as n from history.card_payments, card_payments, json_each(json_array(1, 2, 3))"
    assert shell.json(f"covey sql '{joined}'") == [{"n": 2 * 1 * 3}]
    later = "covey sql 'select event_time from history.card_payments' --from 2026-01-02"
    assert shell.json(later) == [{"event_time": "2026-01-02 10:00:00"}]


def put(node: flight.FlightClient, rows: pa.Table, options: flight.FlightCallOptions | None = None) -> object:
    writer, results = node.do_put(flight.FlightDescriptor.for_path("things"), rows.schema, options)
    with writer:
        for number, batch in enumerate(rows.to_batches(20_000)):
            writer.write_with_metadata(batch, pa.py_buffer((rows.num_rows + number).to_bytes(16, "big")))
        writer.done_writing()
        result = results.read()
    return json.loads(result.to_pybytes())


def test_flight_round_trips_rows_and_enforces_permissions(tmp_path: Path) -> None:
    count = 60_000
    rows = pa.table(
        {
            "id": np.arange(count) % 50_000,
            "event_time": pa.array(np.arange(count), pa.timestamp("us", "UTC")),
            "name": pa.array([f"n{row}" for row in range(count)], mask=np.arange(count) % 3 == 0),
            "place": pa.FixedSizeListArray.from_arrays(np.arange(2 * count, dtype=np.float32), 2),
        }
    )
    with covey.start(tmp_path / "node") as client:
        assert client.node
        columns = [
            covey.Column("name", "string", nullable=True, pii=True),
            covey.Column("place", "vector(2)"),
        ]
        client.apply(
            covey.Entity(name="thing", join_keys={"id": "int64"}),
            covey.FeatureView(name="things", entity="thing", columns=columns),
        )
        node = flight.connect(f"grpc://{client.node.endpoint}")
        newest, history = (info.endpoints[0].ticket for info in node.list_flights())
        assert node.do_get(history).read_all().num_rows == 0
        assert node.get_schema(flight.FlightDescriptor.for_path("things")).schema.names == rows.schema.names
        for _ in range(2):
            assert put(node, rows) == {"accepted": count, "refused": 0, "reasons": []}
        assert node.do_get(history).read_all().sort_by("event_time").to_pydict() == rows.to_pydict()
        assert (
            node.do_get(newest).read_all().sort_by("event_time").to_pydict() == rows.slice(10_000).to_pydict()
        )
        with pytest.raises(pa.ArrowInvalid, match="column `id`"):
            put(node, rows.drop_columns("id").slice(0, 1))

        tokens = enable_auth(client, ann="scientist", shop="service")
        ann, shop = (
            flight.FlightCallOptions(headers=[(b"authorization", f"Bearer {tokens[name]}".encode())])
            for name in ("ann", "shop")
        )
        assert node.do_get(history, ann).read_all()["name"].null_count == count
        with pytest.raises(flight.FlightUnauthenticatedError):
            node.do_get(history).read_all()
        with pytest.raises(flight.FlightUnauthorizedError):
            node.do_get(history, shop).read_all()
        with pytest.raises(flight.FlightUnauthorizedError):
            put(node, rows.slice(0, 2), shop)

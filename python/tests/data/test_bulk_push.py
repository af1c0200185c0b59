"""Large pushes, whose rows are grouped by entity."""

from __future__ import annotations

import uuid
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.launcher import cli

import covey
from covey.features import bulk

ROWS = bulk.ROWS_MIN + 2_000
REJECTED = [7, 30_002, ROWS - 1]


def payments() -> pa.Table:
    """Three quarters of the rows belong to one entity, and its last two repeat its first."""
    number = np.arange(ROWS)
    number[[ROWS - 3, ROWS - 2]] = 1
    times = pa.array(1_767_225_600_000_000 + number * 1_000_000, pa.timestamp("us", "UTC"))
    amounts = pa.array(number / 4, mask=np.isin(np.arange(ROWS), REJECTED))
    return pa.table({"id": np.where(number % 4, 0, number % 400), "event_time": times, "amount": amounts})


@pytest.fixture
def view(client: covey.Client) -> str:
    name = f"payments_{uuid.uuid4().hex[:8]}"
    client.apply(
        covey.Entity(name=name, join_keys={"id": "int64"}),
        covey.FeatureView(name=name, entity=name, columns=[covey.Column("amount", "float64")]),
    )
    return name


def test_python_stores_each_row_once_and_the_cli_finds_them(
    client: covey.Client, view: str, tmp_path: Path
) -> None:
    table = payments()
    with pytest.warns(match="the first is row 7:"):
        pushed = client.push(view, table)
    assert (pushed.accepted, pushed.present, list(pushed.refused)) == (ROWS - 3, 0, REJECTED)
    pq.write_table(table, tmp_path / "payments.parquet")
    again = cli(client, "feature", "push", view, "--file", tmp_path / "payments.parquet")
    assert (again["accepted"], again["present"], again["refused"]) == (0, ROWS - 3, 3)
    [reason] = again["reasons"]
    assert list(reason.values())[:3] == [3, 7, 8]


def test_the_cli_groups_rows_across_files(client: covey.Client, view: str, tmp_path: Path) -> None:
    table = payments()
    pq.write_table(table[:30_000], tmp_path / "a.parquet")
    pq.write_table(table[30_000:], tmp_path / "b.parquet")
    pushed = cli(client, "feature", "push", view, "--file", tmp_path)
    assert (pushed["accepted"], pushed["present"]) == (ROWS - 3, 0)
    by_file = {
        name: list(reason.values())[:2]
        for name in ("a.parquet", "b.parquet")
        for reason in pushed["reasons"]
        if name in reason["reason"]
    }
    assert by_file == {"a.parquet": [1, 7], "b.parquet": [2, 2]}
    [stored] = cli(client, "sql", f"select count(*) as n, sum(amount) as total from history.{view}")
    assert stored == {"n": ROWS - 3, "total": np.nansum(table["amount"].to_numpy())}


@pytest.mark.parametrize("route", ["python", "cli"])
@pytest.mark.parametrize("kind", ["view", "events", "stream", "stored_stream"])
def test_the_last_version_wins_across_requests(
    client: covey.Client, tmp_path: Path, route: str, kind: str
) -> None:
    """The correction is alone in the last request, which would overtake the full one before it."""
    name = f"{route}_{kind}"
    stream = {"stream": f"{name}_all", "stored_stream": name}.get(kind)
    key = () if kind == "view" else "id"
    client.apply(
        covey.Entity(name=name, join_keys={"id": "int64"}),
        covey.FeatureView(name=name, entity=name, stream=stream, event_key=key, columns={"amount": "int64"}),
        covey.FeatureService(name=name, views=[covey.Selection(name, ["amount"])]),
    )
    table = pa.table({"id": [*range(10_000), 9_999], "amount": [1] * 10_000 + [2]})
    if route == "python":
        client.push(stream or name, table, event_time="2026-01-01")
    else:
        pq.write_table(table, tmp_path / "rows.parquet")
        options = ("--file", tmp_path / "rows.parquet", "--event-time", "2026-01-01", "--batch-size", 10_000)
        cli(client, "feature", "push", stream or name, *options)
    assert client.features(name, {"id": [9_998, 9_999]})[f"{name}__amount"].to_pylist() == [1, 2]


def test_lanes_keep_distinct_keys_in_order() -> None:
    table = pa.table({"shop": np.arange(ROWS) % 7, "receipt": np.arange(ROWS)[::-1]})
    lanes = bulk.lanes(table, table.columns)
    assert len(lanes) > 1
    assert np.concatenate(lanes).tolist() == list(range(ROWS))

"""Nodes read the files of `client.events` and `client.table`, and infer the types of their columns."""

import bz2
import gzip
import json
from pathlib import Path

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support import launcher

import covey
from covey.errors import UnsupportedError

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
PAYMENTS = Path(__file__).parents[3] / "examples/quickstart/payments.csv"
OPTIONS = {"id": "payment_id", "time": "event_time"}
TYPES = {
    "payment_id": "int64",
    "event_time": "timestamp",
    "card_id": "string",
    "amount": "float64",
    "fraud": "bool",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with launcher.Cluster(tmp_path_factory.mktemp("files")) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    return cluster.client


@pytest.fixture
def payments():
    """Some of each day, so that their dates show the order of day and month."""
    rows = pd.read_csv(PAYMENTS, parse_dates=["event_time"])[::20]
    return rows.assign(amount=(rows.amount * 100 + 0.25).round(2))


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr("covey.expressions.pages._ROWS_MIN", 1)


def german(rows):
    amounts = [f"{it:,.2f}".translate(str.maketrans(",.", ".,")) for it in rows.amount]
    return rows.assign(amount=amounts).to_csv(index=False, sep=";", date_format="%d.%m.%Y %H:%M:%S").encode()


def report(rows):
    return f"Payments\nJanuary\n\n{rows.to_csv(index=False)},,,,\nTotal,,,{rows.amount.sum()},\n".encode()


VARIANTS = {
    "plain.csv": lambda it: it.to_csv(index=False).encode(),
    "indexed.csv": lambda it: it.to_csv().encode(),
    "german.csv": german,
    "report.csv": report,
    "grouped.csv": lambda it: it.assign(amount=it.amount.map("{:,.2f}".format)).to_csv(index=False).encode(),
    "excel.txt": lambda it: it.to_csv(index=False, sep="\t", lineterminator="\r\n").encode("utf-16"),
    "padded.csv": lambda it: it.to_csv(index=False).replace(",", ", ").encode(),
    "floated.csv": lambda it: it.astype({"payment_id": float}).to_csv(index=False).encode(),
    "packed.csv.gz": lambda it: gzip.compress(it.to_csv(index=False).encode()),
    "lines.jsonl": lambda it: it.to_json(orient="records", lines=True, date_format="iso").encode(),
    "narrow.parquet": lambda it: it.astype({"payment_id": "int16", "card_id": "category"}).to_parquet(),
}


@pytest.mark.parametrize("file", VARIANTS)
def test_a_file_gives_the_same_events_as_through_the_cli(cluster, client, payments, tmp_path, recwarn, file):
    (path := tmp_path / file).write_bytes(VARIANTS[file](payments))
    name = file.partition(".")[0]
    events = client.events(name, path, **OPTIONS)
    assert bool(recwarn) == (name in ("german", "report", "grouped"))
    assert events.columns == TYPES
    assert events.history().to_pylist() == payments.to_dict("records")

    client.events(f"{name}_pushed", payments[:0], types=TYPES, **OPTIONS)
    cluster.cli("feature", "push", f"{name}_pushed", f"--file={path}")
    assert client.events(f"{name}_pushed").history().to_pylist() == events.history().to_pylist()


def test_a_workbook_and_a_codec_that_nodes_lack_are_read(client, payments, tmp_path):
    local = payments.assign(event_time=payments.event_time.dt.tz_convert("Asia/Tokyo").dt.tz_localize(None))
    local.to_excel(tmp_path / "book.xlsx", index=False)
    (tmp_path / "book.csv.bz2").write_bytes(bz2.compress(local.to_csv(index=False).encode()))
    for name, file in (("book", "book.xlsx"), ("bzipped", "book.csv.bz2")):
        events = client.events(name, tmp_path / file, file_options={"timezone": "Asia/Tokyo"}, **OPTIONS)
        assert events.history().to_pylist() == payments.to_dict("records")


def test_a_source_reads_local_times_in_the_zone_of_the_first_file(cluster, client, payments, tmp_path):
    local = payments.assign(event_time=payments.event_time.dt.tz_convert("Asia/Tokyo").dt.tz_localize(None))
    local[:10].to_csv(tmp_path / "first.csv", index=False)
    client.events("local", tmp_path / "first.csv", file_options={"timezone": "Asia/Tokyo"}, **OPTIONS)
    (cluster.files / "local").mkdir()
    local.to_csv(cluster.files / "local/all.csv", index=False)
    events = client.events("local")
    events.follow(str(cluster.files / "local"), every="1s")
    history = launcher.wait_for(events.history, lambda it: len(it) == len(payments))
    assert history.to_pylist() == payments.to_dict("records")
    events.unfollow()


# The cells of a column, their values, and the warning.
COLUMNS = {
    "integers": (["1", "NA", "-3"], [1, None, -3], None),
    "late_fraction": (["1", "2", "2.5"], [1.0, 2.0, 2.5], None),
    "booleans": (["TRUE", "0", ""], [True, False, None], None),
    "letters": (["T", "F", "NA"], ["T", "F", "NA"], None),
    "zip_codes": (["10115", "01067", ""], ["10115", "01067", None], None),
    "phones": (["+4915112345678", "112", ""], ["+4915112345678", "112", None], None),
    "wide": (["18446744073709551615", "1", ""], ["18446744073709551615", "1", None], None),
    "typed_marker": (["1.5", "n/a", "2"], [1.5, None, 2.0], "`n/a` are read as missing"),
    "typo": (["1.5", "unknown", "2"], ["1.5", "unknown", "2"], "numbers, but other text in line 3"),
    "prices": (["$1.50", "$2", ""], ["$1.50", "$2", None], "numbers, but other text in line 2"),
    "grouped_by_commas": (["1,250", "1,000,000", "7"], [1250, 1_000_000, 7], "is read as int64"),
    "unclear_commas": (["1,250", "3,500", "7"], ["1,250", "3,500", "7"], "may be decimal or group digits"),
    "addresses": (["192.168.100.200", "", ""], ["192.168.100.200", None, None], "groups of digits"),
    "unclear_dates": (
        ["01/02/2026", "03/04/2026", ""],
        ["01/02/2026", "03/04/2026", None],
        "more than one way",
    ),
}


@pytest.mark.parametrize("name", COLUMNS)
def test_a_column_has_the_type_that_all_its_cells_show(client, tmp_path, recwarn, name):
    cells, expected, warning = COLUMNS[name]
    pd.DataFrame({"id": [1, 2, 3], "ts": "2026-01-01", "x": cells}).to_csv(tmp_path / "x.csv", index=False)
    found = client.events(name, tmp_path / "x.csv", id="id", time="ts").history()["x"].to_pylist()
    assert [(type(it), it) for it in found] == [(type(it), it) for it in expected]
    assert [warning in str(it.message) for it in recwarn] == ([True] if warning else [])


def test_parquet_columns_have_the_types_of_a_data_frame(client, tmp_path):
    columns = {
        "id": pa.array([1.0, 2.0]),
        "ts": pa.array([0, 1], pa.date32()),
        "price": pa.array([1, 2], pa.int32()).cast(pa.decimal128(12, 2)),
        "raw": [b"\xff", None],
        "taste": pa.array([[1, 2], [3, 4]], pa.list_(pa.float32(), 2)),
        "counts": pa.array([[1], []], pa.list_(pa.int32())),
    }
    pq.write_table(pa.table(columns | {"nested": [{"a": 1}] * 2}), tmp_path / "typed.parquet")
    with pytest.warns(UserWarning, match="`nested` is left out"):
        read = client.events("typed_file", tmp_path / "typed.parquet", id="id", time="ts")
    given = client.events("typed_frame", pa.table(columns), id="id", time="ts")
    assert (read.columns, read.history().to_pylist()) == (given.columns, given.history().to_pylist())
    pq.write_table(pa.table(columns | {"price": ["1", "2"]}), tmp_path / "typed.parquet")
    with pytest.warns(UserWarning, match="`price` is now string, but stays float64"):
        client.events("typed_file", tmp_path / "typed.parquet")


@pytest.mark.usefixtures("small_pages")
def test_a_partitioned_directory_is_stored_a_page_at_a_time(client, payments, tmp_path):
    rows = payments.assign(day=payments.event_time.dt.day)
    rows.to_parquet(tmp_path / "all", partition_cols=["day"])
    (tmp_path / "all/_SUCCESS").touch()
    events = client.events("parts", tmp_path / "all", **OPTIONS)
    assert events.history().to_pylist() == rows.to_dict("records")
    rows[10:].to_parquet(tmp_path / "later", partition_cols=["day"])
    assert client.events("parts", tmp_path / "later").report.left_out == 10
    assert client.events("parts", tmp_path / "later", replace=True).report.deleted == 10

    table = client.table("parts_table", tmp_path / "all", key="payment_id")
    assert len(client.history(table.name)) == len(rows)

    for copy in "ab":
        rows.drop(columns="payment_id").to_csv(tmp_path / f"all/.{copy}", index=False)
        (tmp_path / "twice").mkdir(exist_ok=True)
        (tmp_path / f"all/.{copy}").rename(tmp_path / f"twice/{copy}.csv")
    generated = client.events("twice", tmp_path / "twice", time="event_time", generate_id=True)
    assert generated.report.added == 2 * len(rows)
    assert client.events("twice", pd.concat([rows, rows]).drop(columns="payment_id")).report.added == 0


LAST_LINES = {
    "line 2 of `a.csv` and line 2 of `b.csv` both have `payment_id` 1": "1,2026-02-01,c,1,true",
    "`b.csv`: line 2, column `payment_id` is empty": ",2026-02-01,c,1,true",
    "`b.csv`: line 2, column `event_time`: `soon`": "9999,soon,c,1,true",
    "`b.csv`: line 2, the row has 6 cells": "9999,2026-02-01,c,1,5,true",
    "in the future": "9999,2999-01-01,c,1,true",
}


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("message", LAST_LINES)
def test_an_invalid_last_row_leaves_nothing_applied(client, payments, tmp_path, message):
    events = client.events("intact", payments[:3], **OPTIONS)
    before = client.lineage(), events.history().to_pylist()
    payments.assign(amount=1.0).to_csv(tmp_path / "a.csv", index=False)
    (tmp_path / "b.csv").write_text(f"{','.join(payments.columns)}\n{LAST_LINES[message]}\n")
    for name in ("intact", "never"):
        with pytest.raises(covey.InvalidError, match=message):
            client.events(name, tmp_path, **OPTIONS)
    assert (client.lineage(), events.history().to_pylist()) == before


def test_too_many_columns_are_rejected_before_any_row_is_read(client, tmp_path):
    row = {"id": 1, "ts": "not a time"} | {f"c{it}": 0 for it in range(9_998)}
    pd.DataFrame([row]).to_csv(tmp_path / "wide.csv", index=False)
    pq.write_table(pa.Table.from_pylist([row]), tmp_path / "wide.parquet")
    (tmp_path / "wide.json").write_text(json.dumps(row))
    for path in tmp_path.iterdir():
        with pytest.raises(covey.InvalidError, match="10000 columns, and the limit is 2000"):
            client.events("wide", path, id="id", time="ts")


def test_the_client_reads_a_file_for_an_older_node(client, payments, tmp_path, monkeypatch):
    def unsupported(*_):
        raise UnsupportedError("unknown method", "upgrade")

    monkeypatch.setattr("covey.transport.effects.exchange", unsupported)
    payments.to_csv(tmp_path / "old.csv", index=False)
    assert client.events("old", tmp_path / "old.csv", **OPTIONS).history().to_pylist() == payments.to_dict(
        "records"
    )

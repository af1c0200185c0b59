"""Files without rows, and renames from columns that a file lacks."""

from __future__ import annotations

import gzip
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import openpyxl
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.file_inputs import DAY, HEADER, View, started
from support.topics.cluster import Covey

ROW = {"card_id": "c1", "payment_id": 1, "event_time": DAY}
ROW_CSV = f"card_id,payment_id,event_time,amount\nc1,1,{DAY},5\n"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Covey]:
    with started(tmp_path_factory.mktemp("missing")) as node:
        yield node


def write_empty_files(directory: Path) -> list[Path]:
    for extension in ("csv", "json", "jsonl", "parquet", "xlsx", "csv.gz"):
        (directory / f"zero.{extension}").touch()
    for name, text in {"nothing.csv": b"", "nothing": b"", "array.json": b"[]", "array": b" [\n]\n"}.items():
        (directory / f"{name}.gz").write_bytes(gzip.compress(text))
    for name, columns in {"bare": [], "header": [*HEADER, "amount"]}.items():
        frame, base = pd.DataFrame(columns=columns), f"{directory}/pandas-{name}"
        frame.to_csv(f"{base}.csv")
        frame.to_csv(f"{base}-bom.csv", index=False, encoding="utf-8-sig")
        frame.to_json(f"{base}.json", orient="records")
        frame.to_json(f"{base}.jsonl", orient="records", lines=True)
        frame.to_parquet(f"{base}.parquet")
        frame.to_excel(f"{base}.xlsx", index=False)
        polars, base = pl.DataFrame(schema=columns), f"{directory}/polars-{name}"
        polars.write_csv(f"{base}.csv")
        polars.write_json(f"{base}.json")
        polars.write_ndjson(f"{base}.jsonl")
        polars.write_parquet(f"{base}.parquet")
        polars.write_excel(f"{base}.xlsx")
    pq.write_table(pa.table({}), directory / "000000_0")
    pq.write_table(
        pa.schema({"amount": pa.struct({"a": pa.int8()})}).empty_table(), directory / "type.parquet"
    )
    openpyxl.Workbook().save(directory / "openpyxl.xlsx")
    return sorted(directory.iterdir())


def test_an_empty_file_is_zero_rows_and_replaces_nothing(node: Covey) -> None:
    view = View(node, amount="int64")
    view.push("-", stdin=ROW_CSV.encode())
    for file in write_empty_files(view.directory):
        for outcome in (view.push(file, "--strict"), view.push("-", "--strict", stdin=file.read_bytes())):
            assert (outcome.accepted, outcome.refused) == (0, 0), file
            assert "the file has no rows" in outcome.messages
    for name in ("zero.csv", "pandas-header.csv", "array.json.gz", "pandas-bare.parquet", "openpyxl.xlsx"):
        assert "there are no rows" in view.push(view.directory / name, "--replace", code=1).messages, name
    view.push(view.directory / "zero.csv", "--format", "parquet")
    assert view.values() == [5]


def test_empty_files_in_a_directory_are_neither_skipped_nor_failed(node: Covey) -> None:
    view = View(node, amount="int64")
    write_empty_files(view.directory)
    assert view.push(view.directory, "--strict", "--check-first", "--producer", "job").accepted == 0
    # Files are read in the order of their names.
    (view.directory / "zz.csv").write_text(ROW_CSV)
    view.ingest("source", rows=1)
    status = node.status(view.name)
    assert (status["state"], status["parts"], status["warnings"]) == ("running", [], [])


def test_a_truncated_file_is_not_empty(node: Covey) -> None:
    view = View(node, amount="int64")
    files = {"a.csv.gz": gzip.compress(ROW_CSV.encode())[:11], "a.parquet": b"PAR1"}
    for name, content in (files | {"late.csv": b",\n" * 40 + ROW_CSV.encode()}).items():
        (view.directory / name).write_bytes(content)
        assert name in view.push(view.directory / name, code=1).messages


def test_an_empty_first_sheet_names_the_other_sheets(node: Covey) -> None:
    view, book = View(node, amount="int64"), openpyxl.Workbook()
    book.create_sheet("Data").append(HEADER)
    book.save(view.directory / "book.xlsx")
    assert "skipped `Data`" in view.ingest("push", rows=0).messages
    node.source(view.name, str(view.directory))
    node.wait(view.name, "skipped `Data`")


def test_an_empty_file_has_no_features_and_erases_nothing(node: Covey) -> None:
    view = View(node, amount="int64")
    node.apply({"kind": "FeatureService", "name": view.name, "views": [{"view": view.name}]})
    for file in write_empty_files(view.directory):
        assert node.shell.json(f"covey feature get {view.name} --file {file}") == []
    assert "has no rows" in node.shell.run(f"covey feature erase --file {view.directory}/zero.csv", code=1)


def write_rows(path: Path, rows: list[dict[str, Any]]) -> None:
    frame = pl.DataFrame(rows)
    writers: dict[str, Any] = {
        ".csv": frame.write_csv,
        ".jsonl": frame.write_ndjson,
        ".parquet": frame.write_parquet,
        ".xlsx": frame.write_excel,
    }
    path.parent.mkdir(exist_ok=True)
    writers[path.suffix](path)


@pytest.mark.parametrize("route", ["push", "source"])
@pytest.mark.parametrize("extension", ["csv", "jsonl", "parquet", "xlsx"])
def test_only_the_rename_from_a_missing_column_is_reported(node: Covey, extension: str, route: str) -> None:
    view = View(node, amount="int64", fee="int64", shop="string")
    write_rows(view.directory / "store=a" / f"rows.{extension}", [ROW | {"total": 5, "Charge": None}])
    rename = {"totl": "amount", "charge": "fee", "store": "shop"}
    messages = view.ingest(route, rows=1, rename=rename).messages
    assert "column `totl` is missing, so its rename to `amount` has no effect" in messages
    assert messages.count("has no effect") == 1
    assert view.rows() == [(None, None, "a")]


@pytest.mark.parametrize("extension", ["jsonl", "parquet"])
def test_a_rename_from_a_missing_nested_field_is_reported(node: Covey, extension: str) -> None:
    view = View(node, amount="int64", fee="int64")
    write_rows(view.directory / f"rows.{extension}", [ROW | {"paid": None}, ROW | {"paid": {"fee": 1}}])
    messages = view.ingest("push", rows=2, rename={"paid.sum": "amount", "paid.fee": "fee"}).messages
    assert "column `paid.sum` is missing" in messages
    assert "`paid.fee`" not in messages


def test_a_rename_that_a_failed_push_needed_is_reported(node: Covey) -> None:
    view, text = View(node, amount="int64", fee="int64"), ROW_CSV.replace("event_time", "paid_at").encode()
    assert (
        "`payed_at` is missing" in view.push("-", "--rename=payed_at=event_time", stdin=text, code=1).messages
    )
    twice = ["--rename=paid_at=event_time", "--rename=amount=amount", "--rename=amount=fee"]
    assert "already renamed, so its rename to `fee`" in view.push("-", *twice, stdin=text).messages


def test_a_source_reports_its_warnings_until_it_is_changed(node: Covey) -> None:
    view = View(node, amount="int64")
    write_rows(view.directory / "rows.csv", [ROW | {"total": 5}])
    view.ingest("source", rows=1, rename={"totl": "amount"})
    assert "`totl` is missing" in node.shell.run(f"covey source show {view.name} 2>&1")
    assert "`totl` is missing" in node.shell.run("covey source list --output json")
    node.source(view.name, str(view.directory), rename={"total": "amount"})
    assert node.status(view.name)["warnings"] == []

"""`covey feature push` with directories, standard input, format options and `--strict`."""

from __future__ import annotations

import gzip
import json
import uuid
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.launcher import run

import covey

AT = datetime(2026, 1, 1, 8, 30, tzinfo=timezone.utc)


@dataclass
class View:
    """A new view with the key `id` and the columns `shop` and `amount`."""

    client: covey.Client
    name: str

    def run(self, *arguments: str | Path, stdin: bytes = b"", code: int = 0) -> tuple[Any, str]:
        """Runs a command. Returns its JSON output and its standard error."""
        process = run(*arguments, "--output", "json", on=self.client, stdin=stdin, code=code)
        return json.loads(process.stdout or "null"), process.stderr

    def push(self, file: str | Path, *options: str, stdin: bytes = b"", code: int = 0) -> tuple[Any, str]:
        return self.run("feature", "push", self.name, "--file", file, *options, stdin=stdin, code=code)

    def rows(self, columns: str = "id, shop, amount") -> list[tuple[object, ...]]:
        found, _ = self.run("sql", f"select {columns} from history.{self.name} order by id")
        return [tuple(row.values()) for row in found]


@pytest.fixture
def view(client: covey.Client) -> View:
    name = f"sales_{uuid.uuid4().hex[:8]}"
    columns = [covey.Column("shop", "string", nullable=True), covey.Column("amount", "float64")]
    client.apply(
        covey.Entity(name=name, join_keys={"id": "int64"}),
        covey.FeatureView(name=name, entity=name, columns=columns),
    )
    return View(client, name)


def test_partition_directories_supply_keys_times_and_columns(view: View, tmp_path: Path) -> None:
    shops = ["a/b=ü", None, "007"]
    table = pa.table({"id": [1, 2, 3], "event_time": [AT] * 3, "shop": shops, "amount": [2.5] * 3})
    pq.write_to_dataset(table, tmp_path / "table", partition_cols=["id", "event_time", "shop"])
    # The files have equal bytes, so only their paths distinguish their sequence numbers.
    pushed, _ = view.push(tmp_path / "table", "--producer", "spark", "--strict")
    assert pushed["accepted"] == 3
    assert view.rows() == [(1, "a/b=ü", 2.5), (2, None, 2.5), (3, "007", 2.5)]
    assert view.rows("event_time") == [("2026-01-01 08:30:00",)] * 3


def test_every_file_is_read_or_reported_and_a_strict_load_changes_nothing(view: View, tmp_path: Path) -> None:
    view.client.push(view.name, {"id": 9, "event_time": AT, "amount": 9.0})
    pq.write_table(pa.table({"id": [1], "event_time": [AT], "amount": [1.0]}), tmp_path / "000000_0")
    (tmp_path / "part-1.json").write_text('id,event_time,shop,amount\n2,2026-01-01,"5\\" nail",2\n')
    (tmp_path / "000001_0").write_bytes(b"ORC\x11\x00")
    for name in ("part-2.avro", "_SUCCESS", ".000000_0.crc"):
        (tmp_path / name).write_text("x")
    _, messages = view.push(tmp_path, "--replace", "--strict", code=1)
    assert "files were skipped" in messages
    assert view.rows() == [(9, None, 9)]

    pushed, messages = view.push(tmp_path)
    assert (pushed["accepted"], pushed["skipped_files"]) == (2, 2)
    assert "000001_0` is skipped: it is an ORC file" in messages
    assert "part-2.avro` is skipped: Avro" in messages
    assert view.rows() == [(1, None, 1), (2, '5" nail', 2), (9, None, 9)]


def test_conventions_are_decided_over_all_of_standard_input(view: View) -> None:
    text = b"id;event_time;amount\n1;02.01.2025;45.000\n2;13.01.2025;1.234,50\n"
    view.push("-", "--batch-size", "1", "--strict", stdin=gzip.compress(text))
    expected = [("2025-01-02 00:00:00", 45000), ("2025-01-13 00:00:00", 1234.5)]
    assert view.rows("event_time, amount") == expected


def test_a_strict_push_fails_until_the_named_option_settles_the_value(view: View) -> None:
    text = b"id;event_time;amount\n1;2025-01-01;1\n2.000;2025-01-01;2\n"
    pushed, messages = view.push("-", "--strict", stdin=text, code=1)
    assert "--decimal-separator" in pushed["reasons"][0]["reason"]
    assert "1 rows are stored" in messages
    view.push("-", "--strict", "--decimal-separator", "comma", stdin=text)
    assert view.rows("id") == [(1,), (2000,)]
    _, messages = view.push("-", "--date-order", "ymd", stdin=text, code=2)
    assert "use dmy or mdy" in messages


def test_strict_python_push_raises_for_a_rejected_row(view: View) -> None:
    rows = {"id": [1, 2], "event_time": [AT, AT], "amount": [1.0, None]}
    with pytest.raises(covey.InvalidError, match=r"row 1: .*1 rows are stored"):
        view.client.push(view.name, rows, strict=True)
    assert view.rows("id") == [(1,)]

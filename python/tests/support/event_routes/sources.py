"""The routes on which the nodes read rows. Each function publishes them, and declares the source at first."""

from __future__ import annotations

import math
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from support import lake_tables
from support.event_routes.flights import ID, with_constant
from support.event_routes.pushes import as_json
from support.event_routes.stream import Stream, now
from support.topics.broker import Topic
from support.topics.log import Partition, Record

_SQL_TYPES = {"string": "text", "int64": "bigint", "bool": "boolean", "timestamp[us, tz=UTC]": "timestamptz"}


def directory(stream: Stream, rows: pa.Table) -> None:
    path = stream.site.files / stream.name
    path.mkdir(exist_ok=True)
    _staged(stream, rows).rename(path / f"{len(stream.deliveries)}.parquet")
    _follow(stream, str(path))


def lake(stream: Stream, rows: pa.Table, *, kind: str, mode: str) -> None:
    """Appends the rows to a Delta or Iceberg table, or overwrites one that is followed."""
    path = stream.site.files / stream.name
    script = Path(__file__).parents[1] / "scripts" / "lake_rows.py"
    write = "overwrite" if mode == "follow" else "append"
    subprocess.run([lake_tables.python(), script, kind, path, write, _staged(stream, rows)], check=True)
    _follow(stream, str(path), mode=mode)


def sqlite(stream: Stream, rows: pa.Table, **options: Any) -> None:
    path = stream.site.files / f"{stream.name}.db"
    with closing(sqlite3.connect(path, timeout=60)) as connection:
        connection.executescript(_reload(stream, rows))
    _follow(stream, f"sqlite://{path}", table=_table(stream), **options)


def postgres(stream: Stream, rows: pa.Table, **options: Any) -> None:
    server = stream.site.postgres
    assert server
    server.execute(_reload(stream, rows))
    _follow(stream, server.address, table=_table(stream), connection="shop", **options)


def kafka(stream: Stream, rows: pa.Table) -> None:
    _produce(stream, [Record(as_json(it).encode()) for it in rows.to_pylist()])


def debezium(stream: Stream, rows: pa.Table) -> None:
    """The flights are inserted when they are reported, and every one is updated now."""
    before = {it["departs"]: it for it in stream.deliveries[-1].rows.to_pylist()}
    changed_at = now()
    records = []
    for row in rows.sort_by("reported").to_pylist():
        time = row["reported"] if stream.is_new else changed_at
        change = (
            {"op": "c", "before": None} if stream.is_new else {"op": "u", "before": before[row["departs"]]}
        )
        change |= {"after": row, "source": {"ts_ms": math.ceil(time.timestamp() * 1000)}}
        records.append(Record(as_json(change).encode(), as_json({it: row[it] for it in ID}).encode()))
    _produce(stream, records, envelope="debezium")


def _follow(stream: Stream, address: str, **options: Any) -> None:
    if stream.is_new:
        stream.events.follow(address, every="1s", **options)


def _staged(stream: Stream, rows: pa.Table) -> Path:
    path = stream.site.files / f"{stream.name}.parquet"
    pq.write_table(rows, path)
    return path


def _produce(stream: Stream, records: list[Record], **options: Any) -> None:
    broker = stream.site.broker
    assert broker
    broker.topics.setdefault(stream.name, Topic([Partition()])).partitions[0].add(records)
    _follow(stream, f"kafka://{broker.address}/{stream.name}", **options)


def _table(stream: Stream) -> str:
    """SQLite reserves the names that start with `sqlite_`."""
    return f"flights_{stream.name}"


def _reload(stream: Stream, rows: pa.Table) -> str:
    """A transaction that replaces a table's rows. All get a new `version`, also the unchanged ones."""
    table = _table(stream)
    rows = with_constant(rows, "version", len(stream.deliveries))
    fields = ", ".join(f"{it.name} {_SQL_TYPES[str(it.type)]}" for it in rows.schema)
    values = ", ".join(f"({as_json(list(it.values()))[1:-1]})" for it in rows.to_pylist()).replace('"', "'")
    return f"""
        begin; create table if not exists {table} ({fields}); delete from {table};
        insert into {table} values {values}; commit;
    """

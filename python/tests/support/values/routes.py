"""The routes by which a table gets into a view, and by which its rows are read."""

from __future__ import annotations

import base64
import http.client
import json
import math
import subprocess
import warnings
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from pyarrow import flight

import covey
from covey.spark.cluster import Cluster
from covey.spark.exchange import Exchange
from covey.spark.writing import Write
from support.launcher import cli, run, wait_for

AS_OF = "2026-06-01"


@dataclass(frozen=True)
class Node:
    """A node that may read sources in `directory`."""

    client: covey.Client
    directory: Path

    def cli(self, *words: object, codes: tuple[int, ...] = (0,)) -> subprocess.CompletedProcess[str]:
        return run(*words, on=self.client, code=codes)

    def flight(self) -> flight.FlightClient:
        assert self.client.node
        return flight.connect(f"grpc://{self.client.node.endpoint}")

    def parquet(self, name: str, table: pa.Table) -> Path:
        """Writes a file in a directory of its own. Parquet has no dictionaries of views."""
        path = self.directory / name / "rows.parquet"
        path.parent.mkdir(exist_ok=True)
        for index, field in enumerate(table.schema):
            if pa.types.is_dictionary(field.type) and field.type.value_type == pa.string_view():
                table = table.set_column(index, field.name, pa.array(table[index].to_pylist(), pa.string()))
        pq.write_table(table, path)
        return path

    def ingest(self, name: str, address: str, rows: int) -> None:
        """Declares a view's source, and waits until it has stored or rejected this many rows."""
        options = {"timestamp_unit": "ms"}
        self.client.apply(
            covey.Source(name=name, view=name, address=address, every="1s", file_options=options)
        )
        self.wait_for_source(name, rows)

    def wait_for_source(self, name: str, rows: int) -> None:
        def status() -> Any:
            (source,) = (it for it in cli(self.client, "source", "list") if it["source"] == name)
            return source

        wait_for(status, lambda source: source["rows"] + source["refused"] >= rows)

    def rows(self, view: str) -> pa.Table:
        with self.flight() as node:
            info = node.get_flight_info(flight.FlightDescriptor.for_command(json.dumps({"view": view})))
            return pa.concat_tables(node.do_get(it.ticket).read_all() for it in info.endpoints)


def _python(node: Node, view: str, table: pa.Table) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        node.client.push(view, table, timestamp_unit="ms")


def _file(node: Node, view: str, table: pa.Table) -> None:
    node.cli(
        "feature", "push", view, "--file", node.parquet(view, table), "--timestamp-unit", "ms", codes=(0, 1)
    )


def _source(node: Node, view: str, table: pa.Table) -> None:
    node.ingest(view, str(node.parquet(view, table).parent), table.num_rows)


def _flight(node: Node, view: str, table: pa.Table) -> None:
    table = table.replace_schema_metadata({"covey.timestamp_unit": "ms"})
    with node.flight() as client:
        writer, results = client.do_put(flight.FlightDescriptor.for_path(view), table.schema)
        with writer:
            writer.write_table(table, max_chunksize=97)
            writer.done_writing()
            results.read()


def _spark(node: Node, view: str, table: pa.Table) -> None:
    options = {"view": view, "timestamp_unit": "ms"}
    write = Write.begin(Cluster.of(node.client), options, table.schema, overwrite=False)
    write.partition(0, table.to_batches(97))


WRITERS: dict[str, Callable[[Node, str, pa.Table], None]] = {
    "python": _python,
    "file": _file,
    "source": _source,
    "flight": _flight,
    "spark": _spark,
}


def as_json(value: Any, target: str) -> Any:
    """A value as a JSON producer writes it. Types that JSON lacks are strings."""
    if isinstance(value, list):
        return [as_json(item, target) for item in value]
    if isinstance(value, float):
        # A string column would keep the notation of the JSON text.
        return value if math.isfinite(value) and "string" not in target else None
    if isinstance(value, int) and -(2**63) <= value < 2**64:
        return value
    if isinstance(value, bytes):
        return base64.b64encode(value).decode() if target == "bytes" else None
    return f"{value:f}" if isinstance(value, Decimal) else value and str(value)


def write_json_file(node: Node, view: str, records: list[dict[str, Any]]) -> None:
    path = node.directory / f"{view}.jsonl"
    path.write_text("".join(json.dumps(record) + "\n" for record in records))
    node.cli("feature", "push", view, "--file", path, "--timestamp-unit", "ms", codes=(0, 1))


def write_feast(node: Node, view: str, records: list[dict[str, Any]]) -> None:
    """Sends one row at a time, because Feast's protocol rejects a whole request."""
    assert node.client.node
    with closing(http.client.HTTPConnection(node.client.node.endpoint, timeout=60)) as connection:
        for record in records:
            body = {"feature_view_name": view, "df": {name: [value] for name, value in record.items()}}
            connection.request(
                "POST", "/write-to-online-store", json.dumps(body), {"Content-Type": "application/json"}
            )
            response = connection.getresponse()
            assert response.status in (200, 400), response.read()
            response.read()


def _timed(keys: pa.Table) -> pa.Table:
    return keys.append_column("at", pa.array([AS_OF] * keys.num_rows))


def _online(node: Node, service: str, keys: pa.Table) -> Any:
    return node.client.features(service, keys, consistency="linearizable")


def _join(node: Node, service: str, keys: pa.Table) -> Any:
    examples = _timed(keys)
    exchange = Exchange.join(Cluster.of(node.client), service, examples.slice(0, 0), "at")
    return pa.Table.from_batches(exchange.run(examples.to_batches()))


def _spine(node: Node, service: str, keys: pa.Table) -> Any:
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        return node.client.build_dataset(
            service, _timed(keys), service=service, timestamp="at", progress=False
        )


READERS: dict[str, Callable[[Node, str, pa.Table], Any]] = {"online": _online, "join": _join, "spine": _spine}


def plain_values(column: pa.ChunkedArray) -> list[Any]:
    """The values of a column, with timestamps as microseconds and dates as days."""
    counts = {pa.timestamp("us", "UTC"): pa.int64(), pa.date32(): pa.int32()}
    return list(column.cast(counts.get(column.type, column.type)).to_pylist())

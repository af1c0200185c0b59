"""Sends tables through Arrow Flight."""

from __future__ import annotations

import json
from typing import Any

import pyarrow as pa
from pyarrow import flight

from covey.spark.exchange import Exchange
from support.values.routes import Node


def put(node: Node, name: str, table: pa.Table, batch_rows: int) -> Any:
    """Sends a table through Flight, and returns the totals."""
    with node.flight() as client:
        writer, results = client.do_put(flight.FlightDescriptor.for_path(name), table.schema)
        with writer:
            writer.write_table(table, max_chunksize=batch_rows)
            writer.done_writing()
            return json.loads(results.read().to_pybytes())


def exchanged(exchange: Exchange, rows: pa.Table) -> pa.Table:
    return pa.Table.from_batches(exchange.run(rows.to_batches(70)))

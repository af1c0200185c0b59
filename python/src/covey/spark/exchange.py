"""Joins features to record batches, or scores them, through `DoExchange`. This module does not need Spark."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
from pyarrow import flight

from ..catalog.declared import EVENT_TIME
from ..errors import InvalidError
from ..values import conversion
from ..values.casts import cast_table
from ..values.columns import TIMESTAMP
from ..values.durations import Timestamp, timestamp_micros
from ..values.tables import pages, require_columns, unshared
from .cluster import Cluster, Failover, Flight
from .reading import spark_schema

# The limits of one batch: its rows, and the values in its response.
_ROWS_MAX, _VALUES_MAX = 10_000, 250_000
# The types that values are cast to for a cluster below version 4.
_TYPES = {
    "int32": pa.int64(),
    "int64": pa.int64(),
    "float32": pa.float64(),
    "float64": pa.float64(),
    "timestamp": TIMESTAMP,
    "date": pa.date32(),
    "string": pa.string(),
}


@dataclass(frozen=True)
class Exchange:
    """A join or a scoring run, pinned to one snapshot or model version."""

    cluster: Cluster
    ticket: bytes
    # The columns to send, and the types to cast them to if the nodes do not convert them.
    inputs: list[str]
    types: dict[str, pa.DataType] | None
    # The columns that are appended.
    added: pa.Schema
    # The join keys and the time column, by which rows are cheapest to read; empty if order does not matter.
    keys: list[str]
    time_column: str

    @classmethod
    def join(cls, cluster: Cluster, service: str, empty: pa.Table, as_of: str) -> Exchange:
        """Plans a point-in-time join for tables with the columns of `empty`."""
        planned = cluster.plan({"join": service, "as_of": as_of})
        require_columns(empty, [name for name, _ in planned.metadata["inputs"]])
        return cls._checked(cluster, planned, empty)

    @classmethod
    def score(
        cls,
        cluster: Cluster,
        deployment: str,
        empty: pa.Table,
        as_of: str | Timestamp | None = None,
        *,
        raw: bool | None = None,
    ) -> Exchange:
        """Plans scoring for tables with the columns of `empty`."""
        command: dict[str, Any] = {"score": deployment, "raw": raw}
        if isinstance(as_of, str) and (as_of in empty.column_names or not as_of[:1].isdigit()):
            command["as_of"] = as_of
        elif as_of is not None:
            command["as_of_micros"] = timestamp_micros("as_of", as_of)
        planned = cluster.plan(command)
        inputs = dict(planned.metadata["inputs"])
        reads_features = bool(planned.metadata["keys"])
        if as_of is None and reads_features and EVENT_TIME in empty.column_names and EVENT_TIME not in inputs:
            planned = cluster.plan({**command, "as_of": EVENT_TIME})
        return cls._checked(cluster, planned, empty)

    @classmethod
    def _checked(cls, cluster: Cluster, planned: Flight, empty: pa.Table) -> Exchange:
        """Reports the errors that would fail every task."""
        present, time_column = empty.column_names, planned.metadata["time_column"]
        declared = {name: kind for name, kind in planned.metadata["inputs"] if name in present}
        if not declared:
            require_columns(empty, [name for name, _ in planned.metadata["inputs"]])
        if time_column:
            require_columns(empty, [time_column])
            declared[time_column] = "timestamp"
        for name in planned.schema.names:
            if name.lower() in map(str.lower, present):
                raise InvalidError(f"the rows already have a column `{name}`", "drop or rename it")
        keys = [name for name in planned.metadata["keys"] if name in present] if time_column else []
        with cluster.connection() as connection:
            is_converted = connection.run(conversion.is_supported())
        types = None if is_converted else {name: _TYPES[it] for name, it in declared.items() if it in _TYPES}
        ticket, added = planned.endpoints[0].ticket, spark_schema(planned.schema)
        exchange = cls(cluster, ticket, list(declared), types, added, keys, time_column)
        stream = _Stream(exchange, 0)
        try:
            stream.call(exchange._inputs(empty))
        finally:
            stream.close()
        return exchange

    def run(self, batches: Iterable[pa.RecordBatch], partition: int = 0) -> Iterator[pa.RecordBatch]:
        """Yields the rows in their order, with the added columns."""
        rows_max = max(1, min(_ROWS_MAX, _VALUES_MAX // (len(self.inputs) + len(self.added))))
        stream = _Stream(self, partition)
        try:
            for batch in batches:
                if not batch.num_rows:
                    continue
                table = pa.Table.from_batches([batch])
                inputs = self._inputs(table)
                added = pa.concat_tables(stream.call(page) for page in pages(inputs, rows_max))
                for field in self.added:
                    table = table.append_column(field, added.column(field.name).cast(field.type))
                yield from table.to_batches()
        finally:
            stream.close()

    def _inputs(self, table: pa.Table) -> pa.Table:
        selected = table.select(self.inputs)
        return unshared(selected) if self.types is None else cast_table(selected, self.types)


class _Stream:
    """One task's `DoExchange` call. After a transient error, it repeats the batch on another node."""

    def __init__(self, exchange: Exchange, partition: int) -> None:
        self._exchange = exchange
        self._failover = Failover(exchange.cluster, first=partition)
        self._resources = ExitStack()
        # The open call's schema, writer and reader.
        self._open: tuple[pa.Schema, Any, Any] | None = None

    def call(self, page: pa.Table) -> pa.Table:
        arrays = [column.combine_chunks() for column in page.columns]
        batch = pa.RecordBatch.from_arrays(arrays, schema=page.schema)
        while True:
            with self._failover.attempt():
                try:
                    return pa.Table.from_batches([self._call(batch)])
                except BaseException:
                    self.close()
                    raise

    def close(self) -> None:
        self._open = None
        # Closing repeats the error of a call that has failed.
        with suppress(flight.FlightError, pa.ArrowException, OSError):
            self._resources.close()

    def _call(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        if self._open is None or self._open[0] != batch.schema:
            self.close()
            node = self._resources.enter_context(self._failover.connect())
            descriptor = flight.FlightDescriptor.for_command(self._exchange.ticket)
            writer, reader = node.do_exchange(descriptor, self._exchange.cluster.call_options())
            self._resources.callback(writer.close)
            self._resources.callback(reader.cancel)
            writer.begin(batch.schema)
            self._open = (batch.schema, writer, reader)
        _, writer, reader = self._open
        writer.write_batch(batch)
        try:
            return reader.read_chunk().data
        except StopIteration:
            raise flight.FlightUnavailableError("the node ended the exchange") from None

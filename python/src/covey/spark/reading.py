"""Plans a read and streams its endpoints. This module does not need Spark."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import pyarrow as pa
from pyarrow import flight

from ..errors import InvalidError
from .cluster import Cluster, Endpoint, Failover, Flight, converted_errors
from .options import Options

_SOURCES = ("view", "dataset", "job", "predictions")
_OPTIONS = (*_SOURCES, "history", "created_time", "version", "columns", "from", "until", "partition_rows")


def plan(cluster: Cluster, given: Mapping[str, str], columns: Sequence[str] | None = None) -> Flight:
    """Pins a snapshot of the rows that the options select. `columns` replaces the option of that name."""
    options = Options(given, _OPTIONS)
    names = {source: options.string(source) for source in _SOURCES}
    if sum(map(bool, names.values())) != 1:
        reason = f"a read needs exactly one of the options {', '.join(_SOURCES)}"
        raise InvalidError(reason, 'for example, add .option("view", NAME)')
    listed = options.string("columns")
    if columns is None and listed is not None:
        columns = [name.strip() for name in listed.split(",")]
    command = {
        **names,
        "history": options.boolean("history"),
        "created_time": options.boolean("created_time"),
        "version": options.count("version"),
        "columns": columns,
        "from_micros": options.micros("from"),
        "until_micros": options.micros("until"),
        "endpoint_rows": options.count("partition_rows"),
    }
    return cluster.plan(command)


def read(cluster: Cluster, endpoint: Endpoint, schema: pa.Schema) -> Iterator[pa.RecordBatch]:
    """Streams an endpoint's rows. An error after the first batch fails the task, so no row is repeated."""
    failover = Failover(cluster, endpoint.addresses)
    while True:
        with failover.connect() as node:
            stream = None
            with failover.attempt():
                opened = node.do_get(flight.Ticket(endpoint.ticket), cluster.call_options())
                batch, stream = _next_batch(opened), opened
            if stream is None:
                continue
            try:
                while batch is not None:
                    yield from _conform(pa.Table.from_batches([batch]), schema).to_batches()
                    with converted_errors():
                        batch = _next_batch(stream)
            finally:
                stream.cancel()
            return


def _conform(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """Selects the schema's columns and casts them to its types. A cast that would change a value fails."""
    return pa.Table.from_arrays([_cast(table, field) for field in schema], schema=schema)


def _cast(table: pa.Table, field: pa.Field) -> pa.ChunkedArray:
    try:
        return table.column(field.name).cast(field.type)
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        reason = f"column `{field.name}` cannot be read as {field.type}: {error}"
        raise InvalidError(reason, "load the DataFrame again, without a schema") from None


def spark_schema(schema: pa.Schema) -> pa.Schema:
    """Replaces the Arrow types that Spark lacks. Vectors become arrays of floats."""
    return pa.schema([(field.name, _spark_type(field.type)) for field in schema])


def _spark_type(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_dictionary(kind):
        return _spark_type(kind.value_type)
    if pa.types.is_list(kind) or pa.types.is_large_list(kind) or pa.types.is_fixed_size_list(kind):
        return pa.list_(_spark_type(kind.value_type))
    if pa.types.is_string_view(kind) or pa.types.is_large_string(kind):
        return pa.string()
    if pa.types.is_binary_view(kind) or pa.types.is_large_binary(kind):
        return pa.binary()
    if pa.types.is_unsigned_integer(kind):
        return pa.int64()
    return pa.timestamp("us", kind.tz) if pa.types.is_timestamp(kind) else kind


def _next_batch(stream: flight.FlightStreamReader) -> pa.RecordBatch | None:
    try:
        return stream.read_chunk().data
    except StopIteration:
        return None

"""Adapts reads, writes and exchanges to PySpark. This is the only module that imports it.

The reader does not implement `pushFilters`. Spark 4.3 keeps one planned read per `load()`, so a filter that
one query pushed down would silently remove rows from every other query on the same DataFrame.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from ..errors import InvalidError
from . import reading
from .cluster import Cluster, Flight
from .exchange import Exchange
from .writing import Write, Written

try:
    from pyspark import TaskContext
    from pyspark.sql.datasource import (
        DataSource,
        DataSourceArrowWriter,
        DataSourceReader,
        InputPartition,
        WriterCommitMessage,
    )
    from pyspark.sql.pandas.types import from_arrow_schema, to_arrow_schema
    from pyspark.sql.types import StructType
except ImportError as error:
    raise InvalidError(f"PySpark 4 is required: {error}", "pip install 'covey[spark]'") from None


def data_source(format_name: str, cluster: Cluster) -> Any:
    """A data source class for one cluster. Spark pickles it by value, together with the credentials."""

    class CoveyDataSource(DataSource):
        planned: Flight | None = None

        @classmethod
        def name(cls) -> str:
            return format_name

        def schema(self) -> StructType:
            self.planned = reading.plan(cluster, self.options)
            return _struct(reading.spark_schema(self.planned.schema))

        def reader(self, schema: StructType) -> DataSourceReader:
            # Spark does not call `schema` if the user supplies one.
            planned = self.planned or reading.plan(cluster, self.options, schema.names)
            return _Reader(cluster, planned, _arrow(schema))

        def writer(self, schema: StructType, overwrite: bool) -> DataSourceArrowWriter:
            return _Writer(Write.begin(cluster, self.options, _arrow(schema), overwrite=overwrite))

    return CoveyDataSource


def empty_table(frame: Any) -> pa.Table:
    """A table with a DataFrame's columns and no rows."""
    return _arrow(frame.schema).empty_table()


def apply_exchange(frame: Any, exchange: Exchange) -> Any:
    """Appends an exchange's columns to a DataFrame."""
    if exchange.keys:
        # A node reads an entity at many timestamps in one pass over its history.
        *keys, time = (f"`{name.replace('`', '``')}`" for name in (*exchange.keys, exchange.time_column))
        frame = frame.repartition(*keys).sortWithinPartitions(*keys, time)
    schema = StructType([*frame.schema.fields, *_struct(exchange.added).fields])
    return frame.mapInArrow(lambda batches: exchange.run(batches, _partition_number()), schema)


class _Reader(DataSourceReader):
    def __init__(self, cluster: Cluster, planned: Flight, schema: pa.Schema) -> None:
        self._cluster, self._endpoints, self._schema = cluster, planned.endpoints, schema

    def partitions(self) -> list[InputPartition]:
        return [InputPartition(endpoint) for endpoint in self._endpoints]

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        return reading.read(self._cluster, partition.value, self._schema)


@dataclass
class _Message(WriterCommitMessage):
    written: Written


class _Writer(DataSourceArrowWriter):
    def __init__(self, write: Write) -> None:
        self._write = write

    def write(self, iterator: Iterator[pa.RecordBatch]) -> _Message:
        return _Message(self._write.partition(_partition_number(), iterator))

    def commit(self, messages: list[_Message]) -> None:
        self._write.commit([message.written for message in messages])

    def abort(self, messages: list[_Message | None]) -> None:  # noqa: ARG002 (Spark passes it by name)
        self._write.abort()


def _partition_number() -> int:
    return int(TaskContext.get().partitionId())


def _arrow(schema: StructType) -> pa.Schema:
    # Early releases of Spark 4 have no such parameter, and use UTC.
    zone = {"timezone": "UTC"} if "timezone" in inspect.signature(to_arrow_schema).parameters else {}
    return to_arrow_schema(schema, **zone)


def _struct(schema: pa.Schema) -> StructType:
    # Only a batch prediction's input columns can have timestamps without a time zone.
    return from_arrow_schema(schema, prefer_timestamp_ntz=True)

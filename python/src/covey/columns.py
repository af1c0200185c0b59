"""Converts between Arrow tables and the API's `Table` without per-value work in Python."""

from __future__ import annotations

import pyarrow as pa

from .wire import common_pb2 as common

TIMESTAMP = pa.timestamp("us", "UTC")


def message(table: pa.Table) -> common.Table:
    """The table for a request, whose answer then has its tables as Arrow, too."""
    stream = pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, table.schema.remove_metadata()) as writer:
        writer.write_table(table.combine_chunks())
    return common.Table(arrow=stream.getvalue().to_pybytes())


def read(table: common.Table) -> pa.Table:
    """The table of an answer; without columns if the answer has none."""
    stream = table.arrow
    return pa.ipc.open_stream(stream).read_all() if stream else pa.table({})

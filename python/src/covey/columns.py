"""Converts between Arrow tables and the API's `Table` without per-value work in Python."""

from __future__ import annotations

import pyarrow as pa

from .wire import common_pb2 as common

TIMESTAMP = pa.timestamp("us", "UTC")


def encode(table: pa.Table) -> common.Table:
    """Encodes a request table as Arrow, so that the response uses Arrow too."""
    stream = pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, table.schema.remove_metadata()) as writer:
        writer.write_table(table.combine_chunks())
    return common.Table(arrow=stream.getvalue().to_pybytes())


def decode(table: common.Table) -> pa.Table:
    """Decodes a response table. An absent table has no columns."""
    stream = table.arrow
    return pa.ipc.open_stream(stream).read_all() if stream else pa.table({})

"""Converts between Arrow tables and the API's `Table` without per-value work in Python."""

from __future__ import annotations

import functools
from contextlib import suppress

import pyarrow as pa

from ..wire import common_pb2 as common

TIMESTAMP = pa.timestamp("us", "UTC")
# The start of the keys in a schema's metadata that nodes read.
METADATA_PREFIX = "covey."
OPTIONS = ("timestamp_unit", "timestamp_format", "timezone", "decimal_separator", "date_order")
_METADATA_NAMES = (*OPTIONS, "type", "survey")
# Each message of an Arrow stream starts with a marker and the length of its header. The last one is empty.
END_OF_STREAM = b"\xff\xff\xff\xff\0\0\0\0"
_SCHEMAS_MAX = 256
_LIST_IDS = {it.id for it in (pa.list_(pa.null()), pa.large_list(pa.null()), pa.list_(pa.null(), 1))}


def encode(table: pa.Table) -> common.Table:
    """Encodes a request table as Arrow, so that the response uses Arrow too."""
    stream = pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, with_own_metadata(table)) as writer:
        writer.write_table(table.combine_chunks())
    return common.Table(arrow=stream.getvalue().to_pybytes())


def decode(table: common.Table) -> pa.Table:
    """Decodes a response table. An absent table has no columns."""
    rows = read(table)
    return pa.Table.from_batches([rows]) if isinstance(rows, pa.RecordBatch) else rows


def read(table: common.Table) -> pa.Table | pa.RecordBatch:
    """Like `decode`, but returns a single record batch as it is."""
    return read_stream(table.arrow)


def read_stream(stream: bytes) -> pa.Table | pa.RecordBatch:
    """Like `read`, for the table's Arrow stream."""
    if not stream:
        return pa.table({})
    start = _header_end(stream, 0)
    body = _header_end(stream, start)
    if body < len(stream) and stream.endswith(END_OF_STREAM):
        message = pa.ipc.read_message(pa.py_buffer(stream).slice(start))
        # For a few rows in one batch, most of the work is parsing the schema, which responses repeat.
        if body + len(message.body or b"") + len(END_OF_STREAM) == len(stream):
            return pa.ipc.read_record_batch(message, _schema(stream[:start]))
    return pa.ipc.open_stream(stream).read_all()


def body_start(stream: bytes) -> int:
    """The end of a stream's schema and of its first batch's header."""
    return _header_end(stream, _header_end(stream, 0))


def _header_end(stream: bytes, start: int) -> int:
    return start + 8 + int.from_bytes(stream[start + 4 : start + 8], "little")


@functools.lru_cache(maxsize=_SCHEMAS_MAX)
def _schema(message: bytes) -> pa.Schema:
    return pa.ipc.read_schema(pa.py_buffer(message))


def metadata(table: pa.Table) -> dict[str, str]:
    """The metadata that nodes read, without its prefix. A key is `NAME`, or `NAME.COLUMN` for one column."""
    if not (stored := table.schema.metadata):
        return {}
    entries = {}
    for key, value in stored.items():
        if key.startswith(METADATA_PREFIX.encode()):
            with suppress(UnicodeDecodeError):
                entries[key.decode().removeprefix(METADATA_PREFIX)] = value.decode()
    return {key: value for key, value in entries.items() if key.partition(".")[0] in _METADATA_NAMES}


def with_own_metadata(table: pa.Table) -> pa.Schema:
    """The table's schema with only the metadata that nodes read, and that applies to its columns."""
    schema = table.schema
    own = {
        METADATA_PREFIX + key: value
        for key, value in metadata(table).items()
        if "." not in key or key.partition(".")[2] in schema.names
    }
    return schema.with_metadata(own) if own else schema.remove_metadata()


def storage_type(kind: pa.DataType) -> pa.DataType:
    """The type of the values of a dictionary or an extension type, or else the type itself."""
    if pa.types.is_dictionary(kind):
        return storage_type(kind.value_type)
    return kind.storage_type if isinstance(kind, pa.BaseExtensionType) else kind


def is_text(kind: pa.DataType) -> bool:
    """Whether a type holds strings."""
    return kind in (pa.string(), pa.large_string(), pa.string_view())


def is_bytes(kind: pa.DataType) -> bool:
    """Whether a type holds byte strings of any length."""
    return kind in (pa.binary(), pa.large_binary(), pa.binary_view())


def is_list(kind: pa.DataType) -> bool:
    """Whether a type holds lists."""
    return kind.id in _LIST_IDS


def is_uuid(kind: pa.DataType) -> bool:
    """Whether a type holds UUIDs."""
    return getattr(kind, "extension_name", None) == "arrow.uuid"

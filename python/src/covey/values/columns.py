"""Converts between Arrow tables and the API's `Table` without per-value work in Python."""

from __future__ import annotations

from contextlib import suppress

import pyarrow as pa

from ..wire import common_pb2 as common

TIMESTAMP = pa.timestamp("us", "UTC")
# The start of the keys in a schema's metadata that nodes read.
METADATA_PREFIX = "covey."
OPTIONS = ("timestamp_unit", "timestamp_format", "timezone", "decimal_separator", "date_order")
_METADATA_NAMES = (*OPTIONS, "type", "survey")


def encode(table: pa.Table) -> common.Table:
    """Encodes a request table as Arrow, so that the response uses Arrow too."""
    stream = pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, with_own_metadata(table)) as writer:
        writer.write_table(table.combine_chunks())
    return common.Table(arrow=stream.getvalue().to_pybytes())


def decode(table: common.Table) -> pa.Table:
    """Decodes a response table. An absent table has no columns."""
    stream = table.arrow
    return pa.ipc.open_stream(stream).read_all() if stream else pa.table({})


def metadata(table: pa.Table) -> dict[str, str]:
    """The metadata that nodes read, without its prefix. A key is `NAME`, or `NAME.COLUMN` for one column."""
    entries = {}
    for key, value in (table.schema.metadata or {}).items():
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
    return bool(pa.types.is_list(kind) or pa.types.is_large_list(kind) or pa.types.is_fixed_size_list(kind))


def is_uuid(kind: pa.DataType) -> bool:
    """Whether a type holds UUIDs."""
    return getattr(kind, "extension_name", None) == "arrow.uuid"

"""Encodes a single row that needs no conversion, without building an Arrow table.

Building, checking and encoding a table takes longer than a node needs to serve one row. None of those steps
changes a boolean, a 64-bit integer, a finite float or a string that has its column's declared type. A row of
such values is packed behind a cached header, into exactly the bytes that `columns.encode` returns for it.
"""

from __future__ import annotations

import functools
import math
import struct
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from ..wire import common_pb2 as common
from . import columns
from .tables import Types, to_original_table

_TYPES = {bool: pa.bool_(), int: pa.int64(), float: pa.float64(), str: pa.string()}
_STRING_BYTES_MAX = 4_096
_HEADERS_MAX = 256

# Each column's name, class and string length in bytes. They determine a stream's header.
_Layout = tuple[tuple[str, type, int], ...]


@dataclass(slots=True)
class PlainRow:
    """One row of plain Python values."""

    values: dict[str, Any]
    layout: _Layout
    # The buffers of its record batch.
    body: bytes


def parse(rows: Any) -> PlainRow | None:
    """Recognizes `{"id": 7}`, `{"id": [7]}` and `[{"id": 7}]`. Instances of subclasses are not plain."""
    is_record = type(rows) is list and len(rows) == 1
    row = rows[0] if is_record else rows
    if type(row) is not dict or not row:
        return None
    values, layout, buffers = {}, [], []
    try:
        for name, given in row.items():
            value = given[0] if type(given) is list and len(given) == 1 and not is_record else given
            kind, length = type(value), 0
            if type(name) is not str or not name.encode():
                return None
            if kind is int or kind is bool:
                buffers.append(struct.pack("<q", value))
            elif kind is float and math.isfinite(value):
                buffers.append(struct.pack("<d", value))
            elif kind is str and (length := len(text := value.encode())) <= _STRING_BYTES_MAX:
                buffers.append(struct.pack("<ii", 0, length) + text + bytes(-length % 8))
            else:
                return None
            values[name] = value
            layout.append((name, kind, length))
    except (struct.error, UnicodeEncodeError):
        return None
    return PlainRow(values, tuple(layout), b"".join(buffers))


def for_types(rows: PlainRow | pa.Table, types: Types) -> common.Table | pa.Table:
    """Encodes a plain row whose columns all have their declared types. Other rows are a table to prepare."""
    if not isinstance(rows, PlainRow):
        return rows
    for name, kind, _ in rows.layout:
        # Arrow has one instance of each of these types.
        if types.get(name) is not _TYPES[kind]:
            break
    else:
        if header := _header(rows.layout):
            return common.Table(arrow=header + rows.body + columns.END_OF_STREAM)
    return to_original_table(rows.values)


@functools.lru_cache(maxsize=_HEADERS_MAX)
def _header(layout: _Layout) -> bytes | None:
    """Has Arrow encode a sample row. Returns `None` if this version arranges its buffers differently."""
    sample = {name: "x" * length if kind is str else kind(1) for name, kind, length in layout}
    stream, row = columns.encode(pa.Table.from_pylist([sample])).arrow, parse(sample)
    if row is None or not stream.endswith(rest := row.body + columns.END_OF_STREAM):
        return None
    return stream.removesuffix(rest)

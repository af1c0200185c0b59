"""Reads the numbers of a single-row response without building an Arrow array for each.

The headers of an Arrow stream determine its types, its null counts and the positions of its buffers. So Arrow
locates the numbers once, and responses with the same headers are unpacked from there.
"""

from __future__ import annotations

import functools
import struct
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from . import columns

_CODES = {pa.float64().id: "d", pa.float32().id: "f", pa.int64().id: "q", pa.int32().id: "i"}
_LAYOUTS_MAX = 128
_HEADER_BYTES_MAX = 128 << 10
# Headers vary with nulls and string lengths, and locating the numbers costs as much as a few reads.
_READS_BEFORE_LAYOUT = 4


@dataclass(frozen=True)
class EncodedRow:
    """The Arrow stream of a response to one row."""

    stream: bytes

    def to_arrow(self) -> pa.Table | pa.RecordBatch:
        """Decodes the stream."""
        return columns.read_stream(self.stream)

    def to_dict(self) -> dict[str, Any] | None:
        """The row's values; `None` if its layout is not known."""
        stream = self.stream
        if (body := columns.body_start(stream)) > _HEADER_BYTES_MAX:
            return None
        entry = _entry(stream[:body], len(stream))
        if entry.reads_left > 0:
            entry.reads_left -= 1
            if entry.reads_left <= 0:
                entry.layout = _locate(stream)
        if (layout := entry.layout) is None:
            return None
        row = layout.nulls.copy()
        row.update(zip(layout.names, layout.numbers.unpack_from(stream), strict=True))
        if layout.others:
            batch = self.to_arrow()
            for name, position in layout.others:
                (row[name],) = batch.column(position).to_pylist()
        return row


@dataclass(frozen=True)
class _Layout:
    # A row with all columns in order.
    nulls: dict[str, Any]
    # The columns that `numbers` unpacks.
    names: list[str]
    numbers: struct.Struct
    # The name and position of each column that Arrow decodes.
    others: list[tuple[str, int]]


@dataclass
class _Entry:
    reads_left: int = _READS_BEFORE_LAYOUT
    layout: _Layout | None = None


@functools.lru_cache(maxsize=_LAYOUTS_MAX)
def _entry(_headers: bytes, _stream_bytes: int) -> _Entry:
    return _Entry()


def _locate(stream: bytes) -> _Layout | None:
    batch, address = columns.read_stream(stream), pa.py_buffer(stream).address
    nulls = dict.fromkeys(batch.schema.names)
    if not isinstance(batch, pa.RecordBatch) or batch.num_rows != 1 or len(nulls) != batch.num_columns:
        return None
    names, others, codes, end = [], [], "<", 0
    for position, (name, column) in enumerate(zip(nulls, batch.columns, strict=True)):
        if column.null_count:
            continue
        code = _CODES.get(column.type.id)
        # A buffer that Arrow has copied or decompressed is outside the stream.
        if code and end <= (start := column.buffers()[1].address - address) < len(stream):
            names.append(name)
            codes, end = f"{codes}{start - end}x{code}", start + column.type.byte_width
        else:
            others.append((name, position))
    return _Layout(nulls, names, struct.Struct(codes), others)

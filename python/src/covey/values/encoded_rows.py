"""Reads the numbers of a small response without building an Arrow array for each column.

The headers of an Arrow stream determine its types, its null counts and the positions of its buffers. So Arrow
locates the numbers once, and responses with the same headers are unpacked from there.
"""

from __future__ import annotations

import functools
import struct
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from . import columns

_CODES = {pa.float64().id: "d", pa.float32().id: "f", pa.int64().id: "q", pa.int32().id: "i"}
_LAYOUTS_MAX = 128
_HEADER_BYTES_MAX = 128 << 10
# Headers vary with nulls and string lengths, and locating the numbers costs as much as a few reads.
_READS_BEFORE_LAYOUT = 4


@dataclass
class EncodedRows:
    """The Arrow stream of a response, and the `float64` columns that follow its own."""

    stream: bytes
    added: dict[str, list[float]] = field(default_factory=dict)

    def to_dicts(self) -> list[dict[str, Any]] | None:
        """The rows; `None` if their layout is not known, or if the stream has an added column's name."""
        layout = _known_layout(self.stream)
        if layout is None or not layout.nulls.keys().isdisjoint(self.added):
            return None
        numbers, rows = layout.numbers.unpack_from(self.stream), []
        for index in range(layout.rows):
            rows.append(row := layout.nulls.copy())
            row.update(zip(layout.names, numbers[index :: layout.rows], strict=True))
        others = self.added
        if layout.others:
            batch = columns.read_stream(self.stream)
            others = {name: batch.column(position).to_pylist() for name, position in layout.others} | others
        for name, values in others.items():
            for row, value in zip(rows, values, strict=True):
                row[name] = value
        return rows


@dataclass(frozen=True)
class _Layout:
    rows: int
    # A row with all columns in order.
    nulls: dict[str, Any]
    # The columns that `numbers` unpacks, one after another.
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


def _known_layout(stream: bytes) -> _Layout | None:
    if (body := columns.body_start(stream)) > _HEADER_BYTES_MAX:
        return None
    entry = _entry(stream[:body], len(stream))
    if entry.reads_left > 0:
        entry.reads_left -= 1
        if entry.reads_left <= 0:
            entry.layout = _locate(stream)
    return entry.layout


def _locate(stream: bytes) -> _Layout | None:
    batch, address = columns.read_stream(stream), pa.py_buffer(stream).address
    rows, nulls = batch.num_rows, dict.fromkeys(batch.schema.names)
    if not isinstance(batch, pa.RecordBatch) or len(nulls) != batch.num_columns:
        return None
    names, others, codes, end = [], [], "<", 0
    for position, (name, column) in enumerate(zip(nulls, batch.columns, strict=True)):
        if column.null_count == rows:
            continue
        code = None if column.null_count else _CODES.get(column.type.id)
        # A buffer that Arrow has copied or decompressed is outside the stream.
        if code and end <= (start := column.buffers()[1].address - address) < len(stream):
            names.append(name)
            codes, end = f"{codes}{start - end}x{rows}{code}", start + rows * column.type.byte_width
        else:
            others.append((name, position))
    return _Layout(rows, nulls, names, struct.Struct(codes), others)

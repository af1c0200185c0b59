"""Divides a large table by entity, so that each push request holds many rows of few entities."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

RowNumbers: TypeAlias = npt.NDArray[np.intp]

# Smaller tables are sent in their own order.
ROWS_MIN = 50_000
# The limits of a request. The smallest node has memory for all in-flight requests.
_VALUES_MAX = 100_000
_ROWS_MAX = 30_000
_BYTES_MAX = 1 << 20
# The most that a node accepts.
_NODE_ROWS_MAX = 100_000
# The average size of a lane relative to a request, so that most lanes fit into one.
_FILL = 0.8
_LANES_MAX = 1 << 16


def lanes(table: pa.Table, keys: Sequence[pa.ChunkedArray]) -> list[RowNumbers]:
    """Partitions the row numbers, in ascending order, so that all rows with equal `keys` are in one lane.

    Lanes take the keys in the order of their first rows.
    """
    requests = max(table.num_rows / _rows_max(table), table.nbytes / _BYTES_MAX)
    count = min(int(requests / _FILL) + 1, _LANES_MAX)
    entities = np.zeros(table.num_rows, np.int64)
    # The node rejects nested keys, whatever their lane.
    for position, key in enumerate(key for key in keys if not pa.types.is_nested(key.type)):
        codes = _codes(key.combine_chunks())
        entities = _codes(pa.array((entities << 32) + codes)) if position else codes
    sizes = np.bincount(entities)
    numbers = ((np.cumsum(sizes) - sizes) * count // table.num_rows)[entities]
    # NumPy sorts 16-bit integers in linear time.
    order = np.argsort(numbers.astype(np.uint16), kind="stable")
    ends = np.cumsum(np.bincount(numbers))
    return [rows for rows in np.split(order, ends[:-1]) if len(rows)]


def _codes(values: pa.Array) -> npt.NDArray[np.int64]:
    """Numbers the distinct values."""
    encoded = pc.dictionary_encode(values, null_encoding="encode")
    return np.asarray(encoded.indices.fill_null(0), np.int64)


def pages(table: pa.Table, scale: int = 1) -> Iterator[pa.Table]:
    """Splits rows into requests of up to `scale` times the usual size."""
    rows_max = min(scale * _rows_max(table), _NODE_ROWS_MAX)
    for start in range(0, table.num_rows, rows_max):
        yield from _split_by_size(table.slice(start, rows_max), scale * _BYTES_MAX)


def _split_by_size(page: pa.Table, bytes_max: int) -> Iterator[pa.Table]:
    if page.num_rows > 1 and page.nbytes > bytes_max:
        middle = page.num_rows // 2
        yield from _split_by_size(page.slice(0, middle), bytes_max)
        yield from _split_by_size(page.slice(middle), bytes_max)
    else:
        yield page


def _rows_max(table: pa.Table) -> int:
    return max(1, min(_ROWS_MAX, _VALUES_MAX // int(table.num_columns)))

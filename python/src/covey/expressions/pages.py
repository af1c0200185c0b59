"""Rows that are read a page at a time, so that a file of any size needs the same memory."""

from __future__ import annotations

import tempfile
import weakref
from collections import Counter
from collections.abc import Callable, Iterator

import pyarrow as pa

from ..values import columns

# A page ends with the part that brings it to one of these sizes. Smaller pages are not pushed in bulk.
_ROWS_MIN, _BYTES_MIN = 100_000, 16 << 20


class Pages:
    """Tables with the same columns, which can be read repeatedly. There is at least one."""

    def __init__(self, read: Callable[[], Iterator[pa.Table]], sample: pa.Table, num_rows: int) -> None:
        self._read = read
        # All rows if they are in memory, and otherwise none of them.
        self.sample = sample
        self.num_rows = num_rows

    @classmethod
    def of(cls, rows: pa.Table) -> Pages:
        """Rows in memory, as one page."""
        return cls(lambda: iter([rows]), rows, rows.num_rows)

    @property
    def column_names(self) -> list[str]:
        """The names of the columns."""
        return list(self.sample.column_names)

    @property
    def is_in_memory(self) -> bool:
        """Whether `sample` has all rows."""
        return bool(self.sample.num_rows == self.num_rows)

    def __iter__(self) -> Iterator[pa.Table]:
        return iter([self.sample]) if self.is_in_memory else self._read()

    def map(self, change: Callable[[pa.Table], pa.Table]) -> Pages:
        """Changes the columns of each page: once for rows in memory, and otherwise whenever they are read."""
        return Pages(lambda: map(change, self), change(self.sample), self.num_rows)

    def with_columns(self, added: pa.Table) -> Pages:
        """Adds columns that have a value for each row."""

        def extended(page: pa.Table, start: int) -> pa.Table:
            for name in added.column_names:
                page = page.append_column(name, added[name].slice(start, page.num_rows))
            return page

        def read() -> Iterator[pa.Table]:
            start = 0
            for page in self:
                yield extended(page, start)
                start += page.num_rows

        return Pages(read, extended(self.sample, 0), self.num_rows)

    def empty_columns(self) -> set[str]:
        """The columns without any value. Without rows, there are none."""
        nulls: Counter[str] = Counter()
        for page in self:
            nulls.update({name: page[name].null_count for name in page.column_names})
        return {name for name, count in nulls.items() if 0 < count == self.num_rows}

    def table(self) -> pa.Table:
        """All rows in memory."""
        return self.sample if self.is_in_memory else pa.concat_tables(self)


class Spool:
    """Keeps Arrow streams in an unnamed temporary file, which only its owner can read."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115 (it is closed with its last page)
        weakref.finalize(self, self._file.close)
        self._sizes: list[int] = []
        self._sample = pa.table({})
        self._num_rows = 0

    def add(self, stream: bytes) -> None:
        """Adds the next rows."""
        rows = pa.table(columns.read_stream(stream))
        self._sample = rows.schema.empty_table()
        self._num_rows += rows.num_rows
        self._file.write(stream)
        self._sizes.append(len(stream))

    def pages(self) -> Pages:
        """The rows so far."""
        return Pages(self._read, self._sample, self._num_rows)

    def _read(self) -> Iterator[pa.Table]:
        parts: list[pa.Table] = []
        position = start = 0
        for size in self._sizes:
            self._file.seek(position)
            parts.append(pa.table(columns.read_stream(self._file.read(size))))
            position += size
            if sum(map(len, parts)) >= _ROWS_MIN or position - start >= _BYTES_MIN:
                yield pa.concat_tables(parts).combine_chunks()
                parts = []
                start = position
        if parts:
            yield pa.concat_tables(parts).combine_chunks()

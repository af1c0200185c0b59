"""Tabular results returned by the cluster."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator
from itertools import repeat
from typing import TYPE_CHECKING, Any, TypeAlias

import pyarrow as pa
import pyarrow.compute as pc

from .errors import ColumnNotFoundError
from .presentation.display import cell_text, printable, table_html
from .values.columns import read_stream
from .values.encoded_rows import EncodedRows

if TYPE_CHECKING:
    import pandas
    import polars

# Rows that are printed, and that a notebook shows.
_PREVIEW_ROWS, _NOTEBOOK_ROWS = 10, 20

# Columns by name. A list is a `float64` column.
Columns: TypeAlias = dict[str, pa.Array | pa.ChunkedArray | list[float]]
# The forms of a response. For a few rows, building a table costs more than reading their values.
Data: TypeAlias = pa.Table | pa.RecordBatch | Columns | EncodedRows


class Frame:
    """An Arrow table that converts to a pandas or Polars DataFrame."""

    def __init__(self, arrow: Data) -> None:
        self._data = arrow

    @property
    def arrow(self) -> pa.Table:
        """The Arrow table."""
        table = self._data = as_table(self._data)
        return table

    @arrow.setter
    def arrow(self, table: pa.Table) -> None:
        self._data = table

    def __setstate__(self, state: dict[str, Any]) -> None:
        # Earlier releases pickled the table as `arrow`.
        vars(self).update({"_data" if name == "arrow" else name: value for name, value in state.items()})

    @property
    def columns(self) -> list[str]:
        """The names of the columns."""
        return list(self.arrow.column_names)

    def to_pandas(self) -> pandas.DataFrame:
        """Converts the table to a pandas DataFrame.

        A column of integers with a null becomes `float64`, or `Int64` if floats would round a value.
        """
        frame: pandas.DataFrame = self.arrow.to_pandas()
        for position, column in enumerate(self.arrow.columns):
            if (
                column.type == pa.int64()
                and column.null_count
                and _is_wide(column)
                and frame.shape[1] == self.arrow.num_columns
            ):
                import pandas

                frame.isetitem(position, pandas.array(column.to_pylist(), dtype="Int64"))
        return frame

    def to_polars(self) -> polars.DataFrame:
        """Converts the table to a Polars DataFrame."""
        import polars

        frame = polars.from_arrow(self.arrow)
        assert isinstance(frame, polars.DataFrame)  # noqa: S101 (a table never yields a Series)
        return frame

    def to_pylist(self) -> list[dict[str, Any]]:
        """The rows as dictionaries."""
        data = self._data
        if isinstance(data, EncodedRows):
            if (rows := data.to_dicts()) is not None:
                return rows
            data = _decoded(data)
        names, columns = (
            (data, data.values()) if isinstance(data, dict) else (data.schema.names, data.columns)
        )
        if not names:
            return [{} for _ in range(len(self))]
        # Arrow's own method also builds a field for each column, and looks up each value by name.
        values = [column if isinstance(column, list) else column.to_pylist() for column in columns]
        return list(map(dict, map(zip, repeat(names), zip(*values, strict=True))))

    def __getitem__(self, name: str) -> pa.ChunkedArray:
        """Returns a column, which can be assigned to a DataFrame."""
        if name not in self.arrow.schema.names:
            reason = f"no column `{name}`; available columns: {', '.join(self.columns)}"
            raise ColumnNotFoundError(
                reason, "pass one name; to select rows or several columns, call `to_pandas`"
            )
        return self.arrow.column(name)

    def __len__(self) -> int:
        return int(self.arrow.num_rows)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return iter(self.to_pylist())

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self.arrow.__arrow_c_stream__(requested_schema)

    def __repr__(self) -> str:
        return "\n".join([*self._lines(), self._summary()])

    def _repr_html_(self) -> str:
        rows = [list(row.values()) for row in self.arrow.slice(0, _NOTEBOOK_ROWS).to_pylist()]
        rest = [["..."] * len(self.columns)] if len(self) > _NOTEBOOK_ROWS else []
        return table_html(self.columns, [*rows, *rest], self._summary())

    def _summary(self) -> str:
        return f"[{len(self)} rows, {len(self.columns)} columns]"

    def _lines(self) -> list[str]:
        """The first rows, in columns of equal width."""
        rows = self.arrow.slice(0, _PREVIEW_ROWS).to_pylist()
        texts = [self.columns, *([cell_text(value) for value in row.values()] for row in rows)]
        preview = [[printable(text) for text in row] for row in texts]
        if not self.columns:
            return []
        widths = [max(map(len, cells)) for cells in zip(*preview, strict=True)]
        lines = [
            "  ".join(cell.rjust(width) for cell, width in zip(row, widths, strict=True)) for row in preview
        ]
        return [*lines, "..."] if len(self) > _PREVIEW_ROWS else lines


def _is_wide(integers: pa.ChunkedArray) -> bool:
    return any(abs(limit or 0) > 1 << 53 for limit in pc.min_max(integers).as_py().values())


def _decoded(rows: EncodedRows) -> pa.Table | pa.RecordBatch | Columns:
    table = read_stream(rows.stream)
    return given_columns(table, rows.added) | rows.added if rows.added else table


def as_table(data: Data) -> pa.Table:
    """The data as an Arrow table."""
    if isinstance(data, EncodedRows):
        data = _decoded(data)
    if isinstance(data, dict):
        arrays = [pa.array(it, pa.float64()) if isinstance(it, list) else it for it in data.values()]
        return pa.Table.from_arrays(arrays, list(data))
    return pa.Table.from_batches([data]) if isinstance(data, pa.RecordBatch) else data


def combined(parts: list[Data]) -> Data:
    """Like `concat`, but a single response keeps its form."""
    return parts[0] if len(parts) == 1 else concat([as_table(part) for part in parts])


def concat(parts: list[pa.Table]) -> pa.Table:
    """Concatenates response tables. A column without values in one takes its type from the others."""
    if len(parts) < 2:
        return parts[0] if parts else pa.table({})
    return pa.concat_tables(parts, promote_options="permissive")


def unused_name(name: str, taken: Container[str], prefix: str = "given_") -> str:
    """The name, with the prefix as often as it takes to differ from those of the other columns."""
    while name in taken:
        name = prefix + name
    return name


def given_columns(
    given: pa.Table | pa.RecordBatch, added: Collection[str]
) -> dict[str, pa.ChunkedArray | pa.Array]:
    """The caller's columns for a result that also has the `added` ones. Only those that clash are renamed."""
    names = given.schema.names
    taken, columns = {*added, *names}, {}
    for name, column in zip(names, given.columns, strict=True):
        free = unused_name(name, taken) if name in added else name
        taken.add(free)
        columns[free] = column
    return columns

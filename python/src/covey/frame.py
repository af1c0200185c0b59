"""Tabular results returned by the cluster."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.compute as pc

from .errors import ColumnNotFoundError
from .presentation.display import cell_text, printable, table_html

if TYPE_CHECKING:
    import pandas
    import polars

# Rows that are printed, and that a notebook shows.
_PREVIEW_ROWS, _NOTEBOOK_ROWS = 10, 20


class Frame:
    """An Arrow table that converts to a pandas or Polars DataFrame."""

    def __init__(self, arrow: pa.Table) -> None:
        self.arrow = arrow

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
        rows: list[dict[str, Any]] = self.arrow.to_pylist()
        return rows

    def __getitem__(self, name: str) -> pa.ChunkedArray:
        """Returns a column, which can be assigned to a DataFrame."""
        if name not in self.arrow.column_names:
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


def given_columns(given: pa.Table, added: Collection[str]) -> dict[str, pa.ChunkedArray]:
    """The caller's columns for a result that also has the `added` ones. Only those that clash are renamed."""
    taken, columns = {*added, *given.column_names}, {}
    for name, column in zip(given.column_names, given.columns, strict=True):
        free = unused_name(name, taken) if name in added else name
        taken.add(free)
        columns[free] = column
    return columns

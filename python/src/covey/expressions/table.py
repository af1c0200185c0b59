"""Tables of attributes, such as accounts or products, that events can be joined with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from ..errors import InvalidError, warn
from ..values.arguments import listed
from . import reading, versions
from .names import find_column
from .source import Source

if TYPE_CHECKING:
    from ..client import Client


class Table(Source):
    """Stores a table for `Events.join`, or opens a stored one. Only new and changed rows are written.

    Args:
        client: The client.
        name: The table's name.
        rows: A data frame, an Arrow table, a list of rows, or the path of a CSV or Parquet file.
        key: The column that identifies a row, or a list of columns.
        time: The column with the time from which a row is valid. Without it, a row's first values are valid
            for all events, and a change is valid from now.
        types: The types of columns that should not be inferred, such as `{"taste": "vector(8)"}`.
        pii: The columns with personal data.
    """

    kind = "table"

    def __init__(
        self,
        client: Client,
        name: str,
        rows: object = None,
        *,
        key: object = None,
        time: object = None,
        types: Mapping[Any, str] | None = None,
        pii: Sequence[object] = (),
    ) -> None:
        super().__init__(client, name)
        given = key if isinstance(key, list) else [key]
        keys = self._setting("key", None if key is None else [str(it) for it in given])
        self.time: str | None = self._setting("time", None if time is None else str(time))
        if rows is None:
            self._require_stored()
            return
        if not keys:
            raise InvalidError("`key` is missing", "pass the column that identifies a row")
        table, earlier = self.read(rows, types), set(self.columns)
        times = [] if self.time is None else [find_column("time", self.time, table.column_names)]
        self._infer(table, {**(types or {}), **dict.fromkeys(times, "timestamp")})
        self.keys = [self._check_key("key", find_column("key", it, table.column_names)) for it in keys]
        table = reading.converted(client, table, self.types, row_time=times[0] if times else None)
        for column in (*keys, *times):
            reading.require_values("key" if column in keys else "time", table, column)
        next_step = "drop the duplicates, or pass a `time` column that distinguishes the versions of a row"
        reading.require_unique("key", table.select([*keys, *times]), next_step)
        self.settings |= {"key": keys, "time": self.time}
        self._declare(listed("pii", pii), is_stream=False)
        self._store(table, earlier)

    def _store(self, rows: pa.Table, earlier_columns: set[str]) -> None:
        valid = np.zeros(len(rows), np.int64) if self.time is None else versions.micros(rows[self.time])
        if not earlier_columns:
            versions.push(self, rows, valid, valid)
            return
        if self.time is None and rows.num_rows:
            stored = versions.Stored(self, rows)
            kept = rows.select([it for it in rows.column_names if it in earlier_columns])
            if changed := np.count_nonzero(stored.found & stored.differs(kept, if_unreadable=False)):
                warn(
                    f"{changed} rows of `{self.name}` change from now: endpoints read the new values, but "
                    f"earlier events train on the old ones; to replace those too, {self._start_over()}"
                )
            if added := [it for it in rows.column_names if it not in earlier_columns]:
                versions.push(self, rows.select([*self.keys, *added]), valid, valid, partial=True)
            valid[stored.found] = versions.now()
        versions.write(self, rows, valid, valid)

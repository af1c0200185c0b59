"""Tables of attributes, such as accounts or products, that events can be joined with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from .. import definitions
from ..catalog.declared import EVENT_TIME
from ..errors import InvalidError, warn
from ..values.arguments import listed
from ..values.durations import timestamp_micros
from . import files, reading, versions
from .declaring import Catalog
from .names import find_column
from .source import Source

if TYPE_CHECKING:
    from ..client import Client

# The time from which the first values of a table without `time` are valid. Earlier releases used 1970.
_ALWAYS = "1000-01-01"


class Table(Source):
    """Stores a table for `Events.join`, or opens a stored one. Only new and changed rows are written.

    Args:
        client: The client.
        name: The table's name.
        rows: A data frame, an Arrow table, a list of rows, or the path of a file or a directory.
        key: The column that identifies a row, or a list of columns.
        time: The column with the time from which a row is valid. Without it, a row's first values are valid
            for all events, and a change is valid from now.
        types: The types of columns that should not be inferred, such as `{"taste": "vector(8)"}`.
        pii: The columns with personal data.
        file_options: How a file is written, such as `{"timezone": "Europe/Berlin"}`, as in `covey.Source`.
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
        file_options: Mapping[str, str] | None = None,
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
        self._require_own("changed")
        earlier = set(self.columns)
        times = [] if self.time is None else [self.time]
        stated = {**(types or {}), **dict.fromkeys(times, "timestamp")}
        layout = files.Layout(self._declared(stated), keys, [*keys, *times], self.time, file_options or {})
        found = files.read(client, rows, layout)
        for column in times:
            find_column("time", column, found.pages.column_names)
        self._infer(found, stated, keys)
        self.keys = [self._check_key("key", find_column("key", it, found.pages.column_names)) for it in keys]
        pages = found.pages.map(lambda it: reading.converted(client, it, self.types, row_time=self.time))
        # A node has checked the rows that are not in memory.
        for column in (*keys, *times):
            reading.require_values("key" if column in keys else "time", pages.sample, column)
        next_step = "drop the duplicates, or pass a `time` column that distinguishes the versions of a row"
        reading.require_unique("key", pages.sample.select([*keys, *times]), next_step)
        self.settings |= {"key": keys, "time": self.time}
        if not earlier:
            self._keep_time_zone(file_options or {})
            if self.time is None:
                self.settings["valid_from"] = _ALWAYS
        self._declare(listed("pii", pii), is_stream=False)
        self._backdated = 0
        if changed := sum(self._store(it, earlier) for it in pages):
            warn(
                f"{changed} rows of `{self.name}` change from now: endpoints read the new values, but "
                f"earlier events train on the old ones; to replace those too, {self._start_over()}"
            )
        if self._backdated:
            self._warn_of_joined_windows()

    def follow(self, address: str, *, time: str | None = None, **options: Any) -> None:
        """Keeps storing the rows of a directory, table, topic or database, through a source of this name.

        Args:
            address: A location that the nodes allow, such as `s3://bucket/accounts`.
            time: The source's column with the time from which a row is valid. Defaults to the table's `time`,
                and in a topic without one to the time of the message.
            options: Those of `covey.Source`, such as `query`, `cursor` and `every`.
        """
        self._require_own("changed")
        time = self.time if time is None else time
        if time is None and not address.startswith("kafka"):
            reason = f"`time` is missing, and `{self.name}` has no column with the time of a row"
            raise InvalidError(reason, "pass the source's column with the time from which a row is valid")
        rename = {} if time in (None, EVENT_TIME) else {time: EVENT_TIME}
        options["rename"] = self._renames(options.get("rename", {})) | rename
        if time in self.columns and options.get("table"):
            reason = f"`{time}` cannot be read from a database both as a column and as the time of its row"
            next_step = "pass a `query` that also returns it under another name, and that name as `time`"
            raise InvalidError(reason, next_step)
        self.client.apply(definitions.Source(self.name, self.name, address, **self._with_time_zone(options)))
        if time in self.columns:
            warn(
                f"`{time}` is the time of the followed rows, and null as their column; to use it as a "
                "feature, give the source a copy of it, and pass that as `time`"
            )

    def _store(self, rows: pa.Table, earlier_columns: set[str]) -> int:
        """Returns the number of rows that change from now, although earlier events had other values."""
        began = versions.now()
        if self.time is None:
            start = timestamp_micros("valid_from", self.settings.get("valid_from", "1970-01-01"))
            valid = np.full(len(rows), start, np.int64)
        else:
            valid = versions.micros(rows[self.time])
        if not earlier_columns:
            versions.push(self, rows, valid, valid)
            return 0
        changed = 0
        if self.time is None and rows.num_rows:
            stored = versions.Stored(self, rows)
            kept = rows.select([it for it in rows.column_names if it in earlier_columns])
            changed = int(np.count_nonzero(stored.found & stored.differs(kept, if_unreadable=False)))
            if added := [it for it in rows.column_names if it not in earlier_columns]:
                versions.push(self, rows.select([*self.keys, *added]), valid, valid, partial=True)
            valid[stored.found] = versions.now()
        self._backdated += int(np.count_nonzero(versions.write(self, rows, valid, valid) < began))
        return changed

    def _warn_of_joined_windows(self) -> None:
        """Says that windows do not follow the rows which hold for the past."""
        views = Catalog(self.client).views.values()
        if streams := sorted(
            {it.stream for it in views if any(join.view == self.name for join in it.joined)}
        ):
            warn(
                f"{self._backdated} rows of `{self.name}` hold for the past, but windows over its columns "
                f"keep the values that they have joined to the stored events of `{streams[0]}`, and a "
                "window by a changed value does not count them; if those events are affected, join them "
                "again by giving the column a new `alias`"
            )

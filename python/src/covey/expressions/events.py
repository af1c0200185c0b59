"""A stream of events, from which expressions start."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, overload

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .. import definitions
from ..calls import checked
from ..catalog.declared import EVENT_TIME
from ..errors import ArgumentTypeError, ArgumentValueError, InvalidError, NotFoundError
from ..frame import Frame
from ..suggestions import search
from ..values.arguments import is_scalar, listed
from ..values.columns import TIMESTAMP
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from . import building, cutoffs, merging, reading, storing, timing, versions
from .columns import Field, JoinedTable
from .expression import Expression, require
from .grouping import Group
from .names import find_column, stored_name
from .source import Source
from .subset import Subset
from .table import Table

if TYPE_CHECKING:
    from ..client import Client
    from .training_data import TrainingData

# The default `future_tolerance` of a view.
_FUTURE_MICROS_MAX = 3_600_000_000


class Events(Source):
    """Stores events, or opens stored ones. A row with a stored ID corrects that event.

    Args:
        client: The client.
        name: The stream's name.
        rows: A data frame, an Arrow table, a list of rows, or the path of a CSV or Parquet file.
        id: The column that identifies an event, or a list of columns.
        time: The column with the time of the event. A time without a zone is in UTC.
        arrived: The column with the time at which the event was received, if events can be late. Windows see
            an event only from then. A new event without a value arrives now.
        known: For each column whose value arrives after the event, such as a label: the column with the
            time of its arrival, or the delay. Windows see the value only from then.
        types: The types of columns that should not be inferred, such as `{"zip": "string"}`.
        pii: The columns with personal data.
        replace: Whether the rows are all events. Stored events that they lack are then deleted.
    """

    kind = "events"

    def __init__(
        self,
        client: Client,
        name: str,
        rows: object = None,
        *,
        id: object = None,  # noqa: A002 (the natural name of the argument)
        time: object = None,
        arrived: object = None,
        known: Mapping[Any, Duration] | None = None,
        types: Mapping[Any, str] | None = None,
        pii: Sequence[object] = (),
        replace: bool = False,
    ) -> None:
        super().__init__(client, name)
        # What storing the rows has changed; `None` without rows, and below cluster version 5.
        self.report: merging.Report | None = None
        given = id if isinstance(id, list) else [id]
        parts = self._setting("id", None if id is None else [str(it) for it in given])
        self.time: str = self._setting("time", None if time is None else str(time))
        self.arrived: str | None = self._setting("arrived", None if arrived is None else str(arrived))
        if rows is None:
            self._require_stored()
            if known or types or pii or replace:
                raise InvalidError(
                    "`replace`, `known`, `types` and `pii` have no effect without `rows`", "pass the rows"
                )
            return
        table, is_new = self.read(rows, types), not self.settings
        if not parts or self.time is None:
            next_step = f"pass one of the columns: {', '.join(table.column_names):.1000}"
            raise InvalidError(f"`{'time' if parts else 'id'}` is missing", next_step)
        self._define(table, parts, known or {}, types or {})
        table = storing.prepare(self, table)
        storing.check_ids(self, table)
        storing.check_times(self, table)
        if is_new and (versions.micros(table[self.time]) > versions.now() + _FUTURE_MICROS_MAX).any():
            next_step = "drop those rows; for local times, use covey.with_conventions(rows, timezone=...)"
            raise InvalidError(f"time: `{self.time}` has times more than an hour in the future", next_step)
        is_replacement = replace and not is_new
        if is_replacement:
            merging.check_replacement(table)
        self._declare(listed("pii", pii), is_stream=True)
        if is_replacement:
            merging.require_support(self, "`replace`")
        self.report = merging.replace(self, table) if is_replacement else storing.store(self, table)

    @property
    def id(self) -> str:
        """The column that identifies an event."""
        return self.keys[0]

    @property
    def known(self) -> dict[str, str | timedelta]:
        """For each column that arrives after its event, the column with that time, or the delay."""
        stored = self.settings["known"].items()
        return {name: it if isinstance(it, str) else timedelta(microseconds=it) for name, it in stored}

    @property
    def late_columns(self) -> set[str]:
        """The columns that an event does not have yet when it is scored."""
        return {*self.known, *(it for it in self.known.values() if isinstance(it, str))}

    def __getitem__(self, column: object) -> Field:
        """The event's own value of a column."""
        name = find_column(self.name, column, self.columns)
        return Field(name, self.columns[name], f"{self.name}[{name!r}]", self, name)

    @checked
    def by(self, *keys: object) -> Group:
        """For each event, the earlier events that have the same values in these columns."""
        given = [it for key in keys for it in (key if isinstance(key, list) else [key])]
        names = sorted({self._check_key("by", it) for it in given})
        if not names or self.id in names:
            raise ArgumentValueError(f"`by` has the keys {names}", "pass columns that several events share")
        code = f"{self.name}.by({', '.join(map(repr, names))})"
        return Group(self, {it: self[it] for it in names}, "_".join(names), code)

    @overload
    def join(self, other: Table, on: object = None) -> JoinedTable: ...
    @overload
    def join(self, other: Group, on: object = None) -> Group: ...
    @checked
    def join(self, other: Table | Group, on: object = None) -> JoinedTable | Group:
        """For each event, a table's row as of its time, or a group of earlier events.

        Args:
            other: A table, or a group such as `logins.by("user_id")`.
            on: The column that supplies the key, or a column of another joined table. For several keys, a
                mapping from their names. Defaults to the columns with the keys' names.
        """
        if not isinstance(other, (Table, Group)):
            raise ArgumentTypeError(f"`join` cannot join {other!r:.80}", "pass a table, or `events.by(KEY)`")
        source = other if isinstance(other, Table) else other.events
        given: dict[str, object] = {it: it for it in other.keys}
        if isinstance(on, Mapping):
            given |= {find_column("on", key, other.keys): value for key, value in on.items()}
        elif on is not None and len(given) == 1:
            given = dict.fromkeys(given, on)
        elif on is not None:
            raise ArgumentValueError(f"`on` is {on!r}", f"pass a mapping with the keys {list(given)}")
        keys = {}
        for key, value in given.items():
            found = value if isinstance(value, Expression) else self[find_column("on", value, self.columns)]
            if isinstance(found, Field) and found.type != (kind := source.columns[key]):
                reason = f"on: `{found}` is of type {found.type}, but `{key}` of `{source.name}` is {kind}"
                raise ArgumentTypeError(reason, self._retype(found.column, kind))
            keys[key] = require("on", found, (source.columns[key],))
        prefix = "_".join([*(it.name for key, it in keys.items() if it.name != key), source.name])
        code = f"{self.name}.join({other.name if isinstance(other, Table) else other}, on={given})"
        if isinstance(other, Table):
            return JoinedTable(other, keys, prefix, code)
        return dataclasses.replace(other, keys=keys, prefix=f"{prefix}_{other.prefix}", code=code)

    @checked
    def where(self, condition: Expression) -> Subset:
        """The events that match, as the examples of `training_set`. Windows still see all events.

        Args:
            condition: A boolean expression of the event's own columns, except the label and late ones.
        """
        return Subset.of(self, condition)

    @checked
    def training_set(
        self,
        features: Iterable[Expression],
        *,
        label: object = None,
        since: Timestamp | None = None,
        until: Timestamp | None = None,
        name: str | None = None,
        at: object = None,
    ) -> TrainingData:
        """Declares the features, and computes them for each event as of just before it.

        Args:
            features: Expressions. Those that would reveal the label are rejected.
            label: The column to predict. Events in which it is null are left out.
            since: The time of the first example. Windows also see earlier events.
            until: The exclusive end of the examples.
            name: The name of the service, dataset and model. Defaults to `EVENTS_LABEL`.
            at: Cutoffs to use as the examples instead of the events: rows with the features' keys, the time
                column and the label. The name then defaults to `EVENTS_by_KEY_LABEL`.
        """
        if at is not None:
            return cutoffs.training_set(self, features, label, at, (since, until), name)
        return building.event_set(self, features, label, (since, until), name)

    suggest = checked(search.suggest)

    @checked
    def update(self, rows: object, *, time: Timestamp | None = None) -> None:
        """Sets columns of stored events, such as their labels. Earlier events' features do not change.

        Args:
            rows: The events' IDs and the new values.
            time: When the values became known: a column of the rows, or a timestamp. Defaults to now.
        """
        table = self.read(rows)
        known = self.arrival_times(table, time)
        for column in (it for it in table.column_names if it != time):
            find_column("rows", column, self.columns)
        table = storing.prepare(self, table)
        storing.check_ids(self, table)
        columns = [it for it in table.column_names if it not in (self.time, self.arrived)]
        storing.update(self, table.select(columns), known)

    @checked
    def remove(self, rows: object) -> int:
        """Deletes some events from all windows and later training sets, and returns their number.

        Args:
            rows: Rows with the events' IDs, or a list of IDs.
        """
        given = reading.ids_or_rows(self, self.id, rows)
        if not given.num_rows:
            return 0
        needed = [it for it in given.column_names if it in (self.id, *self.settings["id"])]
        table = storing.prepare(self, given.select(needed))
        storing.check_ids(self, table)
        merging.require_support(self, "`remove`")
        times = timing.stored_times(self, table)
        stored = pa.table({self.id: table[self.id], self.time: times}).filter(times.is_valid())
        return merging.delete(self, stored)

    def follow(self, address: str, **options: Any) -> None:
        """Keeps storing the events of a directory, table, topic or database, through a source of this name.

        Args:
            address: A location that the nodes allow, such as `s3://bucket/payments`.
            options: Those of `covey.Source`, such as `table`, `cursor` and `every`.
        """
        self.client.apply(definitions.Source(self.name, self.name, address, **options))

    def unfollow(self) -> None:
        """Removes the source of `follow`. The events remain."""
        with contextlib.suppress(NotFoundError):
            self.client.delete("source", self.name)

    def arrival_times(self, rows: pa.Table, time: Timestamp | None) -> versions.Times:
        """Resolves a `time` argument to microseconds for each row. No value arrives later than now."""
        if isinstance(time, str) and time in rows.column_names:
            times = reading.converted(self.client, rows, {time: TIMESTAMP}, row_time=time)
            reading.require_values("time", times, time)
            return np.minimum(versions.micros(times[time]), versions.now())
        if not is_scalar(time):
            raise InvalidError(
                "`time` has several values", "add them to the rows, and pass that column's name"
            )
        at = versions.now() if time is None else min(timestamp_micros("time", time), versions.now())
        return np.full(len(rows), at, np.int64)

    @checked
    def history(self, *, since: Timestamp | None = None, until: Timestamp | None = None) -> Frame:
        """The current version of each event, in the order of time."""
        rows = self.client.history(self.name, since=since, until=until).arrow
        stored = {name: EVENT_TIME if name == self.time else stored_name(name) for name in self.columns}
        table = pa.table({name: reading.typed(rows[stored[name]], it) for name, it in self.types.items()})
        order = pa.table({"time": table[self.time], "id": table[self.id]})
        return Frame(table.take(pc.sort_indices(order, [("time", "ascending"), ("id", "ascending")])))

    def _define(
        self, rows: pa.Table, parts: list[str], known: Mapping[Any, Duration], types: Mapping[Any, str]
    ) -> None:
        """Derives the settings and columns from the arguments."""
        find_column("time", self.time, rows.column_names)
        key = "/".join(find_column("id", it, rows.column_names) for it in parts)
        late = dict(self.settings.get("known", {}))
        for column, given in known.items():
            name = find_column("known", column, [*rows.column_names, *self.columns, *map(str, types)])
            is_column = str(given) in (*rows.column_names, *self.columns)
            arrival = str(given) if is_column else duration_micros(f"known[{name!r}]", given)
            if {name, arrival} & {self.time, *parts} or (isinstance(arrival, int) and arrival < 0):
                next_step = "map a column other than `id` and `time` to a later time column, or to a delay"
                raise InvalidError(f"known: `{name}` cannot become known at `{given}`", next_step)
            if name in self.columns and late.get(name, 0) != arrival:
                reason = f"known: the stored values of `{name}` became known at other times than `{given}`"
                raise InvalidError(reason, self._start_over())
            late[name] = arrival
        times = dict.fromkeys([self.time, *(it for it in late.values() if isinstance(it, str))], "timestamp")
        if self.arrived is not None:
            others = [it for it in {*rows.column_names, *self.columns} if it not in (*times, *parts, *late)]
            times[find_column("arrived", self.arrived, sorted(others))] = "timestamp"
        self._infer(rows, {**types, **times, **({key: "string"} if len(parts) > 1 else {})})
        self.keys = [self._check_key("id", key)]
        self.settings |= {"id": parts, "time": self.time, "arrived": self.arrived, "known": late}

"""A stream of events, from which expressions start."""

from __future__ import annotations

import copy
import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeGuard, overload

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .. import definitions
from ..calls import checked
from ..catalog.declared import EVENT_TIME
from ..errors import ArgumentTypeError, ArgumentValueError, InvalidError, warn
from ..frame import Frame
from ..suggestions import search
from ..values.arguments import is_scalar, listed
from ..values.columns import TIMESTAMP
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from . import (
    building,
    correcting,
    cutoffs,
    files,
    float_keys,
    generated_ids,
    merging,
    reading,
    reloading,
    storing,
    updating,
    versions,
)
from .columns import Field, JoinedTable
from .computed import ALL, Computed, as_key, on_events
from .expression import Expression, require
from .grouping import Group
from .joining import joined_table, reject_options
from .names import find_column, stored_name
from .source import Source
from .subset import Subset
from .table import Table

if TYPE_CHECKING:
    from ..client import Client
    from .pages import Pages
    from .training_data import TrainingData


class Events(Source):
    """Stores events, or opens stored ones. A row with a stored ID corrects that event.

    Args:
        client: The client.
        name: The stream's name, or `PROJECT.NAME` to open one that another project shares.
        rows: A data frame, an Arrow table, a list of rows, or the path of a file or a directory.
        id: The column that identifies an event, or a list of columns.
        time: The column with the time of the event. A time without a zone is in UTC.
        arrived: The column with the time at which the event was received, if events can be late. Windows see
            an event only from then. A new event without a value arrives now.
        known: For each column whose value arrives after the event, such as a label: the column with the
            time of its arrival, or the delay. Windows see the value only from then.
        types: The types of columns that should not be inferred, such as `{"zip": "string"}`.
        pii: The columns with personal data.
        replace: Whether the rows are all events. Stored events that they lack are then deleted, and `types`,
            `time` and `known` may correct the stored ones.
        generate_id: Whether to derive `generated_id` from the values of events that have no `id`.
        file_options: How a file is written, such as `{"timezone": "Europe/Berlin"}`, as in `covey.Source`.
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
        generate_id: bool = False,
        file_options: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(client, name)
        # What storing the rows has changed; `None` without rows, and below cluster version 5.
        self.report: merging.Report | None = None
        self._float_keys: float_keys.Candidates | None = None
        given = id if isinstance(id, list) else [id]
        parts = self._setting("id", None if id is None else [str(it) for it in given])
        self.time: str = self._setting("time", None if time is None or replace else str(time))
        self.arrived: str | None = self._setting("arrived", None if arrived is None else str(arrived))
        if rows is None:
            self._require_stored()
            if known or types or pii or replace or file_options:
                reason = "`replace`, `known`, `types`, `pii` and `file_options` have no effect without `rows`"
                raise InvalidError(reason, "pass the rows")
            return
        self._require_own("changed")
        if generated_ids.is_used(self):
            generate_id = True
        elif generate_id and parts:
            reason = f"`generate_id` is set, but the events are identified by {parts}"
            raise InvalidError(reason, "omit it, or store the rows under another name without `id`")
        stored = copy.copy(self) if self.settings else None
        self.columns, self.settings = dict(self.columns), dict(self.settings)
        if replace and time is not None:
            self.time = str(time)
        if replace:
            # These are corrected, or the call is rejected, before anything is declared.
            self.columns |= {
                str(name): kind for name, kind in (types or {}).items() if str(name) in self.columns
            }
        unique = [generated_ids.ID] if generate_id else parts or []
        layout = self._layout(unique, known or {}, types or {}, file_options or {})
        found = files.read(client, rows, layout)
        if not unique or self.time is None:
            next_step = f"pass one of the columns: {', '.join(found.pages.column_names):.1000}"
            next_step += "" if unique else "; if none identifies an event, pass generate_id=True"
            raise InvalidError(f"`{'time' if unique else 'id'}` is missing", next_step)
        self._define(found, None if generate_id else parts, known or {}, types or {}, replace=replace)
        if stored is None or replace:
            self._keep_time_zone(file_options or {})
        pages = self._checked(found.pages)
        self.report = self._store(pages, stored, listed("pii", pii), replace=replace)
        self._float_keys = float_keys.Candidates.of(self, pages)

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
        """For each event, the earlier events that have the same values in these columns or expressions.

        A key can also be a column of a joined table. Without keys, these are all earlier events.
        """
        given = [it for key in keys for it in (key if isinstance(key, list) else [key])]
        given = [it.column if self._is_key_column(it) else it for it in given]
        columns = (it for it in given if not isinstance(it, Expression))
        names = sorted({self._check_key("by", self._as_key("by", it)) for it in columns})
        if self.id in names:
            raise ArgumentValueError(f"`by` has the keys {names}", "pass columns that several events share")
        nodes = [as_key(it) for it in given if isinstance(it, Expression)] if given else [ALL]
        by_key = {Computed.of("by", self, it): it for it in nodes}
        computed = tuple(sorted(by_key, key=lambda it: it.name))
        values: dict[str, Expression] = {it: self[it] for it in names}
        values |= {it.name: by_key[it] for it in computed}
        arguments = [*names, *(by_key[it] for it in computed)] if given else []
        code = f"{self.name}.by({', '.join(map(repr, arguments))})"
        return Group(self, values, "_".join(it.name for it in values.values()), code, computed_keys=computed)

    @overload
    def join(
        self, other: Table, on: object = None, *, tolerance: Duration | None = None, limit: int | None = None
    ) -> JoinedTable: ...
    @overload
    def join(self, other: Group, on: object = None) -> Group: ...
    @checked
    def join(
        self,
        other: Table | Group,
        on: object = None,
        *,
        tolerance: Duration | None = None,
        limit: int | None = None,
    ) -> JoinedTable | Group:
        """For each event, a table's row as of its time, or a group of earlier events.

        Args:
            other: A table, or a group such as `logins.by("user_id")`.
            on: The column or expression that supplies the key, or a column of another joined table. For
                several keys, a mapping from their names. Defaults to the columns with the keys' names. With
                a list, such as `user["item"].last_n(5)`, each column of the table has one value per element.
            tolerance: A table's rows are not joined if they precede the event by more than this.
            limit: How many elements of a list are looked up, at most 32. Defaults to its window's length.
        """
        if not isinstance(other, (Table, Group)):
            raise ArgumentTypeError(f"`join` cannot join {other!r:.80}", "pass a table, or `events.by(KEY)`")
        source = other if isinstance(other, Table) else other.events
        given: dict[str, object] = {it: it for it in other.keys}
        types = source.columns if isinstance(other, Table) else other.key_types
        computed = [] if isinstance(other, Table) else [it.name for it in other.computed_keys]
        if isinstance(on, Mapping):
            given |= {find_column("on", key, other.keys): value for key, value in on.items()}
        elif on is not None and len(given) == 1:
            given = dict.fromkeys(given, on)
        elif on is not None:
            raise ArgumentValueError(f"`on` is {on!r}", f"pass a mapping with the keys {list(given)}")
        keys = {}
        for key, value in given.items():
            if key in computed and isinstance(other, Group):
                keys[key] = require("on", self._computed_key(other, key, value), (types[key],))
                continue
            found = value if isinstance(value, Expression) else self[find_column("on", value, self.columns)]
            if isinstance(found, Field) and found.events is self and types[key] == "int64":
                found = self[self._as_key("on", found.column)]
            if isinstance(found, Field) and found.type != (kind := types[key]):
                reason = f"on: `{found}` is of type {found.type}, but `{key}` of `{source.name}` is {kind}"
                raise ArgumentTypeError(reason, self._retype(found.column, kind))
            is_listed = isinstance(other, Table) and found.type == f"list({types[key]})"
            keys[key] = found if is_listed else require("on", found, (types[key],))
        renamed = (it.name for key, it in keys.items() if it.name != key and given[key] is not key)
        prefix = "_".join([*renamed, source.name])
        code = f"{self.name}.join({other.name if isinstance(other, Table) else other}, on={given})"
        if isinstance(other, Table):
            return joined_table(JoinedTable(other, keys, prefix, code), tolerance, limit)
        reject_options(tolerance, limit)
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
        self._require_own("changed")
        table = self.read(rows)
        known = self.arrival_times(table, time)
        for column in (it for it in table.column_names if it != time):
            find_column("rows", column, self.columns)
        table = storing.prepare(self, table)
        storing.check_ids(self, table)
        columns = [it for it in table.column_names if it not in (self.time, self.arrived)]
        if {*columns} <= {self.id, *self.settings["id"]}:
            warn("the rows have no column to set; to correct times, pass all events with replace=True")
        arrivals = [it for it in columns if it in self.known.values()]
        if arrivals and time is None:
            warn(f"windows see the values only from now; if they arrived earlier, pass time={arrivals[0]!r}")
        updating.update(self, table.select(columns), known)

    @checked
    def remove(self, rows: object) -> int:
        """Deletes some events from all windows and later training sets, and returns their number.

        Args:
            rows: Rows with the events' IDs, or a list of IDs.
        """
        self._require_own("changed")
        given = reading.ids_or_rows(self, self.id, rows)
        if not given.num_rows:
            return 0
        needed = [it for it in given.column_names if it in (self.id, *self.settings["id"])]
        table = storing.prepare(self, given.select(needed))
        storing.check_ids(self, table)
        merging.require_support(self, "`remove`")
        # A deletion applies at all times, whichever time its row has.
        times = versions.timestamps(np.full(len(table), versions.now()))
        return merging.delete(self, pa.table({self.id: table[self.id], self.time: times}))

    def follow(self, address: str, **options: Any) -> None:
        """Keeps storing the events of a directory, table, topic or database, through a source of this name.

        Args:
            address: A location that the nodes allow, such as `s3://bucket/payments`.
            options: Those of `covey.Source`, such as `table`, `cursor` and `every`.
        """
        self._require_own("changed")
        if generated_ids.is_used(self):
            reason = f"`{self.name}` has generated IDs, which a source cannot derive"
            raise InvalidError(
                reason, "store the events under another name, with the columns that are their `id`"
            )
        options["rename"] = self._renames(options.get("rename", {}))
        self.client.apply(definitions.Source(self.name, self.name, address, **self._with_time_zone(options)))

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

    def _computed_key(self, group: Group, key: str, given: object) -> Expression:
        """What supplies a group's computed key. By default, it is the same expression over these events."""
        if given is key:
            return on_events(group.keys[key], self)
        return as_key(given if isinstance(given, Expression) else self[given])

    def _is_key_column(self, node: object) -> TypeGuard[Field]:
        return isinstance(node, Field) and node.events.name == self.name and node.type in ("string", "int64")

    def _as_key(self, argument: str, column: object) -> str:
        """The name of a column that is used as a key. If a null has made it floats, it becomes integers."""
        name = find_column(argument, column, self.columns)
        if self.columns[name] == "float64" and self._float_keys and name in self._float_keys.columns:
            float_keys.convert(self, self._float_keys, name)
        return name

    def _layout(
        self,
        unique: list[str],
        known: Mapping[Any, Duration],
        types: Mapping[Any, str],
        file_options: Mapping[str, str],
    ) -> files.Layout:
        """What the arguments say about a file. A delay in `known` is the name of none of its columns."""
        times = [self.time, self.arrived, *(it for it in known.values() if isinstance(it, str))]
        declared = self._declared(types) | {it: "timestamp" for it in times if it is not None}
        return files.Layout(declared, unique if len(unique) == 1 else [], unique, self.time, file_options)

    def _define(
        self,
        given: files.Input,
        parts: list[str] | None,
        known: Mapping[Any, Duration],
        types: Mapping[Any, str],
        *,
        replace: bool,
    ) -> None:
        """Derives the settings and columns from the arguments. Without `parts`, IDs are generated."""
        names = given.pages.column_names
        find_column("time", self.time, names)
        key = generated_ids.ID if parts is None else "/".join(find_column("id", it, names) for it in parts)
        identifying = parts or self.settings.get("hashed", [])
        late = self._late(names, identifying, known, types, replace=replace)
        times = dict.fromkeys([self.time, *(it for it in late.values() if isinstance(it, str))], "timestamp")
        if self.arrived is not None:
            others = [it for it in {*names, *self.columns} if it not in (*times, *identifying, *late)]
            times[find_column("arrived", self.arrived, sorted(others))] = "timestamp"
        self._infer(given, {**types, **times, **({key: "string"} if len(parts or ()) > 1 else {})}, [key])
        if not identifying:
            excluded = [*late, *(it for it in times if it != self.time)]
            self.settings["hashed"] = generated_ids.hashed_columns(self, excluded)
            self.columns |= generated_ids.TYPES
        self.keys = [self._check_key("id", key)]
        self.settings |= {"id": parts or [key], "time": self.time, "arrived": self.arrived, "known": late}

    def _late(
        self,
        names: list[str],
        parts: list[str],
        known: Mapping[Any, Duration],
        types: Mapping[Any, str],
        *,
        replace: bool,
    ) -> dict[str, str | int]:
        """For each late column, the column with the time of its arrival, or its delay in microseconds."""
        late = dict(self.settings.get("known", {}))
        for column, given in known.items():
            name = find_column("known", column, [*names, *self.columns, *map(str, types)])
            is_column = str(given) in (*names, *self.columns)
            arrival = str(given) if is_column else duration_micros(f"known[{name!r}]", given)
            if name in self.columns and late.get(name, 0) != arrival and not replace:
                reason = f"known: the stored values of `{name}` became known at other times than `{given}`"
                raise InvalidError(reason, f"pass all events with replace=True, or {self._start_over()}")
            late[name] = arrival
        for name, arrival in late.items():
            if {name, arrival} & {self.time, *parts} or (isinstance(arrival, int) and arrival < 0):
                next_step = "map a column other than `id` and `time` to a later time column, or to a delay"
                raise InvalidError(
                    f"known: `{name}` cannot become known at `{known.get(name, arrival)}`", next_step
                )
        return late

    def _checked(self, rows: Pages) -> Pages:
        """Converts the rows, and rejects them unless all can be stored."""
        pages = rows.map(lambda it: storing.prepare(self, it))
        if generated_ids.is_used(self):
            personal = [it.name for it in self._view.columns if it.pii] if self._view else []
            generated_ids.check_unmasked(self, pages, personal)
            pages = generated_ids.added(self, pages)
        # A node has checked the IDs of the rows that are not in memory.
        storing.check_ids(self, pages.sample)
        tolerance = self._view.future_tolerance_micros if self._view else storing.FUTURE_MICROS
        for page in pages:
            storing.check_times(self, page)
            storing.check_not_future(self, page, tolerance)
        return pages

    def _store(
        self, rows: Pages, stored: Events | None, pii: list[object], *, replace: bool
    ) -> merging.Report | None:
        """Declares the stream, and stores checked rows. `stored` is its definition so far."""
        if stored is None:
            self._declare(pii, is_stream=True)
            report = reloading.store(self, rows, None)
            return report and dataclasses.replace(report, left_out=0)
        if not replace:
            found = reloading.compare(stored, rows, replace=False)
            self._declare(pii, is_stream=True)
            return reloading.store(self, rows, found)
        merging.check_replacement(rows)
        merging.require_support(stored, "`replace`")
        corrections = correcting.Corrections.between(stored, self)
        correcting.check(stored, rows, corrections)
        reloading.compare(stored, rows, replace=True)
        personal = [find_column("pii", it, [name for name in self.columns if name != self.id]) for it in pii]
        personal += correcting.drop_retyped(stored, corrections)
        if corrections.retimed:
            # The events are deleted before `known` changes, so that repeating an interrupted call is exact.
            corrected = self.settings["known"]
            self.settings["known"] = stored.settings["known"]
            self._declare(personal, is_stream=True)
            merging.withdraw(self, rows)
            self.settings["known"] = corrected
        self._declare(personal, is_stream=True)
        return merging.replace(self, rows)

    def _to_correct(self) -> str:
        return f"pass all events with its type in `types` and replace=True, or {self._start_over()}"

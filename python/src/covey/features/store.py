"""The feature store: writing rows and reading features."""

from __future__ import annotations

import functools
import uuid
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..calls.references import ServiceName, ViewName
from ..catalog.declared import (
    CREATED_TIME,
    EVENT_TIME,
    Inputs,
    destination_columns,
    invalidate_schemas,
    is_stored_stream,
    row_identities,
    service_inputs,
    view_keys,
    with_service_hint,
)
from ..errors import InvalidError, NotFoundError, UnsupportedError, warn
from ..frame import Data, Frame, combined, concat
from ..presentation.display import Card
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conversion, plain_rows
from ..values.columns import TIMESTAMP
from ..values.conventions import Option, options, replace_options, with_conventions
from ..values.durations import Duration, Timestamp
from ..values.encoded_rows import EncodedRows
from ..values.tables import Rows, Types, pages, to_original_table
from ..values.timestamps import (
    AsOf,
    TimeArgument,
    Timestamps,
    remember_time_column,
    resolve_as_of,
    warn_about_unused_times,
)
from ..wire import common_pb2 as common
from ..wire import features_pb2 as features
from . import bulk, duplicates, loads
from .duplicates import Ordinals
from .freshness import (
    Consistency,
    by_group,
    consistency,
    incomplete_views,
    input_lag,
    lag_limit_micros,
    read_positions,
    record_writes,
    staleness,
    to_wire,
)
from .partial import require_same_columns, require_support

# Larger numbers may be dates of the year 9999 without separators, or seconds.
_COUNTER_MAX = 99_990_100
# The other dates without separators.
_DATE_MIN = 19_000_101
_DATE_MAX = 21_991_231
# Rows per request. A node accepts 100,000 per push and 10,000 per read.
_ROWS_MAX = 10_000
_STATUSES = (
    "present",
    "null",
    "not found",
    "outside max age",
    "masked",
    "incomplete history",
    "incomplete window",
)


@dataclass(frozen=True)
class Pushed(Card):
    """The result of a push."""

    accepted: int = 0
    # The number of rows that were already stored.
    present: int = 0
    # The reason for each rejected row, by 0-based index.
    refused: dict[int, str] = field(default_factory=dict)
    # Each group's log position after the push. Reads can require at least these positions.
    positions: dict[int, int] = field(default_factory=dict, repr=False)
    # For a stream, each view's `accepted`, `present`, `refused` and `skipped` rows. The totals add them up.
    views: dict[str, dict[str, int]] = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class Merged:
    """The result of a merge into a stream."""

    accepted: int
    # How many of the accepted rows changed a stored event.
    corrected: int
    present: int
    # For each code of a warning, the number of rows and one of them.
    notes: dict[str, tuple[int, int]]


class Features(Frame):
    """Feature vectors, one per requested row."""

    def __init__(
        self,
        arrow: Data,
        codes: pa.Table | Callable[[], pa.Table],
        positions: dict[int, int],
        staleness: float,
        incomplete_views: list[str] | None = None,
        input_lag: float | None = None,
    ) -> None:
        super().__init__(arrow)
        self._codes = codes
        # The log positions from which the features were read.
        self.positions = positions
        # The maximum staleness in seconds.
        self.staleness = staleness
        # The views that may lack events of these entities, until the recovery of their stream ends.
        self.incomplete_views = incomplete_views or []
        # With `max_input_lag`: how many seconds the views are behind their sources and streams.
        self.input_lag = input_lag

    @property
    def statuses(self) -> Frame:
        """Each status: present, null, not found, outside max age, masked, or incomplete history or window."""
        if callable(codes := self._codes):
            codes = self._codes = codes()
        labels = pa.array([None, *_STATUSES])
        arrays = [pc.take(labels, column) for column in codes.columns]
        return Frame(pa.table(dict(zip(self.columns, arrays, strict=True))))


def push(
    view: ViewName,
    rows: Rows,
    *,
    time: str | Timestamp | None = None,
    event_time: str | Timestamp | None = None,
    count_again: bool = False,
    replace: bool = False,
    strict: bool = False,
    partial: bool = False,
    timestamp_unit: Option = None,
    timestamp_format: Option = None,
    timezone: Option = None,
) -> Plan[Pushed]:
    """Writes rows to a view. Each has the join keys, the columns and the `event_time` at which it was true.

    Rows that are already stored are skipped unless `count_again` is set, so a notebook cell is safe to rerun.
    Rows that violate the view's rules are rejected, and the others are stored.

    Args:
        view: The name of a feature view, or of a stream to write to all its views.
        rows: A pandas or Polars DataFrame, an Arrow table, a mapping of columns or a list of rows.
        time: For rows without `event_time`: the column to use, or one timestamp for all rows.
        event_time: The same as `time`.
        count_again: Whether to count already stored rows again.
        replace: Whether to atomically replace all of the view's rows, including their history. If any row is
            rejected, the view is unchanged.
        strict: Whether to raise `InvalidError` if any row is rejected. The other rows are still stored.
        partial: Whether columns that the rows omit keep their values. A null still sets null.
        timestamp_unit: The unit of numeric timestamps, as in `with_conventions`.
        timestamp_format: The format of timestamp strings, as in `with_conventions`.
        timezone: The zone of the rows' times that have none, as in `with_conventions`.
    """
    table = with_conventions(
        rows, timestamp_unit=timestamp_unit, timestamp_format=timestamp_format, timezone=timezone
    )
    if partial and replace:
        raise InvalidError(
            "`partial` cannot be combined with `replace`", "replace first, then push partial rows"
        )
    if partial:
        require_same_columns(rows)
    given_time = TimeArgument.of(time=time, event_time=event_time)
    time_column = given_time.column(table)
    table = yield from with_event_time(table, given_time)
    types, members = yield from destination_columns(view, table.column_names)
    unknown = [name for name in table.column_names if types and name not in types]
    unreported = [name for name in unknown if name != time_column]
    if unreported:
        warn(f"view `{view}` has no column {_quoted(unreported)}: ignored")
    if not table.num_rows and not replace:
        return Pushed()
    if EVENT_TIME not in table.column_names and table.num_rows:
        next_step = (
            "specify it with push(..., time=COLUMN) or event_time=COLUMN, or pass one timestamp for all rows"
        )
        raise InvalidError("the rows have no column `event_time`", next_step)
    types = {EVENT_TIME: TIMESTAMP, CREATED_TIME: TIMESTAMP} | types
    table = with_counters_as_times(table.drop_columns(unknown))
    table = yield from conversion.prepare(table, types)
    template = features.PushRequest(view=view, partial=partial)
    table = yield from _mark_created_times(template, table)
    if replace:
        return (yield from _replace(template, table, types))
    if partial:
        yield from require_support(view, table)
    if members:
        totals = yield from _send_to_stream(template, table, types, {} if count_again else members)
    else:
        totals = yield from _send(template, table, types, deduplicate=not count_again)
    yield from record_writes(totals.positions)
    return totals.result(view, strict=strict)


def merge(stream: str, table: pa.Table, *, restores_deleted: bool, is_repeat: bool = False) -> Plan[Merged]:
    """Merges rows into a stream of `Client.events`. Raises `InvalidError` if any is rejected.

    A repeat of merged rows does not warn again.
    """
    types, _ = yield from destination_columns(stream, table.column_names)
    types = {EVENT_TIME: TIMESTAMP} | types
    table = yield from conversion.prepare(table, types)
    template = features.PushRequest(view=stream, merge=True, restores_deleted=restores_deleted)
    totals = yield from _send(template, table, types, deduplicate=False)
    yield from record_writes(totals.positions)
    pushed = totals.result(stream, strict=True, warns=not is_repeat)
    return Merged(pushed.accepted, totals.corrected, pushed.present, totals.notes)


def update(stream: str, table: pa.Table) -> Plan[dict[str, tuple[int, int]]]:
    """Sets columns of stored events. Returns `Merged.notes`. Raises `InvalidError` if any row is rejected."""
    totals = _PushTotals()

    def request(page: _Page) -> features.UpdateEventsRequest:
        totals.expect(page)
        return features.UpdateEventsRequest(view=stream, rows=columns.encode(page.table))

    numbered = _numbered(pages(table, _ROWS_MAX), np.arange(table.num_rows), None)
    yield from effects.call_each(api.UPDATE_EVENTS, map(request, numbered), totals.add)
    yield from record_writes(totals.positions)
    totals.result(stream, strict=True)
    return totals.notes


def compare(stream: str, tables: Iterable[pa.Table]) -> Plan[features.CompareEventsReply]:
    """Has a node check whether the IDs of some rows name the stored events of a stream."""
    parts = (columns.encode(part) for table in tables for part in pages(table, _ROWS_MAX))
    requests = (features.CompareEventsRequest(view=stream, rows=it) for it in parts)
    return (yield from effects.send(api.COMPARE_EVENTS, requests))


def _mark_created_times(template: features.PushRequest, table: pa.Table) -> Plan[pa.Table]:
    """Marks the table's created times as explicit, or for older nodes fills the missing ones."""
    if CREATED_TIME not in table.column_names:
        return table
    # Both came with the same cluster version.
    template.explicit_created_times = yield from conversion.is_supported()
    return table if template.explicit_created_times else with_created_times(table)


def with_counters_as_times(table: pa.Table) -> pa.Table:
    """Reads created times that are too small for any unit as microseconds, so that they order versions."""
    if CREATED_TIME not in table.column_names or not pa.types.is_integer(table[CREATED_TIME].type):
        return table
    counters = table[CREATED_TIME]
    if options(table) or any(abs(it or 0) > _COUNTER_MAX for it in pc.min_max(counters).as_py().values()):
        return table
    counters = counters.cast(pa.int64())
    may_be_dates = pc.and_(pc.greater_equal(counters, _DATE_MIN), pc.less_equal(counters, _DATE_MAX))
    if pc.any(may_be_dates).as_py():
        return table
    times = counters.cast(TIMESTAMP)
    return table.set_column(table.column_names.index(CREATED_TIME), CREATED_TIME, times)


def with_created_times(table: pa.Table) -> pa.Table:
    """Fills missing created times with the event time, if both are timestamps. Older nodes reject a null."""
    if not {EVENT_TIME, CREATED_TIME} <= set(table.column_names):
        return table
    # An option may give naive times a zone. Nodes that accept options also accept a null.
    in_utc = (TIMESTAMP,) if options(table) else (TIMESTAMP, pa.timestamp("us"))
    if table[EVENT_TIME].type not in in_utc or table[CREATED_TIME].type not in (*in_utc, pa.null()):
        return table
    times = pc.coalesce(table[CREATED_TIME].cast(TIMESTAMP), table[EVENT_TIME].cast(TIMESTAMP))
    return table.set_column(table.column_names.index(CREATED_TIME), CREATED_TIME, times)


def _replace(template: features.PushRequest, table: pa.Table, types: Types) -> Plan[Pushed]:
    """Loads the rows and switches the view over if all are accepted."""
    view = template.view
    unchanged_note = f"view `{view}` keeps its existing rows"
    if table.num_rows == 0:
        raise InvalidError(f"there are no rows; {unchanged_note}", "pass at least one")

    def send(load: int) -> Plan[_PushTotals]:
        request = features.PushRequest(load=load)
        request.MergeFrom(template)
        totals = yield from _send(request, table, types, deduplicate=False)
        if rejection := totals.rejection():
            raise InvalidError(f"{rejection}; {unchanged_note}", "correct them and push again")
        return totals

    totals = yield from loads.replace(view, send)
    yield from record_writes(totals.positions)
    return totals.result(view)


def with_event_time(table: pa.Table, time: TimeArgument) -> Plan[pa.Table]:
    """Sets the table's event time from a column or a timestamp, if one is given."""
    if time.value is None:
        return table
    if (name := time.column(table)) is not None:
        yield from remember_time_column(name)
        times, table = table.column(name), replace_options(table, EVENT_TIME, name)
    else:
        at = pa.scalar(time.micros(table), pa.int64()).cast(TIMESTAMP)
        times, table = pa.repeat(at, table.num_rows), replace_options(table, EVENT_TIME, None)
    others = table.drop_columns([name for name in table.column_names if name == EVENT_TIME])
    return others.append_column(EVENT_TIME, times)


@dataclass(frozen=True)
class _Page:
    """The rows of one request."""

    table: pa.Table
    # Each row's number in the caller's table.
    rows: bulk.RowNumbers
    ordinals: bulk.RowNumbers | None


def _send(
    template: features.PushRequest, table: pa.Table, types: Types, *, deduplicate: bool
) -> Plan[_PushTotals]:
    """Sends all rows to the view or load that `template` names."""
    keys = (yield from view_keys(template.view)) if table.num_rows > bulk.ROWS_MIN else []
    if keys:
        table = table.combine_chunks()
        if (yield from is_stored_stream(template.view)):
            return (yield from _send_to_stored_stream(template, table))
    # Taking rows from a column that is too large for one chunk would copy all of it every time.
    if keys and all(column.num_chunks == 1 for column in table.columns):
        return (yield from _send_by_entity(template, table, types, keys, deduplicate=deduplicate))
    ordinals = duplicates.ordinals((yield from duplicates.identity(table, types))) if deduplicate else None
    totals = _PushTotals()
    numbered = list(_numbered(pages(table, _ROWS_MAX), np.arange(table.num_rows), ordinals))
    in_flight = (yield from _in_flight(template.view, table, types)) if numbered[1:] else 1
    requests = (totals.request(template, page) for page in numbered)
    yield from effects.call_each(api.PUSH, requests, totals.add, in_flight=in_flight)
    return (yield from totals.conclude(template))


def _in_flight(view: str, table: pa.Table, types: Types) -> Plan[int]:
    """The number of requests that may overtake each other.

    Of two versions of a row, the one that is stored later wins. And a node can distinguish a second identical
    row from a retry only after it has stored the first.
    """
    identities = yield from row_identities(view)
    for names in identities:
        own = table.select([name for name in table.column_names if name in names])
        if (
            not own.columns
            or not duplicates.ordinals((yield from duplicates.identity(own, types))).all_unique
        ):
            return 1
    return effects.IN_FLIGHT if identities else 1


def _send_to_stream(
    template: features.PushRequest, table: pa.Table, types: Types, compared: dict[str, list[str]]
) -> Plan[_PushTotals]:
    """Sends all rows in order. Each of the `compared` views skips those that it has, by its own columns."""
    totals = _PushTotals()
    ordinals: dict[str, Ordinals] = {}
    for view, names in compared.items():
        own = table.select([name for name in table.column_names if name in names])
        ordinals[view] = duplicates.ordinals((yield from duplicates.identity(own, types)))

    def request(page: _Page) -> features.PushRequest:
        message = totals.request(template, page)
        for view, each in ordinals.items():
            message.view_copies.add(view=view, copies=each.numbers[page.rows].tolist())
        return message

    numbered = list(_numbered(pages(table, _ROWS_MAX), np.arange(table.num_rows), None))
    in_flight = (yield from _in_flight(template.view, table, types)) if numbered[1:] else 1
    yield from effects.call_each(api.PUSH, map(request, numbered), totals.add, in_flight=in_flight)
    return (yield from totals.conclude(template))


def _send_to_stored_stream(template: features.PushRequest, table: pa.Table) -> Plan[_PushTotals]:
    """Sends one large request at a time, because each rewrites records of all its entities in every view."""
    template.bulk = True
    totals, scale, start = _PushTotals(is_rearranged=True), effects.IN_FLIGHT, 0
    while start < table.num_rows:
        rows = next(bulk.pages(table.slice(start), scale))
        request = totals.request(template, _Page(rows, start + np.arange(rows.num_rows), None))
        try:
            totals.add((yield from effects.call(api.PUSH, request)))
            start += rows.num_rows
        except InvalidError as error:
            # The memory for a request grows with the number of views.
            if error.code != "limit" or scale == 1:
                raise
            totals.withdraw()
            scale //= 2
    return (yield from totals.conclude(template))


def _send_by_entity(
    template: features.PushRequest, table: pa.Table, types: Types, keys: list[str], *, deduplicate: bool
) -> Plan[_PushTotals]:
    """Sends rows in rounds with at most one page of each lane, so that an entity's rows arrive in order."""
    # A bulk request is safe to retry only if all nodes split it in the same way.
    probe = features.PushRequest(rows=columns.encode(table[:0]))
    probe.MergeFrom(template)
    template.bulk = (yield from effects.call(api.PUSH, probe)).supports_bulk
    totals = _PushTotals(is_rearranged=True)
    rounds: dict[int, list[_Page]] = {}

    compared = table if deduplicate else table.select([name for name in keys if name in table.column_names])
    identity = yield from duplicates.identity(compared, types, keys)
    identity = identity if identity is table else identity.combine_chunks()

    def first_round() -> Iterator[_Page]:
        for rows in bulk.lanes(table, [identity[name] for name in keys if name in identity.column_names]):
            lane, ordinals = table.take(rows), None
            if deduplicate:
                ordinals = duplicates.ordinals(lane if identity is table else identity.take(rows))
            first, *others = _numbered(bulk.pages(lane), rows, ordinals)
            for number, page in enumerate(others):
                rounds.setdefault(number, []).append(page)
            yield first

    yield from effects.call_each(api.PUSH, (totals.request(template, it) for it in first_round()), totals.add)
    for later in rounds.values():
        yield from effects.call_each(api.PUSH, (totals.request(template, it) for it in later), totals.add)
    return (yield from totals.conclude(template))


def _numbered(
    tables: Iterable[pa.Table], rows: bulk.RowNumbers, ordinals: Ordinals | None
) -> Iterator[_Page]:
    """Pairs consecutive slices of a table with their row numbers and ordinals."""
    start = 0
    for table in tables:
        end = start + table.num_rows
        yield _Page(table, rows[start:end], ordinals.numbers[start:end] if ordinals else None)
        start = end


class _PushTotals:
    """Accumulates the push responses of all pages."""

    def __init__(self, *, is_rearranged: bool = False) -> None:
        self.positions: dict[int, int] = {}
        # The row numbers of the requests that await a response.
        self._pending: deque[bulk.RowNumbers] = deque()
        self._upload_id = uuid.uuid4().int % 2**64
        self._deferred: list[features.DeferredDeletions] = []
        self._accepted = self._present = 0
        self._rejected: dict[int, str] = {}
        self._views: dict[str, dict[str, int]] = {}
        # For each warning the number of rows, and one of them.
        self._warnings: dict[str, tuple[int, int]] = {}
        # For a merge, as in `Merged`.
        self.corrected = 0
        self.notes: dict[str, tuple[int, int]] = {}
        self._example = "for example" if is_rearranged else "the first is"

    def expect(self, page: _Page) -> None:
        """Notes that the next page is being sent."""
        self._pending.append(page.rows)

    def request(self, template: features.PushRequest, page: _Page) -> features.PushRequest:
        """Returns the next page's request."""
        self.expect(page)
        return features.PushRequest(
            view=template.view,
            load=template.load,
            bulk=template.bulk,
            partial=template.partial,
            explicit_created_times=template.explicit_created_times,
            merge=template.merge,
            restores_deleted=template.restores_deleted,
            upload_id=self._upload_id,
            rows=columns.encode(page.table),
            request_id=uuid.uuid4().bytes,
            copies=[] if page.ordinals is None else page.ordinals.tolist(),
        )

    def withdraw(self) -> None:
        """Forgets the last request, which was rejected as a whole."""
        self._pending.pop()

    def add(self, reply: features.PushReply) -> None:
        """Adds the next page's response."""
        rows = self._pending.popleft()
        if reply.HasField("deferred"):
            self._deferred.append(reply.deferred)
        self._accepted += reply.accepted
        self._present += reply.present
        self.corrected += reply.corrected
        for counts in reply.views:
            known = self._views.get(counts.view, {})
            names = ("accepted", "present", "refused", "skipped")
            self._views[counts.view] = {name: known.get(name, 0) + getattr(counts, name) for name in names}
        self._rejected |= {int(rows[rejected.row]): rejected.reason for rejected in reply.refused}
        for warning in reply.warnings:
            found = self.notes if warning.code else self._warnings
            key = warning.code or warning.message
            count, first = found.get(key, (0, int(rows[warning.first_row])))
            found[key] = (count + warning.rows, first)
        self.positions = by_group([*to_wire(self.positions), *reply.positions])

    def conclude(self, template: features.PushRequest) -> Plan[_PushTotals]:
        """Sends back the deletions that waited for the last page. They were counted as present."""
        for deferred in self._deferred:
            request = features.PushRequest(
                rows=deferred.rows,
                deferred_token=deferred.token,
                upload_id=self._upload_id,
                request_id=uuid.uuid4().bytes,
                view=template.view,
                load=template.load,
                partial=template.partial,
            )
            reply = yield from effects.call(api.PUSH, request)
            self._accepted += reply.accepted
            self._present -= reply.accepted
            for counts in reply.views:
                if counts.accepted:
                    self._views[counts.view]["accepted"] += counts.accepted
                    self._views[counts.view]["present"] -= counts.accepted
            self.positions = by_group([*to_wire(self.positions), *reply.positions])
        return self

    def rejection(self) -> str | None:
        """Describes the rejected rows."""
        if not self._rejected:
            return None
        row = min(self._rejected)
        return f"{len(self._rejected)} rows were rejected, the first is row {row}: {self._rejected[row]}"

    def result(self, view: str, *, strict: bool = False, warns: bool = True) -> Pushed:
        """Returns the totals. Warns about rejected rows, or raises if all were rejected or if `strict`."""
        for message, (count, first) in self._warnings.items() if warns else ():
            warn(f"{message} (rows: {count}, {self._example} row {first})")
        if rejection := self.rejection():
            view = next((name for name, counts in self._views.items() if counts["refused"]), view)
            next_step = f'correct them and push again; client.dead_letters("{view}") lists them'
            if self._accepted + self._present == 0:
                raise InvalidError(rejection, next_step)
            if strict:
                stored = self._accepted + self._present
                raise InvalidError(f"{rejection}; {stored} rows are stored", next_step)
            warn(f"{rejection}\nnext: {next_step}")
        rejected = dict(sorted(self._rejected.items()))
        return Pushed(self._accepted, self._present, rejected, self.positions, self._views)


def _codes(replies: list[tuple[bytes, int]]) -> pa.Table:
    """Returns each value's status, from serialized responses and their row counts."""
    tables = []
    for reply, rows in replies:
        # A response omits statuses for features with no missing values.
        present = np.full(rows, features.FEATURE_STATUS_PRESENT, np.uint8)
        statuses = features.GetOnlineFeaturesReply.FromString(reply).statuses
        codes = [np.array(each.statuses, np.uint8) if each.statuses else present for each in statuses]
        tables.append(pa.table({str(index): column for index, column in enumerate(codes)}))
    return concat(tables)


def read_features(
    service: ServiceName,
    entities: Rows,
    *,
    time: AsOf = None,
    as_of: AsOf = None,
    consistency: Consistency = None,
    max_input_lag: Duration | None = None,
) -> Plan[Features]:
    """Reads a feature service, returning one feature vector per row.

    Args:
        service: The feature service name.
        entities: Rows with the join keys and request features. Other columns are ignored.
        time: When to read features: one timestamp, one per row, or a timestamp column's name. Defaults to
            now.
        as_of: The same as `time`.
        consistency: The consistency level. Defaults to read-your-writes.
        max_input_lag: Raise `UnavailableError` if the features may be further behind their sources and
            streams than this. With `"any"`, the result only reports its `input_lag`.
    """
    lag_limit = lag_limit_micros(max_input_lag)
    row = plain_rows.parse(entities) if time is None and as_of is None else None
    rows = row or to_original_table(entities)
    inputs = yield from service_inputs(service)
    at = TimeArgument.of(time=time, as_of=as_of)
    table = plain_rows.for_types(rows, inputs.types)
    if isinstance(table, pa.Table):
        yield from warn_about_unused_times(at, table, inputs.types)
    try:
        return (yield from _features(service, table, at, consistency, lag_limit, inputs))
    except NotFoundError as error:
        raise (yield from with_service_hint(error, service)) from None
    except InvalidError:
        # The service may have been changed since its inputs were read.
        yield from invalidate_schemas()
        refreshed = yield from service_inputs(service)
        if refreshed == inputs:
            raise
    table = plain_rows.for_types(rows, refreshed.types)
    return (yield from _features(service, table, at, consistency, lag_limit, refreshed))


def _features(
    service: str,
    table: pa.Table | common.Table,
    time: TimeArgument,
    requested: Consistency,
    lag_limit: int | None,
    inputs: Inputs,
) -> Plan[Features]:
    if isinstance(table, common.Table):
        return (yield from _features_of_row(service, table, requested, lag_limit))
    if not table.num_columns and not table.num_rows:
        table = pa.schema(inputs.types).empty_table()
    times = yield from resolve_as_of(time, table)
    read_consistency = yield from consistency(requested)
    parts = _read_pages((yield from conversion.prepare_read(inputs.select(table), inputs.types)), times)
    requests = (
        features.GetOnlineFeaturesRequest(
            service=service,
            entities=entities,
            as_of_micros=micros or None,
            consistency=read_consistency,
            extended_statuses=True,
            max_input_lag_micros=lag_limit,
        )
        for entities, micros in parts
    )
    tables: list[pa.Table | pa.RecordBatch] = []
    statuses: list[tuple[bytes, int]] = []
    points: list[common.ReadPoint] = []

    def on_response(reply: features.GetOnlineFeaturesReply) -> None:
        tables.append(columns.read(reply.features))
        # Copy the other fields, because a reference would keep the whole response in memory.
        reply.ClearField("features")
        statuses.append((reply.SerializeToString(), tables[-1].num_rows))
        points.append(common.ReadPoint.FromString(reply.read_point.SerializeToString()))

    yield from effects.call_each(api.GET_ONLINE_FEATURES, requests, on_response)
    return _result(combined(tables), functools.partial(_codes, statuses), points, lag_limit)


def _features_of_row(
    service: str, row: common.Table, requested: Consistency, lag_limit: int | None
) -> Plan[Features]:
    request = features.GetOnlineFeaturesRequest(
        service=service,
        entities=row,
        consistency=(yield from consistency(requested)),
        extended_statuses=True,
        max_input_lag_micros=lag_limit,
    )
    reply = yield from effects.call(api.GET_ONLINE_FEATURES, request)
    values, points = EncodedRows(reply.features.arrow), [reply.read_point]
    reply.ClearField("features")
    codes = functools.partial(_codes, [(reply.SerializeToString(), 1)])
    return _result(values, codes, points, lag_limit)


def _result(
    values: Data, codes: Callable[[], pa.Table], points: list[common.ReadPoint], lag_limit: int | None
) -> Features:
    lag = None if lag_limit is None else input_lag(points)
    if lag_limit is not None and lag is None:
        raise UnsupportedError("this node does not support `max_input_lag`", "upgrade it to release 0.5")
    return Features(values, codes, read_positions(points), staleness(points), incomplete_views(points), lag)


def _read_pages(table: pa.Table, times: Timestamps) -> Iterator[tuple[common.Table, list[int]]]:
    """The entities and timestamps of each request."""
    start = 0
    for page in pages(table, _ROWS_MAX):
        yield columns.encode(page), times.page(start, page.num_rows)
        start += page.num_rows


def _quoted(names: list[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)

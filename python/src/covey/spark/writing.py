"""Writes the partitions of a DataFrame to a view exactly once. This module does not need Spark.

Each partition is a named producer, and numbers its equal rows. A node stores a producer's nth copy of a row
only if it has fewer than n of them, and never compares the rows of different producers.

Invariant: the stored rows depend only on each partition's multiset of rows. They do not depend on the number,
order, overlap or batch sizes of its attempts.
"""

from __future__ import annotations

import secrets
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count

import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import DELETED, EVENT_TIME
from ..errors import InvalidError, PermissionDeniedError, warn
from ..features import bulk, duplicates, loads
from ..features.partial import require_support
from ..features.store import with_counters_as_times, with_created_times
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conventions, conversion
from ..values.tables import require_columns
from ..wire import features_pb2 as features
from . import buckets
from .cluster import Cluster
from .options import Options

_OPTIONS = ("view", "write_id", "max_rejected", "partial", *columns.OPTIONS)


@dataclass
class Written:
    """The result of one partition."""

    # The rows that this attempt or an earlier one stored.
    stored: int = 0
    rejected: int = 0
    # The reason for one of the rejected rows.
    reason: str = ""
    # The number of rows for each of the node's warnings.
    warnings: dict[str, int] = field(default_factory=dict)

    def add(self, reply: features.PushReply) -> None:
        """Adds a response."""
        self.stored += reply.accepted + reply.present
        self.rejected += len(reply.refused)
        self.reason = self.reason or next((row.reason for row in reply.refused), "")
        for warning in reply.warnings:
            self.warnings[warning.message] = self.warnings.get(warning.message, 0) + warning.rows


@dataclass(frozen=True)
class Write:
    """A write in progress."""

    cluster: Cluster
    view: str
    write_id: str
    types: dict[str, pa.DataType]
    keys: list[str]
    max_rejected: int
    # The bulk load of an overwrite; 0 for an append.
    load: int = 0
    memory_bytes: int = buckets.MEMORY_BYTES
    # Whether the columns that the DataFrame lacks keep their values.
    partial: bool = False
    # The options for reading values, as `OPTION` or `OPTION.COLUMN`.
    conventions: dict[str, str] = field(default_factory=dict)
    # The column with the event time.
    time: str = EVENT_TIME

    @classmethod
    def begin(
        cls, cluster: Cluster, given: Mapping[str, str], schema: pa.Schema, *, overwrite: bool
    ) -> Write:
        """Validates the DataFrame's schema, and opens a bulk load for an overwrite."""
        known = {name.lower(): name for name in _convention_names(schema)}
        options = Options({it: given[it] for it in given if it.lower() not in known}, _OPTIONS)
        view, max_rejected = options.string("view"), options.count("max_rejected") or 0
        if not view:
            raise InvalidError("a write needs the option `view`", 'add .option("view", NAME)')
        planned = cluster.plan({"view": view, "created_time": True})
        types = {each.name: each.type for each in planned.schema}
        if planned.metadata["has_event_key"]:
            types[DELETED] = pa.bool_()
        keys, empty = planned.metadata["keys"], schema.empty_table()
        for name in schema.names:
            if name not in types:
                reason = f"view `{view}` has no column `{name}`; it accepts: {', '.join(types)}"
                raise InvalidError(reason, "drop or rename the DataFrame's column")
        time = EVENT_TIME
        if planned.metadata["has_event_key"] and not {*keys, time} <= set(schema.names):
            keys, time = _event_columns(cluster, view, keys, schema)
        require_columns(empty, [*keys, time])
        write = cls(cluster, view, options.string("write_id") or uuid.uuid4().hex, types, keys, max_rejected)
        conventions = {known[it.lower()]: given[it] for it in given if it.lower() in known}
        write = replace(write, conventions=conventions, time=time)
        with cluster.connection() as connection:
            empty = connection.run(write.prepared(empty))
            # Report an unreadable type or an invalid option before any task starts.
            connection.run(conversion.convert(empty, types))
        if options.boolean("partial"):
            if overwrite:
                raise InvalidError(
                    "option `partial` cannot be combined with an overwrite", 'use mode("append")'
                )
            with cluster.connection() as connection:
                connection.run(require_support(view, empty))
            return replace(write, partial=True)
        if not overwrite:
            return write
        with cluster.connection() as connection:
            reply = connection.run(effects.call(api.BEGIN_LOAD, features.BeginLoadRequest(view=view)))
        return replace(write, load=reply.load)

    def partition(self, number: int, batches: Iterable[pa.RecordBatch]) -> Written:
        """Runs one attempt of a partition."""
        # The suffix gives the attempt its own sequence numbers.
        producer = f"spark-{self.write_id}-{number}/{secrets.token_hex(8)}"
        written, sequence = Written(), count(1)
        with self.cluster.connection(number) as connection:
            for bucket in buckets.by_entity(
                batches, self.keys, self.memory_bytes, lambda keys: connection.run(self._stored_keys(keys))
            ):
                table, ordinals = connection.run(self._numbered(bucket))
                requests = self._requests(table, ordinals.numbers, producer, sequence)
                # A node must store the first copy of a row before it receives the second, and the versions
                # of an event in their order.
                is_ordered = not ordinals.all_unique or DELETED in self.types
                in_flight = 1 if is_ordered else effects.IN_FLIGHT
                connection.run(effects.call_each(api.PUSH, requests, written.add, in_flight=in_flight))
        return written

    def commit(self, partitions: Sequence[Written]) -> None:
        """Reports rejected rows, and replaces the view's rows with those of an overwrite."""
        try:
            self._commit(partitions)
        except BaseException:
            self.abort()
            raise

    def _commit(self, partitions: Sequence[Written]) -> None:
        stored, rejected = sum(it.stored for it in partitions), sum(it.rejected for it in partitions)
        reason = next((it.reason for it in partitions if it.reason), "")
        rejection = f"{rejected} rows were rejected, for example: {reason}"
        outcome = f"view `{self.view}` keeps its existing rows" if self.load else f"{stored} rows are stored"
        if rejected > self.max_rejected:
            letters = "" if self.load else f'client.dead_letters("{self.view}") lists them; '
            raise InvalidError(f"{rejection}; {outcome}", f"{letters}correct them, or set `max_rejected`")
        if self.load and not stored:
            raise InvalidError(f"there are no valid rows; {outcome}", "write at least one")
        if self.load:
            request = features.EndLoadRequest(view=self.view, load=self.load)
            with self.cluster.connection() as connection:
                connection.run(effects.call(api.END_LOAD, request))
        if rejected:
            warn(rejection)
        for message in dict.fromkeys(message for it in partitions for message in it.warnings):
            warn(f"{message} (rows: {sum(it.warnings.get(message, 0) for it in partitions)})")

    def abort(self) -> None:
        """Discards the rows of an overwrite. Those of an append stay stored."""
        if self.load:
            with self.cluster.connection() as connection:
                connection.run(loads.abandon(self.view, self.load))

    def prepared(self, table: pa.Table) -> Plan[pa.Table]:
        """Returns the rows to send. No task sees a whole column, so none infers its conventions."""
        table = with_counters_as_times(conventions.annotated(table, self.conventions))
        return with_created_times((yield from conversion.prepare(table, self.types, infer=False)))

    def _stored_keys(self, keys: pa.Table) -> Plan[pa.Table]:
        """Returns join keys that are equal if the stored ones are, as "7" and "07" are in an integer key."""
        if not (yield from conversion.is_supported()):
            return keys
        return (yield from duplicates.identity((yield from self.prepared(keys)), self.types, self.keys))

    def _numbered(self, bucket: pa.Table) -> Plan[tuple[pa.Table, duplicates.Ordinals]]:
        """Sorts the rows by entity and time, and numbers those that a node stores as identical."""
        table = yield from self.prepared(bucket)
        # The time may be part of a composite ID.
        order = tuple(dict.fromkeys([*self.keys, self.time]))
        identity = yield from duplicates.identity(table, self.types, order)
        rows = pc.sort_indices(identity, [(name, "ascending") for name in order])
        ordered = table.take(rows)
        return ordered, duplicates.ordinals(ordered if identity is table else identity.take(rows))

    def _requests(
        self, table: pa.Table, copies: bulk.RowNumbers, producer: str, sequence: Iterator[int]
    ) -> Iterator[features.PushRequest]:
        start = 0
        for page in bulk.pages(table):
            end = start + page.num_rows
            yield features.PushRequest(
                view=self.view,
                load=self.load,
                rows=columns.encode(page),
                producer=producer,
                sequence=next(sequence),
                copies=copies[start:end].tolist(),
                bulk=True,
                partial=self.partial,
            )
            start = end


def _event_columns(cluster: Cluster, view: str, keys: list[str], schema: pa.Schema) -> tuple[list[str], str]:
    """The columns from which nodes take the keys and the time of an event."""
    with cluster.connection() as connection:
        roles = connection.run(_event_roles(view))
    if not set(keys) <= set(schema.names):
        keys = list(roles.id) or keys
    time = EVENT_TIME if EVENT_TIME in schema.names else roles.time or EVENT_TIME
    return keys, time


def _event_roles(view: str) -> Plan[features.EventRoles]:
    """What a view's entity declares about its events. Empty if it declares nothing, or is not visible."""
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        return features.EventRoles()
    # The rules apply only to the view that stores the stream.
    definitions = (it.definition for it in catalog.views)
    entities = {it.entity for it in definitions if view == it.name == it.stream}
    return next((it.events for it in catalog.entities if it.name in entities), features.EventRoles())


def _convention_names(schema: pa.Schema) -> list[str]:
    """The options for reading the values of all columns, and of each."""
    return [name + suffix for name in columns.OPTIONS for suffix in ("", *(f".{it}" for it in schema.names))]

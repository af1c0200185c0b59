"""Stores events, and as later versions of them, the values that became known later."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError, warn
from ..values.columns import TIMESTAMP
from . import reading, versions
from .names import find_column
from .versions import Times, micros

if TYPE_CHECKING:
    from .events import Events


def prepare(events: Events, rows: pa.Table) -> pa.Table:
    """Converts the events' columns, and derives an ID that consists of several of them."""
    rows = reading.converted(events.client, rows, events.types, row_time=events.time)
    parts = events.settings["id"]
    if len(parts) > 1 and set(parts) <= set(rows.column_names):
        return reading.with_column(rows, events.id, joined_ids(rows.select(parts)))
    return rows


def joined_ids(parts: pa.Table) -> pa.ChunkedArray:
    """One string for each row. Different rows have different strings."""
    escaped = (pc.replace_substring_regex(it.cast(pa.string()), r"([/\\])", r"\\\1") for it in parts)
    return pc.binary_join_element_wise(*escaped, "/")


def check_ids(events: Events, rows: pa.Table) -> None:
    """Rejects missing and repeated IDs."""
    if events.id not in rows.column_names:
        for part in events.settings["id"]:
            find_column("id", part, rows.column_names)
    reading.require_values("id", rows, events.id)
    next_step = "drop the duplicates, or pass the columns that identify an event as `id`"
    reading.require_unique("id", rows.select([events.id]), next_step)


def check_times(events: Events, rows: pa.Table) -> None:
    """Rejects an event without a time, and a late value without the time at which it became known."""
    reading.require_values("time", rows, events.time)
    for column, known in events.known.items():
        if isinstance(known, str) and column in rows.column_names:
            given = rows.filter(rows[column].is_valid())
            if missing := given[known].null_count if known in rows.column_names else len(given):
                next_step = f"fill `{known}`, for example with the time at which the value became final"
                raise InvalidError(f"known: {missing} rows have `{column}` but no `{known}`", next_step)


def stored_times(events: Events, rows: pa.Table) -> pa.ChunkedArray:
    """The time of the stored event with each row's ID, or null."""
    if not rows.num_rows:
        return pa.chunked_array([], TIMESTAMP)
    stored = versions.Stored(events, rows)
    if stored[events.time].filter(stored.found).null_count:
        # Another writer has set only `event_time`, which feature reads do not return.
        history = events.history()
        return history[events.time].take(pc.index_in(rows[events.id], history[events.id].combine_chunks()))
    return stored[events.time]


def arrivals(events: Events, rows: pa.Table) -> Times:
    """When each event became visible to windows."""
    times = [rows[it] for it in (events.time, events.arrived) if it in rows.column_names]
    return np.asarray(pc.max_element_wise(*(it.cast(pa.int64()) for it in times)), np.int64)


def immediate(events: Events, rows: pa.Table) -> pa.Table:
    """The columns that are known when an event occurs."""
    return rows.drop_columns([it for it in events.late_columns if it in rows.column_names])


def store(events: Events, rows: pa.Table, times: pa.ChunkedArray) -> None:
    """Adds the new events, and corrects the others. `times` is the result of `stored_times`."""
    is_new, is_same = np.asarray(times.is_null(), bool), versions.equal(times, rows[events.time])
    if len(moved := rows[events.id].filter(~is_new & ~is_same)):
        # Reads would see the earlier version until the new time, so an event would be in its own window.
        warn(
            f"{len(moved)} events, such as `{events.id}` {moved[0]}, are stored with another `{events.time}` "
            f"and were left unchanged; use new IDs, or `delete()` the events and store them again"
        )
    at, since = micros(rows[events.time]), arrivals(events, rows)
    if events.arrived is not None and rows.num_rows:
        # The column keeps the first arrival. A later one is that of a correction.
        first, now = versions.Stored(events, rows)[events.arrived], versions.now()
        given = rows[events.arrived] if events.arrived in rows.column_names else first
        received = pc.min_element_wise(given.cast(pa.int64()), now).cast(TIMESTAMP)
        first = pc.if_else(is_new, received, first)
        rows = reading.with_column(rows, events.arrived, first)
        since = np.maximum(np.minimum(since, now), arrivals(events, rows))
    values = immediate(events, rows)
    versions.push(events, values.filter(is_new), at[is_new], since[is_new])
    versions.write(events, values.filter(is_same), at[is_same], since[is_same])
    store_late(events, rows.filter(is_new | is_same))


def store_late(events: Events, rows: pa.Table) -> None:
    """Stores the values of the `known` columns, for events that are stored."""
    for column, known in events.known.items():
        if column not in rows.column_names or not len(given := rows.filter(rows[column].is_valid())):
            continue
        at, now = micros(given[events.time]), versions.now()
        if isinstance(known, str):
            values, due = given.select(list(dict.fromkeys([events.id, column, known]))), micros(given[known])
            is_exact = due <= now
        else:
            values, due = given.select([events.id, column]), at + known // timedelta(microseconds=1)
            is_exact = due == at
        # An estimated time must not let the rows of an old export replace a label that was reported since.
        stored = versions.Stored(events, given)
        current = stored[column]
        is_written = is_exact | np.asarray(current.is_null())
        if kept := np.count_nonzero(~is_written & ~versions.equal(current, given[column])):
            warn(f"{kept} events keep their stored `{column}`; to change it, call `Events.update`")
        # The suppression list drops an erased event, but not its late values, which lack the erased key.
        is_written &= stored.found
        since = np.maximum(arrivals(events, given), np.minimum(due, now))
        versions.write(events, values.filter(is_written), at[is_written], since[is_written])


def update(events: Events, rows: pa.Table, known: Times) -> None:
    """Sets columns of stored events, for the reads after the `known` times."""
    times = stored_times(events, rows)
    is_stored = np.asarray(times.is_valid(), bool)
    if len(unknown := rows[events.id].filter(~is_stored)):
        warn(
            f"{len(unknown)} events, such as `{events.id}` {unknown[0]}, are not in `{events.name}`, so "
            "training sets lack them; unless they were erased, store them, or score them with `record=True`"
        )
    first = pa.table({events.time: times})
    if events.arrived is not None and rows.num_rows:
        first = first.append_column(events.arrived, versions.Stored(events, rows)[events.arrived])
    at = micros(times.drop_null())
    # Follows all rewrites of the event's first version.
    since = np.maximum(known[is_stored], arrivals(events, first.filter(is_stored)) + versions.REWRITES_MAX)
    rows = rows.filter(is_stored)
    versions.write(events, rows, at, since)
    if rows.num_rows and (kept := versions.Stored(events, rows).differs(rows, if_unreadable=False)).any():
        warn(
            f"{kept.sum()} events, such as `{events.id}` {rows[events.id].filter(kept)[0]}, keep a value "
            "that became known later, which training sets use; to replace it, pass a later `time`"
        )

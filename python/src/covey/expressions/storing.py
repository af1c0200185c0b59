"""Checks events and stores them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.compute as pc

from .. import _moved
from ..errors import InvalidError
from . import legacy, merging, reading, versions
from .names import find_column
from .versions import micros

if TYPE_CHECKING:
    from .events import Events

# The default `future_tolerance` of a view.
FUTURE_MICROS = 3_600_000_000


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


def check_not_future(events: Events, rows: pa.Table, tolerance_micros: int) -> None:
    """Rejects the events that the nodes would, after storing the others."""
    if (micros(rows[events.time]) - versions.now() > tolerance_micros).any():
        limit = "an hour" if tolerance_micros == FUTURE_MICROS else f"{tolerance_micros // 1_000_000} seconds"
        next_step = (
            "drop those rows; for local times, use covey.with_conventions(rows, timezone=...), or for a file "
            "file_options={'timezone': ...}"
        )
        raise InvalidError(f"time: `{events.time}` has times more than {limit} in the future", next_step)


def store(events: Events, rows: pa.Table, times: pa.ChunkedArray | None = None) -> merging.Report | None:
    """Adds the new events, and corrects the others. Only clusters of version 5 report what changed."""
    # Release 0.4 takes the stored times.
    del times
    if merging.is_supported(events):
        return merging.merge(events, [rows])
    legacy.store(events, rows)
    return None


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

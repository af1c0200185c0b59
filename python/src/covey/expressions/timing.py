"""When events occurred and arrived, and which of their columns were known then."""

from __future__ import annotations

from typing import TYPE_CHECKING

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..values.columns import TIMESTAMP
from . import versions
from .versions import Times

if TYPE_CHECKING:
    from .events import Events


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

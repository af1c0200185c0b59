"""Reads and summarizes the rows that a view stores."""

from __future__ import annotations

import pyarrow as pa

from ..calls.references import ViewName
from ..catalog.declared import EVENT_TIME
from ..frame import Frame, concat
from ..presentation.records import Record, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import cells
from ..values.durations import Timestamp, timestamp_micros
from ..wire import features_pb2 as features


def history(
    view: ViewName, *, since: Timestamp | None = None, until: Timestamp | None = None, latest: bool = False
) -> Plan[Frame]:
    """Downloads a view's events into memory, oldest first: their join keys, `event_time` and columns.

    A corrected event has its current values. PII that the caller may not read is null.

    Args:
        view: A feature view or stored stream.
        since: The earliest event time.
        until: The exclusive end of the event times.
        latest: Whether to return only each entity's newest row, if that is in the time range.
    """
    request = features.ReadRowsRequest(
        view=view,
        history=not latest,
        from_micros=None if since is None else timestamp_micros("since", since),
        until_micros=None if until is None else timestamp_micros("until", until),
        arrow=True,
    )
    pages: list[pa.Table] = []
    yield from effects.watch(api.READ_ROWS, request, lambda reply: pages.append(cells.table(reply.rows)))
    rows = concat(pages)
    return Frame(rows.sort_by(EVENT_TIME) if rows.num_columns else rows)


def profile(view: ViewName) -> Plan[Record]:
    """Summarizes the newest row of each of a view's entities.

    The result has the number of `entities`, their `oldest` and `newest` event time, which show how fresh the
    view is, and the distribution of each of the `columns`. Unless it is `complete`, it omits some entities.

    Args:
        view: The feature view name.
    """
    return to_record((yield from effects.call(api.PROFILE_VIEW, features.ProfileViewRequest(view=view))))

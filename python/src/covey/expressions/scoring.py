"""Scores events, and records each of them once."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.compute as pc

from ..catalog.declared import EVENT_TIME, deployment_inputs
from ..deployments.serving import Predictions
from ..errors import InvalidError, PermissionDeniedError, warn
from ..frame import Frame
from ..values.columns import TIMESTAMP
from . import merging, reading, storing, timing, versions
from .declaring import Catalog, run
from .names import find_column, stored_name, user_name
from .user_names import UserNames

if TYPE_CHECKING:
    from .events import Events

# The events that one request may record.
_RECORDED_MAX = 1_000


def score(events: Events, endpoint: str, given: pa.Table, **options: Any) -> Predictions:
    """Scores events as of their times, or as of now, without storing them."""
    unknown = [it for it in given.column_names if it not in events.columns]
    if unknown and events.time not in given.column_names:
        warn(f"scored as of now, because the rows lack `{events.time}`; ignored: `{'`, `'.join(unknown)}`")
    rows = storing.prepare(events, given)
    return presented(events, _predict(events, endpoint, rows, options), _ids(events, rows))


def record(
    events: Events, endpoint: str, given: pa.Table, request_id: str | None, **options: Any
) -> Predictions:
    """Scores and stores events. One that is already stored keeps its time and its later values."""
    if ignored := [it for it in given.column_names if it not in events.columns]:
        warn(f"`{events.name}` has no column `{'`, `'.join(ignored)}`: not recorded")
    rows = storing.prepare(events, given)
    storing.check_ids(events, rows)
    _require_inputs(events, endpoint, rows)
    is_known = True
    if request_id is None:
        try:
            stored = timing.stored_times(events, rows)
        except PermissionDeniedError:
            # An application may record events without reading any. The nodes then compare them.
            is_known = False
            stored = pa.chunked_array([pa.nulls(len(rows), TIMESTAMP)])
    elif events.arrived is not None:
        reason = f"`request_id` cannot be used, because `{events.name}` has `arrived`"
        raise InvalidError(reason, "omit it; an event is still stored and logged once")
    elif events.time in rows.column_names and len(rows) <= _RECORDED_MAX:
        stored = pa.nulls(len(rows), TIMESTAMP)
    else:
        reason = f"`request_id` needs at most {_RECORDED_MAX} events, which have a `{events.time}`"
        raise InvalidError(reason, "send fewer events with their times, or omit it")
    if events.time not in rows.column_names:
        rows = rows.append_column(events.time, stored.fill_null(pa.scalar(versions.now(), TIMESTAMP)))
    storing.check_times(events, rows)

    is_single_call = is_known and stored.null_count == len(rows) <= _RECORDED_MAX and events.arrived is None
    has_late_values = any(it in rows.column_names for it in events.known)
    if request_id is not None or (is_single_call and not has_late_values):
        sent = versions.completed(events, timing.immediate(events, rows))
        result = _predict(events, endpoint, sent, options | {"record": events.name, "request_id": request_id})
        if has_late_values:
            storing.store(events, rows)
    else:
        # A read as of an event's time excludes the event, so storing first yields the same features.
        options = options | {"consistency": "linearizable"}
        if any(suppressed := _store(events, rows)):
            # Logging these predictions would restore erased values. One with an empty ID is not logged.
            ids = zip(rows[events.id].to_pylist(), suppressed, strict=True)
            options["ids"] = ["" if is_suppressed else str(it) for it, is_suppressed in ids]
        rows = reading.with_column(rows, events.time, pc.coalesce(stored, rows[events.time]))
        result = _predict(events, endpoint, rows, options)
    return presented(events, result, _ids(events, rows))


def presented(events: Events, result: Predictions, identifiers: pa.Table) -> Predictions:
    """Puts the identifying columns first, and gives the others the user's names."""
    result.arrow = with_user_names(events, result.arrow, identifiers)
    result.explanations = Frame(_explanations(events, result.explanations.arrow))
    return result


def with_user_names(events: Events, rows: pa.Table, identifiers: pa.Table) -> pa.Table:
    """Drops the stored features that the user's are computed from. A reserved name in use stays escaped."""
    columns = {stored_name(it): identifiers[it] for it in identifiers.column_names}
    columns |= {it: rows[it] for it in rows.column_names if "__" not in it}
    names = {it: user_name(it) for it in columns} | {stored_name(it): it for it in events.columns}
    taken = {it for it in columns if names[it] == it}
    return pa.table({it if names[it] in taken else names[it]: columns[it] for it in columns})


def _explanations(events: Events, contributions: pa.Table) -> pa.Table:
    """The contributions of all inputs. Those of joined vectors, which are stored features, come last."""
    table = with_user_names(events, contributions, pa.table({}))
    vectors = [it for it in contributions.column_names if "__" in it]
    if not vectors:
        return table
    try:
        names = UserNames.of(Catalog(events.client))
    except PermissionDeniedError:
        names = UserNames([])
    for stored in vectors:
        name = names.feature(stored)
        table = table.append_column(stored if name in table.column_names else name, contributions[stored])
    return table


def _store(events: Events, rows: pa.Table) -> list[bool]:
    """Stores events. Returns whether the suppression list has dropped each."""
    report = storing.store(events, rows)
    kept = len(rows) if report is None else report.added + report.changed + report.unchanged
    return merging.suppressed(events, rows, kept)


def _predict(events: Events, endpoint: str, rows: pa.Table, options: dict[str, Any]) -> Predictions:
    sent = versions.as_stored(rows)
    if events.time in rows.column_names:
        reading.require_values("time", rows, events.time)
        sent = sent.append_column(EVENT_TIME, rows[events.time])
    ids = stored_name(events.id) if events.id in rows.column_names else None
    time = None if events.time in rows.column_names else "now"
    options = {"ids": ids, **options}
    return events.client.predict(endpoint, sent, time=time, **options)


def _ids(events: Events, rows: pa.Table) -> pa.Table:
    return rows.select([it for it in events.keys if it in rows.column_names])


def _require_inputs(events: Events, endpoint: str, rows: pa.Table) -> None:
    """Rejects rows without a column that the model or the rules read, which would be stored as null."""
    inputs = run(events.client, deployment_inputs(endpoint))
    for name in events.columns:
        if stored_name(name) in inputs.types.keys() - inputs.optional:
            find_column("rows", name, rows.column_names)

"""The scenarios that every route must pass."""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from support.event_routes import flights
from support.event_routes.flights import Delivery
from support.event_routes.stream import Site, Stream, now
from support.event_routes.table import Route

WARNINGS = pytest.mark.filterwarnings(
    "error::covey.LeakWarning",
    "ignore:.*events have no `late`",
    "ignore:the rows omit columns `dest`, `air_time`",
    "ignore:already stored, but a later correction remains",
)


def late_labels_and_corrections(site: Site, route: Route) -> None:
    """Sends the flights, then their outcomes, then corrections. Each delivery repeats the unchanged rows."""
    stream = Stream(site, route.name, flights.landed()[: flights.SAMPLE])
    for rows in (flights.departed(), flights.landed(), flights.corrected()):
        _deliver(stream, route, rows)
        # An event keeps its first arrival.
        stream.check_current(_with_column(rows, flights.landed(), "reported"), wait=route.rules.is_source)
    stream.check_past()
    stream.events.unfollow()


def omitted_columns_and_reported_labels(site: Site, route: Route) -> None:
    """The route's rows never have `dest`, `air_time` or the labels that an application reports."""
    rules, departed, landed = route.rules, flights.departed(), flights.landed()
    stream = Stream(site, f"{route.name}_columns", departed)
    expected = flights.changed(departed, distance=("true", "distance + 1"))
    if not rules.keeps_omitted:
        expected = flights.changed(expected, dest=("true", "null"))
    # The event had no `air_time` at first, so a source's null is no change. Another writer has set it since.
    if not rules.keeps_omitted and not rules.keeps_updates:
        expected = flights.changed(expected, air_time=("true", "null"))
    rows = expected.drop_columns(["dest", "air_time"])
    _deliver(stream, route, rows)
    stream.check_current(expected, wait=rules.is_source)

    is_reported = pc.and_(departed["late"].is_null(), landed["late"].is_valid())
    stream.events.update(landed.filter(is_reported).select([*flights.ID, "late", "landed"]), time="landed")
    expected = _with_column(_with_column(expected, landed, "late"), landed, "landed")
    stream.check_current(expected, wait=False)

    # Half of the flights with a reported label change. The other rows are repeated.
    correction = ("flight % 4 = 1", "distance + 1")
    rows = flights.changed(rows, distance=correction)
    expected = flights.changed(expected, distance=correction)
    if not rules.keeps_updates:
        is_replaced = pa.array(it % 4 == 1 or not rules.skips_repeats for it in rows["flight"].to_pylist())
        expected = pa.table(
            {
                it: pc.if_else(is_replaced, rows[it], expected[it])
                if it in rows.column_names
                else expected[it]
                for it in expected.column_names
            }
        )
    _deliver(stream, route, rows)
    stream.check_current(expected, wait=rules.is_source)
    stream.events.unfollow()


def _deliver(stream: Stream, route: Route, rows: pa.Table) -> None:
    # The first rows of a source keep their own times.
    shown = now() if route.rules.dates_changes and not stream.is_new else None
    route.send(stream, rows)
    stream.deliveries.append(Delivery(rows, shown, route.rules.appends))


def _with_column(rows: pa.Table, other: pa.Table, name: str) -> pa.Table:
    return rows.set_column(rows.column_names.index(name), name, other[name])

"""Real flights as an airline would report them over time, and the features that DuckDB computes from them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa

TIMESTAMP = pa.timestamp("us", "UTC")
ID = ["carrier", "flight", "departs"]
SETTINGS: dict[str, Any] = {
    "id": ID,
    "time": "departs",
    "arrived": "reported",
    "known": {"late": "landed", "air_time": "6h"},
}
# The number of flights that declare a stream. They are enough to train a model.
SAMPLE = 40
_FILE = Path(__file__).parents[4] / "examples/flights/data/flights.parquet"
# A flight is reported when it leaves, and labeled when it has landed. The half minute keeps these times off
# the departures.
_FLIGHTS = f"""
    select carrier, flight, origin, dest, distance, air_time, arr_delay > 15 late,
           make_timestamp(epoch_us(time_hour)) + to_minutes(minute) + to_milliseconds(flight) departs,
           departs + to_minutes(greatest(coalesce(dep_delay, 0), 0)) + interval 30 second reported,
           case when late is not null then reported + to_minutes(air_time) end landed
    from '{_FILE}' where month = 1 and day = 1 and flight % 3 = 0
    qualify count(*) over (partition by departs) = 1
"""
# As of each read, a column has the value of the last delivery in which it was known before.
_FEATURES = """
    with timed as (
        select *, if(air_time is null, null, departs + interval 6 hour) measured,
               max(greatest(reported, landed, measured)) over (
            partition by carrier, flight, departs order by delivery
            rows between unbounded preceding and 1 preceding
        ) last_version
        from versions
    ), events as (
        select r.number, r.time, v.departs,
               arg_max(v.distance, v.delivery) distance,
               arg_max(v.late, v.delivery) filter (v.landed < r.time) late,
               arg_max(v.air_time, v.delivery) filter (v.measured < r.time) air_time
        from reads r join timed v on v.origin = r.origin
         and greatest(v.departs, v.reported, v.shown, if(v.appends, v.last_version, null)) < r.time
        group by r.number, r.time, v.carrier, v.flight, v.departs
    )
    select count(e.departs) departures,
           count(*) filter (e.late) late_ones,
           coalesce(sum(e.air_time), 0)::bigint as minutes,
           coalesce(sum(e.distance), 0)::bigint miles,
           coalesce(sum(e.distance) filter (e.departs >= e.time - interval 30 day), 0)::bigint recent_miles
    from reads r left join events e using (number) group by r.number order by r.number
"""


@dataclass(frozen=True)
class Delivery:
    """The rows that a route has sent at once."""

    rows: pa.Table
    # If set, no read sees their changes before this time.
    shown: datetime | None = None
    # Whether no read sees a change before the last version of its event.
    appends: bool = False

    def versions(self, number: int) -> pa.Table:
        rows = with_constant(self.rows, "shown", pa.scalar(self.shown, TIMESTAMP))
        return with_constant(with_constant(rows, "appends", self.appends), "delivery", number)


@cache
def landed() -> pa.Table:
    """Every third flight of a day, with its outcome unless it was canceled."""
    return _query(f"{_FLIGHTS} order by departs")


@cache
def departed() -> pa.Table:
    """The same flights, of which about half lack their outcomes."""
    unknown = f"flight % 2 = 1 and row_number() over (order by departs) > {SAMPLE}"
    return changed(landed(), **dict.fromkeys(("late", "landed", "air_time"), (unknown, "null")))


@cache
def corrected() -> pa.Table:
    """Some distances are corrected before the outcome is known, and some after. So are some labels."""
    return changed(
        landed(),
        distance=("flight % 5 < 2", "distance + 100"),
        reported=("flight % 5 < 2", "reported + to_hours(1 + flight % 5 * 8)"),
        late=("flight % 7 = 0", "not late"),
        landed=("flight % 7 = 0", "landed + interval 3 hour"),
    )


def changed(rows: pa.Table, **changes: tuple[str, str]) -> pa.Table:
    """Applies a condition and a new value, both in SQL, to each of these columns."""
    cases = [f"case when {when} then {value} else {it} end as {it}" for it, (when, value) in changes.items()]
    return _query(f"select * replace ({', '.join(cases)}) from flights order by departs", flights=rows)


def features(deliveries: Sequence[Delivery], reads: pa.Table) -> list[dict[str, Any]]:
    """The features for each `origin` and `time` of the reads."""
    versions = pa.concat_tables(it.versions(number) for number, it in enumerate(deliveries))
    numbered = reads.append_column("number", pa.array(range(len(reads))))
    return list(_query(_FEATURES, versions=versions, reads=numbered).to_pylist())


def with_constant(rows: pa.Table, name: str, value: object) -> pa.Table:
    return rows.append_column(name, pa.repeat(value, len(rows)))


def _query(sql: str, **tables: pa.Table) -> pa.Table:
    with duckdb.cursor() as connection:
        for name, table in tables.items():
            connection.register(name, _with_times_as(table, pa.timestamp("us")))
        return _with_times_as(pa.table(connection.sql(sql).arrow()), TIMESTAMP)


def _with_times_as(rows: pa.Table, kind: pa.DataType) -> pa.Table:
    return rows.cast(
        pa.schema(it.with_type(kind) if pa.types.is_timestamp(it.type) else it for it in rows.schema)
    )

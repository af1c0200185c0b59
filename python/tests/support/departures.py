"""Real flights as events with late arrivals and late labels, and their windows according to DuckDB."""

from __future__ import annotations

import duckdb
import pandas as pd

import covey
from support.manual import ROOT

DATA = ROOT / "examples" / "flights" / "data"
WINDOWS = ["flights", "miles", "late_share"]


def departures() -> pd.DataFrame:
    """JetBlue's flights of five weeks. Each is received when it takes off, and labeled when it lands."""
    query = """
        select row_number() over (order by time_hour, minute, flight) as id,
            time_hour + to_minutes(minute) as ts, tailnum, origin, distance, arr_delay > 15 as late,
            ts + to_minutes(greatest(dep_delay, 0)::int) as received,
            received + to_minutes(air_time::int) as landed
        from read_parquet($1) where carrier = 'B6' and time_hour < '2013-02-05' and arr_delay is not null
    """
    return sql(query, [str(DATA / "flights.parquet")])


def store(client: covey.Client, name: str, rows: pd.DataFrame) -> covey.Events:
    return client.events(name, rows, id="id", time="ts", arrived="received", known={"late": "landed"})


def windows(events: covey.Events) -> list[covey.Expression]:
    plane = events.by("tailnum")
    found = [plane.count("7d"), plane["distance"].sum("1d"), plane["late"].mean("7d")]
    return [it.alias(name) for it, name in zip(found, WINDOWS, strict=True)]


def with_windows(examples: pd.DataFrame, flights: pd.DataFrame) -> pd.DataFrame:
    """Adds the values of `windows` as of each example's `ts`. A window starts at a full hour."""
    query = """
        select x.* exclude (position), count(f.id) as flights,
            coalesce(sum(f.distance) filter (f.ts >= start - interval 24 hours), 0)::double as miles,
            avg(f.late::int) filter (f.landed < x.ts) as late_share
        from examples x cross join lateral (select date_trunc('hour', x.ts) as start) left join flights f
            on f.tailnum = x.tailnum and f.ts >= start - interval 168 hours and f.received < x.ts
        group by x.position, {columns} order by x.position
    """.format(columns=", ".join(f"x.{it}" for it in examples.columns))
    return sql(query, examples=examples.assign(position=range(len(examples))), flights=flights)


def sql(query: str, parameters: list[str] | None = None, **tables: pd.DataFrame) -> pd.DataFrame:
    with duckdb.connect() as database:
        database.execute("set timezone = 'UTC'")
        for name, table in tables.items():
            database.register(name, table)
        return database.sql(query, params=parameters).to_arrow_table().to_pandas()


def assert_equal(found: pd.DataFrame, expected: pd.DataFrame, columns: list[str]) -> None:
    assert len(expected) > 0
    frames = [it[columns].reset_index(drop=True) for it in (found, expected)]
    pd.testing.assert_frame_equal(*frames, check_dtype=False, rtol=1e-12)

"""The features that need no search: an event's own columns, and those of the flights example."""

from __future__ import annotations

import duckdb
import pandas as pd

from .tasks import Task

# The windows of the service `flight_delay` in examples/flights: aggregate, key, time, length and step.
_EXAMPLE_WINDOWS = [
    ("avg(b.dep_delay)", "origin", "left_at", "3 hours", "5 minutes"),
    ("avg(b.arr_delay)", "carrier", "landed_at", "1 day", "1 hour"),
    ("arg_max(b.arr_delay, b.landed_at)", "tailnum", "landed_at", "1 day", "1 hour"),
    ("avg(b.arr_delay)", "tailnum", "landed_at", "7 days", "1 hour"),
]


def own_columns(task: Task, events: pd.DataFrame) -> pd.DataFrame:
    """The columns that are known when an event occurs."""
    return events.drop(columns=["id", "ts", *task.known, *task.known.values()])


def flights_example(task: Task, events: pd.DataFrame) -> pd.DataFrame:
    """The 20 features of the service `flight_delay`."""
    features = own_columns(task, events).drop(columns="tailnum")
    with duckdb.connect(config={"threads": 1}) as database:
        left_at = events["ts"] + pd.to_timedelta(events["dep_delay"], unit="min")
        database.register("flights", events.assign(left_at=left_at))
        for position, (aggregate, key, time, length, step) in enumerate(_EXAMPLE_WINDOWS):
            # Joining on the day keeps the number of pairs small. An early flight must not see itself.
            query = f"""
                with starts as (
                    select *, time_bucket(interval '{step}', ts - interval '{length}') as start from flights
                ), days as (
                    select *, unnest(generate_series(start::date, ts::date, interval '1 day')) as day
                    from starts
                )
                select a.id, {aggregate} as value from days a join flights b
                on a.{key} = b.{key} and a.day = b.{time}::date and a.id != b.id
                and b.{time} >= a.start and b.{time} < a.ts group by a.id
            """  # noqa: S608 (only constants)
            features[f"window_{position}"] = database.sql(query).df().set_index("id")["value"]
    return features

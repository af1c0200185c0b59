"""The same flights reach a stream of `client.events` by every route, and give DuckDB's features."""

import sqlite3
from contextlib import closing
from pathlib import Path

import duckdb
import pandas as pd
import pyarrow as pa
import pytest
from pyarrow import flight
from support import launcher
from support.callers import Caller
from support.databases.drivers import driver_flags

FLIGHTS = Path(__file__).parents[3] / "examples/flights/data/flights.parquet"
SETTINGS = {
    "id": ["carrier", "flight", "departs"],
    "time": "departs",
    "arrived": "reported",
    "known": {"late": "landed", "air_time": "6h"},
}
pytestmark = pytest.mark.filterwarnings("error::covey.LeakWarning", "ignore:.*events have no `late`")
TIMES = ("departs", "reported", "landed")
# A value counts if it was known before the example. The half minutes keep all times off the departures.
EXPECTED = """
    select count(e.flight) filter (e.reported < f.departs) departures,
           count(e.late) filter (greatest(e.reported, e.landed) < f.departs and e.late) late,
           coalesce(sum(e.air_time) filter (
               greatest(e.reported, e.departs + interval 6 hour) < f.departs), 0) air_time
    from flights f left join flights e on e.origin = f.origin and e.departs < f.departs
    where f.late is not null group by f.carrier, f.flight, f.departs order by f.departs, f.carrier, f.flight
"""


@pytest.fixture(scope="module")
def flights():
    """Every third flight of a day. A flight is reported when it leaves, and labeled when it has landed."""
    query = f"""
        select carrier, flight, origin, distance, air_time, arr_delay > 15 late,
               make_timestamp(epoch_us(time_hour)) + to_minutes(minute) + to_milliseconds(flight) departs,
               departs + to_minutes(greatest(coalesce(dep_delay, 0), 0)) + interval 30 second reported,
               case when late is not null then reported + to_minutes(air_time) end landed
        from '{FLIGHTS}' where month = 1 and day = 1 and flight % 3 = 0
        qualify count(*) over (partition by departs) = 1 order by departs
    """
    rows = pa.table(duckdb.sql(query).arrow())
    in_utc = [it.with_type(pa.timestamp("us", "UTC")) if it.name in TIMES else it for it in rows.schema]
    return rows.cast(pa.schema(in_utc))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, request):
    directory = tmp_path_factory.mktemp("routes")
    has_databases = any("database" in item.name for item in request.session.items)
    options = [*driver_flags().split(), f"--allow-source=sqlite://{directory}"] if has_databases else []
    with launcher.Cluster(directory, *options) as cluster:
        yield cluster


def by_events(cluster, name, rows):
    cluster.client.events(name, rows)


def by_push(cluster, name, rows):
    cluster.client.push(name, rows, time="departs")


def by_cli(cluster, name, rows):
    path = cluster.files / f"{name}.csv"
    rows.append_column("event_time", rows["departs"]).to_pandas().to_csv(path, index=False)
    cluster.cli("feature", "push", name, f"--file={path}")


def by_flight(cluster, name, rows):
    with flight.connect(f"grpc://{cluster.nodes[0].endpoint}") as client:
        writer, results = client.do_put(flight.FlightDescriptor.for_path(name), rows.schema)
        with writer:
            writer.write_table(rows, max_chunksize=50)
            writer.done_writing()
            assert results.read()


def by_http(cluster, name, rows):
    columns = []
    for field, values in zip(rows.schema, rows.columns, strict=True):
        is_time = pa.types.is_timestamp(field.type)
        kind = "timestampMicros" if is_time else f"{field.type}Value"
        plain = (values.cast(pa.int64()) if is_time else values).to_pylist()
        columns.append({"name": field.name, "values": [{} if it is None else {kind: it} for it in plain]})
    Caller(cluster.nodes[0].endpoint, "").call("Features/Push", view=name, rows={"columns": columns})


def by_directory(cluster, name, rows):
    directory = cluster.files / name
    directory.mkdir(exist_ok=True)
    staged = cluster.files / f"{name}.parquet"
    rows.to_pandas().to_parquet(staged)
    staged.rename(directory / f"{len(list(directory.iterdir()))}.parquet")
    cluster.client.events(name).follow(str(directory), every="1s")


def by_database(cluster, name, rows, **options):
    path = cluster.files / f"{name}.db"
    frame = rows.to_pandas().astype({"late": "boolean", "air_time": "Int64"})
    with closing(sqlite3.connect(path, timeout=60)) as connection:
        frame.assign(version=pd.Timestamp.now().value).to_sql("staged", connection, if_exists="replace")
        connection.executescript(
            "begin; drop table if exists flights; create table flights as select * from staged; commit"
        )
    options = options or {"mode": "follow"}
    cluster.client.events(name).follow(f"sqlite://{path}", every="1s", table="flights", **options)


def by_database_cursor(cluster, name, rows):
    by_database(cluster, name, rows, cursor="version")


PUSHES = [by_push, by_cli, by_flight, by_http]
# These change only the columns that have changed in their rows.
MERGES = [by_events, by_directory]
MERGES += [pytest.param(it, marks=pytest.mark.full) for it in (by_database, by_database_cursor)]


def load(cluster, flights, route, name):
    """Declares a stream from a sample, and sends all flights by the route."""
    events = cluster.client.events(name, flights[:5], **SETTINGS)
    route(cluster, name, flights)
    launcher.wait_for(lambda: len(events.history()), lambda count: count == len(flights))
    return events


def stored(events, column):
    return events.history()[column].to_pylist()


@pytest.mark.parametrize("route", [*PUSHES, *MERGES])
def test_windows_see_values_only_from_when_they_were_known(cluster, flights, route):
    events = load(cluster, flights, route, route.__name__)
    assert events.history().arrow.select(flights.column_names).to_pylist() == flights.to_pylist()
    origin = events.by("origin")
    features = [
        origin.count("lifetime").alias("departures"),
        origin.where(events["late"] == True).count("lifetime").alias("late_ones"),  # noqa: E712
        origin["air_time"].sum("lifetime").fill_null(0).alias("minutes"),
    ]
    expected = duckdb.sql(EXPECTED).fetchall()

    def check():
        found = events.training_set(features, label="late").arrow.select([it.name for it in features])
        assert [tuple(row.values()) for row in found.to_pylist()] == expected

    assert max(row[1] for row in expected) > 3
    check()
    route(cluster, events.name, flights)
    check()


@pytest.mark.parametrize("route", MERGES)
def test_a_reported_label_survives_unchanged_and_corrected_rows(cluster, flights, route):
    unlabeled = flights.drop_columns("late").append_column("late", pa.nulls(len(flights), pa.bool_()))
    events = cluster.client.events(f"{route.__name__}_labels", flights[:0], **SETTINGS)
    route(cluster, events.name, unlabeled)
    launcher.wait_for(lambda: len(events.history()), lambda count: count == len(flights))
    events.update(flights.select([*SETTINGS["id"], "late"])[:50])
    labels = flights["late"].to_pylist()[:50] + [None] * (len(flights) - 50)
    for added in (1, 2):
        distances = [it + added for it in flights["distance"].to_pylist()]
        corrected = unlabeled.drop_columns("distance").append_column("distance", pa.array(distances))
        route(cluster, events.name, corrected)
        launcher.wait_for(lambda: stored(events, "distance"), distances.__eq__)
        assert stored(events, "late") == labels
    events.delete()
    assert events.name not in [it["name"] for it in cluster.client.list("source")]

"""Values that release 0.3 read correctly: row times in several units, infinity in files, and counters."""

from __future__ import annotations

import json
from datetime import datetime, timedelta, timezone
from itertools import count

import pandas as pd
import pyarrow as pa
import pytest
from pyarrow import flight
from support.flight_calls import put
from support.topics.broker import Broker, Topic
from support.topics.log import Partition, Record
from support.values.routes import Node

import covey
from covey.spark.cluster import Cluster
from covey.spark.exchange import Exchange
from covey.spark.writing import Write

pytestmark = pytest.mark.filterwarnings("ignore:.*numbers.* read:UserWarning")

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
TIMES = [datetime(2023, 11, 14, tzinfo=timezone.utc) + timedelta(minutes=it) for it in range(100)]
# The counts per second of each row.
MIXES = {
    "few": [1] * 3 + [10**3] * 97,
    "many": [10**3] * 60 + [1] * 40,
    "all": [1, 10**3, 10**6, 10**9] * 25,
}
MISSING = "column `x`: infinite numbers are read as missing"
_NUMBERS = count()


@pytest.fixture(scope="module")
def broker():
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def node(tmp_path_factory, broker):
    files = tmp_path_factory.mktemp("files")
    options = ["--allow-source", str(files), "--allow-source", f"kafka://{broker.address}"]
    with covey.start(tmp_path_factory.mktemp("values") / "node", timeout=60, options=options) as client:
        client.apply(covey.Entity(name="row", join_keys={"row": "int64"}))
        yield Node(client, files)


def declare(node, kind="float64", request=None):
    name = f"v{next(_NUMBERS)}"
    node.client.apply(
        covey.FeatureView(name=name, entity="row", columns=[covey.Column("x", kind, nullable=True)]),
        covey.FeatureService(name=name, views=[covey.Selection(name)], request=request or {}),
    )
    return name


def numbers(mix):
    return [int(at.timestamp()) * scale for at, scale in zip(TIMES, MIXES[mix], strict=True)]


def table(**columns):
    rows = range(len(columns["event_time"]))
    return pa.table({"row": rows, "x": map(float, rows)} | columns)


def stored(node, name, column):
    command = json.dumps({"view": name, "created_time": True})
    with node.flight() as client:
        info = client.get_flight_info(flight.FlightDescriptor.for_command(command))
        rows = pa.concat_tables(client.do_get(it.ticket).read_all() for it in info.endpoints)
    return rows.sort_by("row")[column].to_pylist()


def csv(node, name, rows):
    path = node.directory / f"{name}.csv"
    rows.to_pandas().to_csv(path, index=False)
    return path


def follow(node, name, address, rows):
    node.client.apply(covey.Source(name=name, view=name, address=str(address), every="1s"))
    node.wait_for_source(name, len(rows))


def spark(node, name, rows):
    write = Write.begin(Cluster.of(node.client), {"view": name}, rows.schema, overwrite=False)
    write.partition(0, rows.to_batches(30))


ROUTES = {
    "csv": lambda node, name, rows: node.cli("feature", "push", name, "--file", csv(node, name, rows)),
    "source": lambda node, name, rows: follow(node, name, node.parquet(name, rows).parent, rows),
    "python": lambda node, name, rows: node.client.push(name, rows),
    "flight": lambda node, name, rows: put(node, name, rows, 30),
    "spark": spark,
}


@pytest.mark.parametrize("mix", MIXES)
@pytest.mark.parametrize("route", ROUTES)
def test_recent_event_and_created_times_may_mix_units(node, route, mix):
    name = declare(node)
    ROUTES[route](node, name, table(event_time=numbers(mix), created_time=numbers(mix)))
    assert stored(node, name, "event_time") == TIMES
    assert stored(node, name, "created_time") == TIMES


@pytest.mark.full
def test_messages_may_mix_units_and_have_several_numeric_times(node, broker):
    name = declare(node, "timestamp")
    rows = table(event_time=numbers("all"), x=[int(at.timestamp()) for at in TIMES])
    broker.topics[name] = Topic([partition := Partition()])
    partition.add([Record(json.dumps(row).encode()) for row in rows.to_pylist()])
    follow(node, name, f"kafka://{broker.address}/{name}", rows)
    assert stored(node, name, "event_time") == TIMES
    assert stored(node, name, "x") == TIMES


def test_a_time_column_of_any_name_may_mix_units(node):
    name = declare(node)
    node.client.push(name, table(event_time=[at - timedelta(seconds=1) for at in TIMES]))
    examples = pa.table({"row": range(100), "at": numbers("all")})
    with pytest.warns(UserWarning, match="column `at`: .* each read in that unit"):
        built = node.client.build_dataset(name, examples, service=name, time="at")
    assert sorted(pa.table(built)["at"].to_pylist()) == TIMES
    for path in (csv(node, name, examples), node.parquet(name, examples)):
        node.cli("dataset", "build", name, "--service", name, "--spine-file", path, "--timestamp", "at")
        assert sorted(pa.table(node.client.dataset(name))["at"].to_pylist()) == TIMES
    exchange = Exchange.join(Cluster.of(node.client), name, examples.slice(0, 0), "at")
    joined = pa.Table.from_batches(exchange.run(examples.to_batches()))
    assert joined[f"{name}__x"].to_pylist() == list(range(100))


def test_a_declared_unit_another_column_and_a_history_since_1970_keep_one_unit(node):
    few = numbers("few")
    history = [2_246_400_000, 473_385_600_000, 631_152_000_000, 1_700_000_000_000]
    for kind, rows, column, unit in (
        ("float64", table(event_time=few), "event_time", "ms"),
        ("timestamp", table(event_time=TIMES, x=few), "x", None),
        ("float64", table(event_time=history), "event_time", None),
    ):
        name = declare(node, kind)
        node.client.push(name, rows, timestamp_unit=unit)
        expected = [EPOCH + timedelta(milliseconds=it) for it in rows[column].to_pylist()]
        assert stored(node, name, column) == expected


@pytest.mark.parametrize("route", ["python", "spark"])
def test_small_created_times_are_version_counters(node, route):
    name = declare(node)
    counters = [5, 50_000_000]
    ROUTES[route](node, name, table(event_time=TIMES[:2], created_time=counters))
    assert stored(node, name, "created_time") == [EPOCH + timedelta(microseconds=it) for it in counters]


def test_infinity_is_missing_in_files_spines_and_batch_predictions(node):
    name = declare(node, request={"x": "float64"})
    frame = pd.DataFrame({"row": range(100), "event_time": TIMES})
    frame["x"] = 50.0 / frame["row"]
    expected = [None, *frame["x"][1:]]
    assert MISSING in node.cli("feature", "push", name, "--file", node.parquet(name, pa.table(frame))).stderr
    assert stored(node, name, "x") == expected

    examples = frame.assign(left=frame["row"] < 30, event_time=pd.Timestamp("2024-01-01", tz="UTC"))
    with pytest.warns(UserWarning, match=MISSING):
        built = node.client.build_dataset(name, examples, service=name, label="left")
    assert pa.table(built).sort_by("row")["x"].to_pylist() == expected

    node.client.train(name, algorithm="gradient_boosting", model=name, alias="live")
    node.client.apply(covey.Deployment(name=name, model=name, alias="live"))
    with pytest.warns(UserWarning, match=MISSING):
        found = node.client.predict_all(name, examples)["prediction"].to_pylist()
    assert None not in found
    assert found == node.client.predict_all(name, examples.assign(x=expected))["prediction"].to_pylist()

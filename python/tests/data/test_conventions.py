"""The unit, format and zone of times belong to a column, and rows that convert alike are identical."""

from __future__ import annotations

import json
import uuid
import warnings
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from http.client import HTTPConnection
from itertools import count
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from sklearn.linear_model import LinearRegression
from support.flight_calls import put
from support.values.routes import Node

import covey
from covey.spark.cluster import Cluster
from covey.spark.writing import Write
from covey.values.casts import cast_table

DAY = datetime(2026, 1, 1, tzinfo=timezone.utc)
EPOCH = date(1970, 1, 1)
BERLIN = ZoneInfo("Europe/Berlin")
_NUMBERS = count()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with covey.start(tmp_path_factory.mktemp("conventions") / "node", timeout=60) as client:
        client.apply(covey.Entity(name="user", join_keys={"user": "string"}))
        yield Node(client, tmp_path_factory.mktemp("files"))


def view(node: Node, **columns: str) -> str:
    """Declares a view with nullable columns, and a service with the same name."""
    name = f"v{next(_NUMBERS)}"
    declared = [covey.Column(column, kind, nullable=True) for column, kind in columns.items()]
    node.client.apply(
        covey.FeatureView(name=name, entity="user", columns=declared),
        covey.FeatureService(name=name, views=[covey.Selection(name)]),
    )
    return name


def by_user(node: Node, name: str, column: str) -> dict[str, Any]:
    rows = node.rows(name)
    return dict(zip(rows["user"].to_pylist(), rows[column].to_pylist(), strict=True))


def milliseconds(day: date) -> int:
    return (day - EPOCH).days * 86_400_000


def births(days: list[date]) -> pa.Table:
    return pa.table(
        {"user": map(str, days), "born": map(milliseconds, days), "event_time": [DAY] * len(days)}
    )


def test_a_unit_is_inferred_from_all_pages_of_a_column_and_reported(node: Node) -> None:
    # The first page alone would suggest seconds.
    early = [date(1970, 1, 27)] * 9 + [EPOCH] * 10_000
    table = births(early + [date(1980, 1, 1) + timedelta(days) for days in range(40)])
    pushed, filed = view(node, born="date"), view(node, born="date")
    report = r"`born`: numbers are read as milliseconds since 1970 .*including 9"
    with pytest.warns(UserWarning, match=report):
        node.client.push(pushed, table, count_again=True)
    pushing = node.cli("feature", "push", filed, "--file", node.parquet(filed, table), "--batch-size", 1000)
    assert "numbers are read as milliseconds since 1970" in pushing.stderr
    expected = {user: date.fromisoformat(user) for user in table["user"].to_pylist()}
    assert by_user(node, pushed, "born") == by_user(node, filed, "born") == expected


def test_a_column_that_shows_no_single_unit_is_rejected_until_an_option_sets_it(node: Node) -> None:
    name, table = view(node, born="date"), births([date(1970, 1, 27), date(1990, 5, 1)])
    with pytest.raises(covey.InvalidError, match=r"column `born`: `2246400000` .*`timestamp_unit`"):
        node.client.push(name, table)
    write = Write.begin(Cluster.of(node.client), {"view": name}, table.schema, overwrite=False)
    assert "`timestamp_unit`" in write.partition(0, table.slice(0, 1).to_batches()).reason
    assert node.rows(name).num_rows == 0
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        node.client.push(name, table, timestamp_unit={"born": "ms"})
    assert by_user(node, name, "born") == {"1970-01-27": date(1970, 1, 27), "1990-05-01": date(1990, 5, 1)}


def test_the_first_batch_of_a_flight_stream_decides_for_the_later_ones(node: Node) -> None:
    name, table = view(node, born="date"), births([date(1990, 5, 1), date(1970, 1, 27), date(1970, 1, 28)])
    totals = put(node, name, table.replace_schema_metadata({"covey.owner": "risk"}), 1)
    assert "read as milliseconds" in str(totals["warnings"])
    assert "`covey.` is ignored" in str(totals["warnings"])
    assert by_user(node, name, "born") == {it: date.fromisoformat(it) for it in table["user"].to_pylist()}


def test_a_stream_that_changes_its_conventions_has_those_values_rejected(node: Node) -> None:
    users, seconds = [str(it) for it in range(20)], int(DAY.timestamp())
    name, times = view(node, seen="timestamp"), [seconds * 1000] * 10 + [seconds] * 10
    totals = put(node, name, pa.table({"user": users, "seen": times, "event_time": [DAY] * 20}), 10)
    assert by_user(node, name, "seen") == dict.fromkeys(users[:10], DAY)
    assert "suggests another unit" in totals["reasons"][0]["reason"]
    assert "a later batch contradicts" in str(totals["warnings"])

    name, amounts = view(node, amount="float64"), ["45.000", "1.000", "45.000", "1,5"]
    totals = put(node, name, pa.table({"user": users[:4], "amount": amounts, "event_time": [DAY] * 4}), 2)
    assert by_user(node, name, "amount") == {"0": 45, "1": 1, "3": 1.5}
    assert "a later batch contradicts" in str(totals["warnings"])

    name, days = view(node, born="date"), ["13.01.2025", "02.01.2025", "01.13.2025", "03.01.2025"]
    totals = put(node, name, pa.table({"user": users[:4], "born": days, "event_time": [DAY] * 4}), 2)
    assert set(by_user(node, name, "born")) == {"0", "1", "2"}
    assert "a later batch contradicts" in str(totals["warnings"])


def test_keys_keep_the_39_digits_that_duckdb_writes_with_the_precision_38(node: Node) -> None:
    name, keys = view(node, level="int64"), [2**127 - 1, 2**127 - 7, 1 - 2**127]
    rows = ", ".join(f"({key}::hugeint, {level})" for level, key in enumerate(keys))
    node.client.push(name, duckdb.sql(f"from (values {rows}) t(user, level)"), event_time=DAY)
    assert by_user(node, name, "level") == {str(key): level for level, key in enumerate(keys)}


def test_small_created_times_order_the_versions_of_a_row(node: Node) -> None:
    name = view(node, level="int64")
    node.client.push(name, {"user": "u", "level": [7, 8, 9], "created_time": [2, 3, 1]}, event_time=DAY)
    assert node.client.features(name, {"user": "u"}).to_pylist() == [{f"{name}__level": 8}]


@pytest.mark.parametrize(
    ("key", "text"),
    [
        (datetime(2024, 1, 1, 6, 0, 0, 500_000, BERLIN), "2024-01-01T05:00:00.5Z"),
        (datetime(2024, 1, 1, 7), "2024-01-01T07:00:00Z"),
        (date(2024, 1, 10), "2024-01-10T00:00:00Z"),
        (1e-7, "0.0000001"),
        (1e-20, "1e-20"),
    ],
)
def test_a_key_has_the_same_text_alone_and_among_strings(node: Node, key: object, text: str) -> None:
    name = view(node, level="int64")
    node.client.push(name, {"user": [key, "other"], "level": [1, 2]}, event_time=DAY)
    assert by_user(node, name, "level") == {text: 1, "other": 2}
    assert node.client.features(name, {"user": [key]}).to_pylist() == [{f"{name}__level": 1}]


def test_a_time_needs_no_minutes_but_a_complete_year(node: Node) -> None:
    name = view(node, seen="timestamp")
    hours = ["2026-01-01T00", "2026-01-01T00Z", "2026-01-01 02+02:00"]
    node.client.push(name, {"user": hours, "seen": hours}, event_time=DAY)
    assert by_user(node, name, "seen") == dict.fromkeys(hours, DAY)
    with pytest.raises(covey.InvalidError, match=r"`01\.02\.24` does not have a four-digit year"):
        node.client.push(name, {"user": "u", "seen": "01.02.24"}, event_time=DAY, timestamp_format="%d.%m.%Y")


def test_a_replay_does_not_infer_a_unit_from_the_dead_letters(tmp_path: Path) -> None:
    (path := tmp_path / "births.csv").write_text(
        f"user,born,event_time\na,2246400000,{DAY}\nb,641520000000,{DAY}\n"
    )
    with covey.start(tmp_path / "node", timeout=60, options=["--allow-source", str(tmp_path)]) as client:
        node = Node(client, tmp_path)
        client.apply(covey.Entity(name="user", join_keys={"user": "string"}))
        name = view(node, born="date")
        source = covey.Source(name=name, view=name, address=str(path), every="1s")
        client.apply(source)
        node.wait_for_source(name, 2)
        client.replay_dead_letters(name)
        assert node.rows(name).num_rows == 0
        client.apply(replace(source, file_options={"timestamp_unit": "ms"}))
        client.replay_dead_letters(name)
        assert by_user(node, name, "born") == {"a": date(1970, 1, 27), "b": date(1990, 5, 1)}


def test_feast_accepts_event_times_in_two_units_only_if_they_are_recent(node: Node) -> None:
    name = view(node, level="int64")

    def write(seconds: int) -> str:
        rows = {
            "user": ["a", "b", "c"],
            "level": [1, 2, 3],
            "event_timestamp": [seconds * 1000] * 2 + [seconds],
        }
        assert node.client.node
        with closing(HTTPConnection(node.client.node.endpoint, timeout=60)) as connection:
            body = json.dumps({"feature_view_name": name, "df": rows})
            connection.request("POST", "/write-to-online-store", body, {"Content-Type": "application/json"})
            return connection.getresponse().read().decode()

    assert "has 631152000 among numbers that are not seconds" in write(631_152_000)
    assert node.rows(name).num_rows == 0
    write(int(DAY.timestamp()))
    assert by_user(node, name, "event_time") == dict.fromkeys("abc", DAY)


def test_each_column_has_its_own_format_and_unit_and_naive_times_have_a_zone(node: Node) -> None:
    rows = pd.DataFrame(
        {
            "user": ["winter", "summer", "twice"],
            "at": ["02.01.25 08:30", "02.07.25 08:30", "26.10.25 02:30"],
            "seen": [86_400, 0, 1],
            "paid": pd.to_datetime(["2025-01-02 08:30", "2025-07-02 08:30", "NaT"]),
            "born": [date(1990, 5, 1)] * 3,
        }
    )
    pushed, filed = (view(node, seen="timestamp", paid="timestamp", born="date") for _ in range(2))
    options = {"timestamp_format": {"at": "%d.%m.%y %H:%M"}, "timestamp_unit": {"seen": "s"}}
    with pytest.warns(UserWarning, match="occurs twice in Europe/Berlin"):
        node.client.push(pushed, rows, event_time="at", timezone="Europe/Berlin", **options)  # type: ignore[arg-type]
    rows.to_csv(path := node.directory / "zones.csv", index=False)
    flags = ["--timestamp-format", "event_time=%d.%m.%y %H:%M", "--timestamp-unit", "seen=s"]
    flags += ["--timezone", "Europe/Berlin", "--rename", "at=event_time"]
    node.cli("feature", "push", filed, "--file", path, *flags, codes=(0, 1))
    local = {
        "winter": datetime(2025, 1, 2, 8, 30, tzinfo=BERLIN),
        "summer": datetime(2025, 7, 2, 8, 30, tzinfo=BERLIN),
    }
    for name in (pushed, filed):
        assert by_user(node, name, "event_time") == by_user(node, name, "paid") == local
        assert by_user(node, name, "seen")["winter"] == datetime(1970, 1, 2, tzinfo=timezone.utc)
        assert set(by_user(node, name, "born").values()) == {date(1990, 5, 1)}


def test_an_invalid_option_is_rejected_before_anything_is_stored(node: Node) -> None:
    name, table = view(node, born="date"), births([date(1990, 5, 1)])
    invalid: list[tuple[Any, str]] = [
        ({"timestamp_unit": "minutes"}, "`timestamp_unit` is `minutes`"),
        ({"timezone": "Mars/Base"}, "`timezone` is `Mars/Base`"),
        ({"timestamp_format": "%H:%M"}, "complete date"),
        ({"timestamp_format": "%F" + "x" * 127}, "at most 128 bytes"),
        ({"timestamp_unit": {"birth": "ms"}}, "`birth`"),
        ({"timezone": {"user": "UTC"}}, "`timezone` is set for column `user`"),
    ]
    for options, reason in invalid:
        with pytest.raises(covey.InvalidError, match=reason):
            node.client.push(name, table, **options)
    flags = ("--file", node.parquet(name, table), "--timestamp-unit", "birth=ms")
    assert "`birth`" in node.cli("feature", "push", name, *flags, codes=(2,)).stderr
    assert node.rows(name).num_rows == 0


def test_reads_and_spines_follow_the_conventions_of_their_times(node: Node) -> None:
    name = view(node, level="int64")
    times = [DAY + timedelta(hours=hours) for hours in range(3)]
    node.client.push(name, {"user": "u", "level": [0, 1, 2], "event_time": times})
    # In Berlin, this is half an hour after the second row.
    rows = pa.table({"user": ["u"], "at": [datetime(2026, 1, 1, 2, 30)]})
    zoned, feature = covey.with_conventions(rows, timezone=BERLIN), f"{name}__level"  # type: ignore[arg-type]
    assert node.client.features(name, zoned, as_of="at").to_pylist() == [{feature: 1}]
    assert node.client.features(name, rows, as_of="at").to_pylist() == [{feature: 2}]
    examples = node.client.build_dataset(name, zoned, service=name, timestamp="at", progress=False)
    assert pa.table(examples)[feature].to_pylist() == [1]
    flags = ["--service", name, "--spine-file", node.parquet(name, rows), "--timestamp", "at"]
    node.cli("dataset", "build", f"{name}_file", *flags, "--timezone", "Europe/Berlin")
    assert pa.table(node.client.dataset(f"{name}_file"))[feature].to_pylist() == [1]


def test_rows_that_differ_only_before_conversion_are_separate_events(node: Node) -> None:
    name = view(node, small="float32", number="int64", share="float64")
    nanoseconds = pa.array([int(DAY.timestamp()) * 10**9 + it for it in range(4)], pa.timestamp("ns"))
    rows = {"small": [0.1, 0.1 + 1e-12] * 2, "number": ["7", "07", "7.0", "+7"], "share": [0.0, -0.0] * 2}
    table = pa.table({"user": ["u"] * 4, "event_time": nanoseconds, **rows})
    with pytest.warns(UserWarning, match="rounded down to microseconds"):
        first, again = (node.client.push(name, table) for _ in range(2))
    assert (first.accepted, again.accepted, again.present) == (4, 0, 4)
    repeated = node.cli("feature", "push", name, "--file", node.parquet(name, table), "--output", "json")
    assert (json.loads(repeated.stdout)["present"], node.rows(name).num_rows) == (4, 4)


def test_frames_with_python_objects_keep_their_keys(node: Node) -> None:
    name, identifier, wide = view(node, level="int64"), uuid.uuid5(uuid.NAMESPACE_OID, "a"), 2**100 + 1
    frames = {
        str(identifier): [pd.Series([identifier]), pl.Series([identifier], dtype=pl.Object), [identifier]],
        str(wide): [pd.Series([wide]), pl.Series([wide], dtype=pl.Int128), [wide], [Decimal(wide)]],
    }
    for level, (key, columns) in enumerate(frames.items()):
        for column in columns:
            frame = {pd.Series: pd.DataFrame, pl.Series: pl.DataFrame, list: dict}[type(column)]
            rows = frame({"user": column, "level": [level]})
            node.client.push(name, rows, event_time=DAY)
            assert node.client.features(name, rows).to_pylist() == [{f"{name}__level": level}], key
    assert by_user(node, name, "level") == {str(identifier): 0, str(wide): 1}
    assert node.client.erase({"user": [wide]})
    assert by_user(node, name, "level") == {str(identifier): 0}


@pytest.mark.parametrize(
    "values",
    [
        pa.array([timedelta(1)]),
        pa.array([datetime.min.time()]),
        pa.array([{"a": 1}]),
        pa.array(pd.period_range("2026-01", periods=1, freq="M")),
    ],
    ids=["duration", "time", "struct", "period"],
)
def test_a_column_without_a_matching_type_rejects_the_table(node: Node, values: pa.Array) -> None:
    name, table = view(node, level="int64"), pa.table({"user": ["u"], "level": values, "event_time": [DAY]})
    with pytest.raises(covey.InvalidError, match=r"column `level` is .*cannot be read as int64"):
        node.client.push(name, table)
    pushing = node.cli("feature", "push", name, "--file", node.parquet(name, table), codes=(1, 2))
    assert "cannot be read as int64" in pushing.stderr


def test_a_request_rejects_lists_in_a_scalar_column_row_by_row(node: Node) -> None:
    name = view(node, level="int64")
    with pytest.warns(UserWarning, match="`level`"):
        node.client.push(name, {"user": ["list", "null"], "level": [[1], None]}, event_time=DAY)
    assert by_user(node, name, "level") == {"null": None}


def test_an_empty_table_is_zero_rows(node: Node) -> None:
    name = view(node, level="int64")
    empty: list[object] = [[], {}, pd.DataFrame(), pl.DataFrame(), pd.DataFrame(columns=["user", "level"])]
    for rows in empty:
        assert node.client.push(name, rows).accepted == 0
        assert len(node.client.features(name, rows)) == 0
    with pytest.raises(covey.NotFoundError):
        node.client.push("unknown", [])


def test_prediction_inputs_are_converted_like_stored_values(node: Node) -> None:
    example = pd.DataFrame({"amount": [0.0, 1.0, 2.0]})
    model = LinearRegression().fit(example, example["amount"] * 3)
    node.client.log_model(model, name="triple", alias="live", example=example)
    node.client.apply(covey.Deployment(name="triple", model="triple", alias="live"))
    node.cli("deploy", "triple", "--model", "triple", "--alias", "live")
    expected = model.predict(pd.DataFrame({"amount": [0.35, 19.99]})).tolist()
    for amounts in ([Decimal("0.35"), Decimal("19.99")], ["0.35", "19.99"]):
        for predict in (node.client.predict, node.client.predict_all):
            assert pa.table(predict("triple", {"amount": amounts}))["prediction"].to_pylist() == expected
    rows = {"amount": [0.35, np.inf]}
    with pytest.raises(covey.InvalidError, match="column `amount` of row 1: `inf`"):
        node.client.predict("triple", rows)
    found = pa.table(node.client.predict("triple", rows, row_by_row=True))
    assert found["prediction"].to_pylist() == [expected[0], None]
    assert "`inf` is no finite number" in found["reason"][1].as_py()
    with pytest.warns(UserWarning, match="`amount`: infinite numbers are read as missing"):
        found = pa.table(node.client.predict_all("triple", rows))
    missing = pa.table(node.client.predict_all("triple", {"amount": [0.35, None]}))
    assert found["prediction"].to_pylist() == [expected[0], None]
    assert found["reason"] == missing["reason"]


def test_the_casts_for_older_nodes_are_exact() -> None:
    keys, cents = [1234567890123456789 + it for it in range(3)], [35, 1999, 1]
    identifier = uuid.UUID(int=7)
    table = pa.table(
        {
            "key": pa.array(keys, pa.decimal128(38, 0)),
            "amount": pa.array([Decimal(it) / 100 for it in cents], pa.decimal128(12, 2)),
            "at": pa.array([-1, 0, 1999], pa.timestamp("ns")),
            "id": pa.array([identifier.bytes] * 3, pa.uuid()),
        }
    )
    for types in ({}, {"key": pa.int64()}):
        cast = cast_table(table, types)
        assert (cast["key"].to_pylist(), cast["amount"].to_pylist()) == (keys, [it / 100 for it in cents])
        assert (cast["at"].cast(pa.int64()).to_pylist(), cast["id"][0].as_py()) == (
            [-1, 0, 1],
            str(identifier),
        )
    with pytest.raises(covey.StateError, match="`timezone` needs a node"):
        cast_table(covey.with_conventions(table, timezone="Europe/Berlin"))

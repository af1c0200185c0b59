"""Python values reach the node unchanged, whatever else their column holds."""

from __future__ import annotations

import csv
import uuid
import warnings
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from itertools import count
from typing import Any
from unittest.mock import Mock

import duckdb
import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LinearRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder
from support.values.routes import WRITERS, Node

import covey
from covey.features.store import with_created_times
from covey.spark.cluster import Cluster
from covey.spark.exchange import Exchange
from covey.spark.writing import Write
from covey.transport import api, effects
from covey.values.casts import cast_table

DAY = datetime(2026, 1, 1, tzinfo=timezone.utc)
TYPES = {"s": "string", "i": "int64", "f": "float64", "t": "timestamp", "l": "list(string)"}
TYPES |= {"li": "list(int64)", "lf": "list(float32)", "lt": "list(timestamp)", "lb": "list(bytes)"}
REJECTED = object()
EPOCH, MICROSECOND = datetime(1970, 1, 1, tzinfo=timezone.utc), timedelta(microseconds=1)
_NUMBERS = count()
naive = datetime.fromisoformat


def utc(text: str) -> datetime:
    return naive(text).replace(tzinfo=timezone.utc)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with covey.start(tmp_path_factory.mktemp("values") / "node", timeout=60) as client:
        columns = [covey.Column(name, kind, nullable=True) for name, kind in TYPES.items()]
        client.apply(
            covey.Entity(name="user", join_keys={"user": "string"}),
            covey.Entity(name="account", join_keys={"account": "int64"}),
            covey.FeatureView(name="v", entity="user", columns=columns),
            covey.FeatureService(name="v", views=[covey.Selection("v")]),
            covey.FeatureView(name="events", entity="account", columns=[covey.Column("n", "float64")]),
            covey.FeatureService(name="events", views=[covey.Selection("events")]),
        )
        yield Node(client, tmp_path_factory.mktemp("files"))


def deploy(node: Node, name: str, model: object, example: pd.DataFrame, **options: Any) -> None:
    node.client.log_model(model, name=name, alias="live", example=example, **options)
    node.cli("deploy", name, "--model", name, "--alias", "live")


def stored(
    node: Node, column: str, values: Any, form: Callable[..., object] = dict, **options: Any
) -> list[Any]:
    """Pushes the values, and returns what is stored for each."""
    users = [f"u{next(_NUMBERS)}" for _ in range(len(values) + 1)]
    rows = form({"user": users[1:], "event_time": DAY, column: values})
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        refused = node.client.push("v", rows, **options).refused
    assert all(f"`{column}`" in reason for reason in refused.values())
    found = node.client.features("v", {"user": users[1:]})[f"v__{column}"].to_pylist()
    return [REJECTED if row in refused else value for row, value in enumerate(found)]


def objects(columns: dict[str, Any]) -> pd.DataFrame:
    return pd.DataFrame(columns, dtype=object)


@pytest.mark.parametrize("form", [dict, objects])
@pytest.mark.parametrize(
    ("column", "values", "expected"),
    [
        ("t", [date(2024, 7, 1), naive("2024-07-01 12:30")], [utc("2024-07-01"), utc("2024-07-01 12:30")]),
        ("t", [DAY, 1_700_000_000, None], [DAY, utc("2023-11-14 22:13:20"), None]),
        ("t", [date(2026, 1, 1), 45_000], [DAY, REJECTED]),
        ("t", [DAY, pd.NaT, np.datetime64("2024-07-01")], [DAY, None, utc("2024-07-01")]),
        ("s", [1, "A2", 2.5, True, np.nan], ["1", "A2", "2.5", "true", None]),
        ("s", [uuid.UUID(int=7), 2**70], ["00000000-0000-0000-0000-000000000007", "1180591620717411303424"]),
        ("s", [Decimal(it) for it in ("1001", "2.5", "1.000", "1E+3")], ["1001", "2.5", "1.000", "1000"]),
        ("l", [[Decimal("1")], None, [Decimal("2.50")]], [["1"], None, ["2.50"]]),
        ("i", [1, True, 2], [1, REJECTED, 2]),
        ("i", [2**60 + 1, 2.0, 2.5, float(2**53 + 2)], [2**60 + 1, 2, REJECTED, REJECTED]),
        ("i", [Decimal("1.000"), Decimal("1E+3"), 7], [1, 1000, 7]),
        ("f", [1.0, True, 2], [1.0, 1.0, 2.0]),
        ("f", [1.234, "2,5", Decimal("1.000")], [1.234, 2.5, 1.0]),
        ("f", [Decimal("Infinity"), Decimal("1.250"), Decimal("NaN")], [REJECTED, 1.25, None]),
    ],
)
def test_each_value_of_a_mixed_column_converts_on_its_own(
    node: Node, form: Callable[..., object], column: str, values: list[Any], expected: list[Any]
) -> None:
    assert stored(node, column, values, form) == expected


@pytest.mark.parametrize("numbers", [[0, 1], [5, -7, 86_400_000_000], [3, 1_700_000_000_000_000]])
def test_integers_without_a_unit_are_microseconds_in_a_list_of_times(node: Node, numbers: list[int]) -> None:
    expected = [EPOCH + number * MICROSECOND for number in numbers]
    assert stored(node, "lt", [numbers, None, []]) == [expected, None, []]
    table = pa.table({"user": [f"spark{numbers}"], "event_time": [DAY], "lt": [numbers]})
    write = Write.begin(Cluster.of(node.client), {"view": "v"}, table.schema, overwrite=False)
    with pytest.warns(UserWarning, match="`lt`.*microseconds"):
        write.partition(0, table.to_batches())
    assert node.client.features("v", table.select(["user"]))["v__lt"].to_pylist() == [expected]


def test_an_option_or_the_column_still_decides_the_unit_in_a_list(node: Node) -> None:
    assert stored(node, "lt", [[5]], timestamp_unit="s") == [[EPOCH + timedelta(seconds=5)]]
    assert stored(node, "lt", [[int(DAY.timestamp())]]) == [[DAY]]
    assert stored(node, "lt", [[20260101]]) == [[DAY]]


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("route", ["python", "file", "flight", "spark"])
@pytest.mark.parametrize("kind", [pa.timestamp("ns"), pa.timestamp("s", "Asia/Tokyo"), pa.date32()], ids=str)
def test_times_are_microseconds_in_a_list_of_integers(node: Node, route: str, kind: pa.DataType) -> None:
    times = [DAY, utc("1969-12-31")]
    items = pa.array([times]).cast(pa.list_(kind))
    table = pa.table({"user": [f"{route}{kind}"], "event_time": [DAY], "li": items})
    WRITERS[route](node, "v", table)
    found = node.client.features("v", table.select(["user"]))["v__li"].to_pylist()
    assert found == [[(time - EPOCH) // MICROSECOND for time in times]]


def test_lists_of_bytes_and_strings_keep_the_released_spelling_of_their_items(node: Node) -> None:
    assert stored(node, "lb", [["abcd", "é"], None]) == [[b"abcd", "é".encode()], None]
    assert stored(node, "l", [[DAY]]) == [[f"{DAY:%Y-%m-%d %H:%M:%S.%f}Z"]]


# Each list as text, with its column and its value.
WRITTEN_LISTS = [
    ("li", "[4503599627370496.5]", REJECTED),
    ("li", "[1, 4.5035996273704965e15]", REJECTED),
    ("li", "[1.00000000000000000001]", REJECTED),
    ("li", "[1e-400]", REJECTED),
    ("li", "[4.11111E+15]", REJECTED),
    ("li", f"[{2**63}]", REJECTED),
    ("li", f'[ {2**53 + 1}.0 ,-2.000,1e3, "4" ]', [2**53 + 1, -2, 1000, 4]),
    ("l", f'[{2**70}, {-(2**70) - 1}, "a,]", 7]', [str(2**70), str(-(2**70) - 1), "a,]", "7"]),
    ("l", "[0.12345678901234567890123, 1.50]", ["0.12345678901234567890123", "1.5"]),
    ("lt", "[1700000000.9999999999]", [EPOCH + int(Decimal("1700000000.9999999999") * 10**6) * MICROSECOND]),
]


@pytest.mark.parametrize("route", ["python", "csv", "jsonl"])
def test_numbers_in_a_written_list_keep_their_digits(node: Node, route: str) -> None:
    users, file = [f"{route}{row}" for row in range(len(WRITTEN_LISTS))], node.directory / f"lists.{route}"
    cells = [(user, column, text) for user, (column, text, _) in zip(users, WRITTEN_LISTS, strict=True)]
    expected = [value for *_, value in WRITTEN_LISTS]
    if route == "python":
        assert [stored(node, column, [text, None])[0] for _, column, text in cells] == expected
        return
    with file.open("w", newline="") as out:
        if route == "csv":
            writer = csv.DictWriter(out, ["user", "li", "l", "lt"])
            writer.writeheader()
            writer.writerows({"user": user, column: text} for user, column, text in cells)
        else:
            out.writelines(f'{{"user": "{user}", "{column}": {text}}}\n' for user, column, text in cells)
    node.cli("feature", "push", "v", "--file", file, "--event-time", "2026-01-01", codes=(0, 1))
    rows = {row["user"]: row for row in node.rows("v").to_pylist()}
    assert [rows[user][column] if user in rows else REJECTED for user, column, _ in cells] == expected


def test_a_written_list_is_rounded_once_and_must_be_json(node: Node) -> None:
    # It is just above the midpoint of two 32-bit floats, and its nearest 64-bit float is that midpoint.
    assert stored(node, "lf", [f"[{Decimal(1 + 2**-24)}1]"]) == [[1 + 2**-23]]
    malformed = ["[1,]", "[,1]", "[1 2]", "[1]]", "[1],[2]", "[01]", "[1.]", "[-]", "[1", "1"]
    assert stored(node, "li", [*malformed, "[ ]"]) == [REJECTED] * len(malformed) + [[]]
    assert stored(node, "i", ["4.5035996273704965e15", f"{2**53 + 1}e0", "1.2e1"]) == [REJECTED, REJECTED, 12]


def test_a_zone_applies_only_to_the_times_without_one(node: Node) -> None:
    values = [naive("2024-07-01 12:00"), utc("2024-07-01 12:00"), date(2024, 7, 1)]
    expected = [utc("2024-07-01 10:00"), utc("2024-07-01 12:00"), utc("2024-06-30 22:00")]
    assert stored(node, "t", values[:2], timezone="Europe/Berlin") == expected[:2]
    assert stored(node, "t", values[::-1], objects, timezone="Europe/Berlin") == expected[::-1]


def test_sparse_columns_are_read_and_other_objects_are_rejected_by_column(node: Node) -> None:
    assert stored(node, "f", pd.arrays.SparseArray([1.5, np.nan]), pd.DataFrame) == [1.5, None]
    with pytest.raises(covey.InvalidError, match=r"column `s`: 1j"):
        stored(node, "s", ["a", 1j])


def test_a_decimal_key_does_not_depend_on_the_other_keys(node: Node) -> None:
    keys = [Decimal("1001"), Decimal("2.5"), Decimal("3.25")]
    node.client.push("v", {"user": keys, "event_time": DAY, "i": [1, 2, 3]})
    for given in (keys, ["1001", "2.5", "3.25"]):
        assert node.client.features("v", {"user": given})["v__i"].to_pylist() == [1, 2, 3]
    node.client.erase({"user": keys[::2]})
    assert node.client.features("v", {"user": keys})["v__i"].to_pylist() == [None, 2, None]


def test_the_widest_duckdb_integers_keep_their_digits(node: Node) -> None:
    top, signed = 2**128 - 1, 2**127 - 1
    relation = duckdb.sql(f"select '{top}'::uhugeint as user, ['{top}'::uhugeint] as l, 5::uhugeint as i")
    node.client.push("v", relation, event_time=DAY)
    (row,) = node.client.features("v", {"user": str(top)}).to_pylist()
    assert (row["v__l"], row["v__i"]) == ([str(top)], 5)
    cast = cast_table(pa.table(duckdb.sql(f"select '{signed}'::hugeint as key")), {"key": pa.string()})
    assert cast["key"].to_pylist() == [str(signed)]


def test_a_replaced_event_time_takes_its_options_with_it(node: Node) -> None:
    rows = {"user": "replaced", "event_time": 5, "at": int(DAY.timestamp()), "i": 1}
    with pytest.warns(match="event_time"):
        node.client.push("v", rows, event_time="at", timestamp_unit={"event_time": "ms"})
    times = [it["event_time"] for it in node.rows("v").to_pylist() if it["user"] == "replaced"]
    assert times == [DAY]


def test_missing_created_times_are_filled_from_naive_event_times() -> None:
    first, second = naive("2024-01-01"), naive("2024-01-02")
    table = pa.table({"event_time": [first, first], "created_time": [second, None]})
    assert with_created_times(table)["created_time"].to_pylist() == [utc("2024-01-02"), utc("2024-01-01")]
    zoned = covey.with_conventions(table, timezone="Europe/Berlin")
    assert with_created_times(zoned)["created_time"].to_pylist() == [second, None]


def test_a_categorical_input_rejects_floats_and_booleans(node: Node) -> None:
    example = pd.DataFrame({"c": ["1.0", "True", "7"]})
    encoder = make_column_transformer((OneHotEncoder(handle_unknown="ignore"), ["c"]))
    deploy(node, "kinds", make_pipeline(encoder, LinearRegression()).fit(example, [10, 20, 40]), example)
    for unknown in (1.0, True, ["7", 1.0]):
        with pytest.raises(covey.InvalidError, match="`c`"):
            node.client.predict("kinds", {"c": unknown})
    for unknown in (1.0, True):
        (row,) = pa.table(node.client.predict_all("kinds", {"c": unknown}, progress=False)).to_pylist()
        assert (row["prediction"], "`c`" in row["reason"]) == (None, True)
    for known in (7, Decimal("7")):
        assert node.client.predict("kinds", {"c": known})["prediction"].to_pylist() == pytest.approx([40])
    rows = {"c": [Decimal("7"), Decimal("1.0")], "price": [Decimal("0.35"), 2], "id": Decimal(2**70)}
    found = node.client.predict_all("kinds", rows, progress=False)
    assert found["prediction"].to_pylist() == pytest.approx([40, 10])
    assert (found["price"].to_pylist(), found["id"].to_pylist()) == ([0.35, 2.0], [2**70] * 2)


def test_a_rejected_time_fails_only_its_row_and_iso_times_need_no_conversion(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.client.push("events", {"account": [1, 2], "event_time": "2020-01-01", "n": [1.0, 2.0]})
    example = pd.DataFrame({"events__n": [0.0, 1.0, 2.0]})
    deploy(node, "triple", LinearRegression().fit(example, [0, 3, 6]), example, service="events")
    rows = {"account": [1, 2, 1], "event_time": ["junk", "2024-05-01", "2024-05-01 10:00:00"]}
    with pytest.raises(covey.InvalidError, match=r"`event_time` of row 0.*junk"):
        node.client.predict("triple", rows)
    first, *others = node.client.predict("triple", rows, row_by_row=True, ids=["a", "b", "c"]).to_pylist()
    assert first["prediction"] is None
    assert "junk" in first["reason"]
    assert [(round(it["prediction"]), it["reason"]) for it in others] == [(6, None), (3, None)]
    (only,) = node.client.predict("triple", {"account": 1, "event_time": "junk"}, row_by_row=True).to_pylist()
    assert only == first
    for times in ([None, DAY], [None, "2024-05-01"], ["", "2024-05-01"], ["junk", "2024-05-01"]):
        table = pa.table({"account": [1, 2], "event_time": times})
        exchange = Exchange.score(Cluster.of(node.client), "triple", table.slice(0, 0))
        by_flight = pa.Table.from_batches(exchange.run(table.to_batches()))
        for scores in (node.client.predict("triple", table, row_by_row=True), by_flight):
            untimed, timed = scores.to_pylist()
            assert (untimed["prediction"], "`event_time`" in untimed["reason"]) == (None, True)
            assert (round(timed["prediction"]), timed["reason"]) == (6, None)
        (alone,) = exchange.run(table.slice(0, 1).to_batches())
        assert alone.to_pylist() == by_flight.slice(0, 1).to_pylist()
    (only,) = node.client.predict("triple", {"account": 1, "event_time": None}, row_by_row=True).to_pylist()
    assert "a timestamp is required" in only["reason"]
    with pytest.raises(covey.InvalidError, match="without a timestamp"):
        node.client.predict("triple", {"account": [1, 2], "event_time": [None, DAY]})

    spies = {name: Mock(wraps=getattr(effects, name)) for name in ("call", "call_each")}
    for name, spy in spies.items():
        monkeypatch.setattr(effects, name, spy)
    node.client.predict("triple", {"account": 1, "event_time": "2024-05-01T10:00:00Z"})
    node.client.push("events", {"account": 3, "event_time": "2024-05-01", "n": 1.0})
    called = [it.args[0] for spy in spies.values() for it in spy.call_args_list]
    assert [it for it in called if it != api.GET_CATALOG] == [api.PREDICT, api.PUSH]


def test_only_options_that_apply_to_a_column_need_a_node(node: Node) -> None:
    rows = {"event_time": [naive("2024-01-01"), naive("2024-02-01")], "born": [1, 2]}
    for unit in ("ms", {"born": "ms"}):
        earlier, later = covey.split_by_time(covey.with_conventions(rows, timestamp_unit=unit), "2024-01-15")
        assert (earlier["born"].to_pylist(), later["born"].to_pylist()) == ([1], [2])
    with pytest.raises(covey.StateError, match="`timezone` needs a node to convert column `event_time`"):
        covey.split_by_time(covey.with_conventions(rows, timezone="Europe/Berlin"), "2024-01-15")
    foreign = {b"covey.owner": b"risk", b"covey.\xff": b"", b"covey.note": b"\xff"}
    assert stored(node, "i", [4], lambda it: pa.table(pd.DataFrame(it)).replace_schema_metadata(foreign)) == [
        4
    ]


def test_spark_keeps_identical_events_whose_keys_are_spelled_differently(node: Node) -> None:
    table = pa.table({"account": ["7", "07", "007"], "event_time": [DAY] * 3, "n": [1.0] * 3})
    write = Write.begin(Cluster.of(node.client), {"view": "events"}, table.schema, overwrite=False)
    replace(write, memory_bytes=1).partition(0, table.to_batches(1))
    assert node.rows("events")["account"].to_pylist().count(7) == 3

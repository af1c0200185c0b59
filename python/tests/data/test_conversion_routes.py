"""Every route stores the same values and rejects the same rows. `COVEY_VALUES_SEED` varies them."""

from __future__ import annotations

import json
import math
import os
import subprocess
from collections.abc import Iterator
from contextlib import nullcontext
from datetime import datetime
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest
from support.lake_tables import python
from support.topics.broker import Broker, Topic
from support.topics.log import Partition, Record
from support.values.columns import Column, columns
from support.values.expected import REJECTED, stored
from support.values.routes import READERS, WRITERS, Node, as_json, plain_values, write_feast, write_json_file

import covey

SEED = int(os.environ.get("COVEY_VALUES_SEED", "1"))
SCALARS = ["bool", "int32", "int64", "float32", "float64", "string", "bytes", "timestamp", "date"]
LISTS = ["vector(2)", "list(int64)", "list(float64)", "list(string)"]
DAY = datetime(2026, 1, 1)
# The columns whose types Delta and Iceberg have.
IN_TABLES = {"int32", "int64", "warehouse_key", "boolean", "float32", "float64", "spark_decimal", "date32"}
IN_TABLES |= {"naive_us", "string", "binary", "integers", "floats", "strings", "amounts"}


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, broker: Broker) -> Iterator[Node]:
    lake = tmp_path_factory.mktemp("lake")
    options = ["--allow-source", str(lake), "--allow-source", f"kafka://{broker.address}"]
    with covey.start(tmp_path_factory.mktemp("routes") / "node", timeout=60, options=options) as client:
        client.apply(covey.Entity(name="row", join_keys={"row": "int64"}))
        yield Node(client, lake)


def choose(target: str) -> tuple[list[Column], Random]:
    """The columns to write as a type."""
    random = Random(f"{SEED} {target}")  # noqa: S311 (reproducible values)
    return [it for it in columns(random) if it.is_list == (target in LISTS)], random


def declare(node: Node, route: str, names: list[str], target: str) -> str:
    """Declares a view whose columns all have one type, and returns its name."""
    view = f"{route}_{(SCALARS + LISTS).index(target)}"
    declared = [covey.Column(name, target, nullable=True) for name in names]
    node.client.apply(covey.FeatureView(name=view, entity="row", columns=declared))
    return view


def json_rows(target: str) -> tuple[list[dict[str, Any]], list[tuple[str, Any]]]:
    """A record for each distinct JSON value, and the column and value of each."""
    texts = {json.dumps(as_json(value, target)) for column in choose(target)[0] for value in column.values}
    cells = [("value", json.loads(text)) for text in sorted(texts)]
    return [{"row": row, "event_time": str(DAY), "value": it} for row, (_, it) in enumerate(cells)], cells


def sparse_table(chosen: list[Column], random: Random) -> tuple[pa.Table, list[tuple[str, Any]]]:
    """A table in which each row has one value, and the column and value of each row."""
    cells = [(column.name, value) for column in chosen for value in column.values]
    random.shuffle(cells)
    arrays = {
        it.name: it.build([value if name == it.name else None for name, value in cells]) for it in chosen
    }
    return pa.table({"row": range(len(cells)), "event_time": [DAY] * len(cells), **arrays}), cells


def in_a_file(cells: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """The cells as they are read from a file, where infinity is missing."""
    return [(name, None if isinstance(it, float) and math.isinf(it) else it) for name, it in cells]


def assert_stored(rows: pa.Table, cells: list[tuple[str, Any]], target: str, route: str) -> None:
    """Checks the rows of a view, or its features with the row numbers."""
    values = {name.rpartition("__")[2]: plain_values(rows[name]) for name in rows.column_names}
    positions = {row: position for position, row in enumerate(values["row"])}
    assert len(positions) == rows.num_rows, route
    found = [
        values[name][positions[row]] if row in positions else REJECTED for row, (name, _) in enumerate(cells)
    ]
    pairs = ((cell, actual, stored(cell[1], target)) for cell, actual in zip(cells, found, strict=True))
    assert [it for it in pairs if it[1] != it[2]] == [], route


@pytest.mark.parametrize("target", SCALARS + LISTS)
def test_all_routes_store_and_reject_the_same_values(node: Node, target: str) -> None:
    chosen, random = choose(target)
    table, cells = sparse_table(chosen, random)
    views = {route: declare(node, route, [it.name for it in chosen], target) for route in WRITERS}
    for route, write in WRITERS.items():
        write(node, views[route], table)
        expected = in_a_file(cells) if route in ("file", "source") else cells
        assert_stored(node.rows(views[route]), expected, target, route)
    # Another route recognizes each stored row.
    view = views["python"]
    WRITERS["file"](node, view, table)
    cells = in_a_file(cells)
    rows = node.rows(view)
    assert_stored(rows, cells, target, "a repetition")
    node.client.apply(covey.FeatureService(name=view, views=[covey.Selection(view)]))
    keys = rows.select(["row"])
    for route, read in READERS.items():
        features = pa.table(read(node, view, keys))
        features = features if "row" in features.column_names else features.append_column("row", keys["row"])
        assert_stored(features, cells, target, route)


@pytest.mark.parametrize("target", SCALARS + LISTS)
def test_json_files_and_feast_store_and_reject_the_same_values(node: Node, target: str) -> None:
    records, cells = json_rows(target)
    write_json_file(node, view := declare(node, "json", ["value"], target), records)
    assert_stored(node.rows(view), cells, target, "json")
    # Feast's protocol has no option for the unit.
    if target not in ("timestamp", "date"):
        write_feast(node, view := declare(node, "feast", ["value"], target), records)
        assert_stored(node.rows(view), cells, target, "feast")


@pytest.mark.full
@pytest.mark.parametrize("target", SCALARS + LISTS)
def test_kafka_stores_and_rejects_the_same_values(node: Node, broker: Broker, target: str) -> None:
    (records, cells), view = json_rows(target), declare(node, "kafka", ["value"], target)
    broker.topics[view] = Topic([partition := Partition()])
    partition.add([Record(json.dumps(record).encode()) for record in records])
    node.ingest(view, f"kafka://{broker.address}/{view}", len(records))
    assert_stored(node.rows(view), cells, target, "kafka")


@pytest.mark.full
@pytest.mark.parametrize("kind", ["delta", "iceberg"])
@pytest.mark.parametrize("target", ["int64", "float64", "string", "timestamp", "list(float64)"])
def test_tables_store_and_reject_the_same_values(node: Node, kind: str, target: str, tmp_path: Path) -> None:
    chosen, random = choose(target)
    chosen = [it for it in chosen if it.name in IN_TABLES or (kind, it.name) == ("iceberg", "duckdb_uuid")]
    table, cells = sparse_table(chosen, random)
    view = declare(node, kind, [it.name for it in chosen], target)
    with pa.ipc.new_file(tmp_path / "rows.arrow", table.schema) as writer:
        writer.write_table(table)
    script = Path(__file__).parents[1] / "support" / "values" / "tables.py"
    subprocess.run([python(), "-P", script, kind, tmp_path / "rows.arrow", node.directory / view], check=True)
    node.ingest(view, str(node.directory / view), table.num_rows)
    assert_stored(node.rows(view), in_a_file(cells), target, kind)


@pytest.mark.parametrize("target", ["int64", "string"])
def test_all_routes_find_an_entity_by_a_key_of_any_type(node: Node, target: str) -> None:
    name = f"by_{target}"
    chosen, _ = choose(target)
    valid = {it.name: [v for v in it.values if stored(v, target) not in (None, REJECTED)] for it in chosen}
    keys = sorted({stored(value, target) for values in valid.values() for value in values}, key=repr)
    node.client.apply(
        covey.Entity(name=name, join_keys={"key": target}),
        covey.FeatureView(name=name, entity=name, columns=[covey.Column("number", "int64")]),
        covey.FeatureService(name=name, views=[covey.Selection(name)]),
    )
    with pytest.warns(UserWarning, match="spaces") if target == "string" else nullcontext():
        node.client.push(name, {"key": keys, "number": range(len(keys))}, event_time=DAY)
    for column in (it for it in chosen if valid[it.name]):
        given = pa.table({"key": column.build(valid[column.name])})
        expected = sorted(keys.index(stored(value, target)) for value in valid[column.name])
        for route, read in READERS.items():
            found = pa.table(read(node, name, given))[f"{name}__number"].to_pylist()
            assert sorted(found, key=lambda it: it or 0) == expected, (route, column.name)

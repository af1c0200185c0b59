"""Seeded random changes to tables of orders."""

from __future__ import annotations

import base64
import json
import random
import uuid
from collections.abc import Callable
from datetime import date, timedelta
from typing import Any

import psycopg

from support.capture.tables import TABLES, Row
from support.databases.postgres import USER

# A row of this table ends each round of changes.
MARKER = "marker"
# The required columns have defaults that are not zero, including the entity key. Most others can be large.
_COLUMNS = """id bigint, customer_id bigint NOT NULL DEFAULT 2, status text NOT NULL DEFAULT 'new',
    amount float8 NOT NULL DEFAULT 1.5, placed date NOT NULL DEFAULT '2020-01-01', due timestamptz,
    note text, scan bytea, document jsonb, attributes hstore, tags text[], items integer[], parts bigint[],
    links uuid[], days date[], weights float8[]"""
# The expression that gives each column as JSON in Covey's form. An infinite time is null.
_AS_STORED = {
    "due": "CASE WHEN isfinite(due) THEN (to_json(due AT TIME ZONE 'UTC') #>> '{}') || 'Z' END",
    "document": "document::text",
    "attributes": "hstore_to_json(attributes)",
}
_CUSTOMERS = range(5)


class Orders:
    """Creates the tables, and changes them."""

    def __init__(self, port: int, seed: int, large_share: float) -> None:
        self._database = psycopg.connect(host="127.0.0.1", port=port, user=USER, autocommit=True)
        self._random = random.Random(seed)  # noqa: S311
        self._large_share, self._last_id = large_share, 0
        pick, number = self._random.choice, self._random.randrange
        self._small: dict[str, Callable[[], Any]] = {
            "customer_id": lambda: pick(_CUSTOMERS),
            "status": lambda: pick(["new", "paid", "sent"]),
            "amount": lambda: number(4) / 2,
            "placed": lambda: date(1970, 1, 1) + timedelta(number(-9, 20_000)),
            "due": lambda: pick([None, "infinity", "-infinity", "1970-01-21 01:02:03Z", "2026-01-02 00:00Z"]),
        }
        # Each takes a size in bytes.
        self._sized: dict[str, Callable[[int], Any]] = {
            "note": lambda size: f"{number(99)}-".ljust(size, "n"),
            "scan": lambda size: bytes([number(256)]) * size,
            "document": lambda size: json.dumps({"text": str(number(99)).ljust(size, "d")}),
            "attributes": lambda size: f"a => {str(number(99)).ljust(size, 'h')}",
            "tags": lambda size: [str(number(99)), "t" * size],
            "items": lambda size: [number(9)] * (size // 4),
            "parts": lambda size: [number(9)] * (size // 8),
            "links": lambda size: [uuid.UUID(int=number(1 << 128))] * (size // 16),
            "days": lambda size: [date(1970, 1, number(1, 10))] * (size // 4),
            "weights": lambda size: [number(9) / 2] * (size // 8),
        }
        self._database.execute(f"CREATE EXTENSION hstore; CREATE TABLE {MARKER} (id serial PRIMARY KEY)")
        for name, table in TABLES.items():
            self._database.execute(f"CREATE TABLE {name} ({_COLUMNS}, PRIMARY KEY ({table.key}))")
            self._database.execute(f"ALTER TABLE {name} REPLICA IDENTITY {table.identity}")
            for column in self._sized:
                self._database.execute(f"ALTER TABLE {name} ALTER {column} SET STORAGE EXTERNAL")

    def change(self, count: int) -> None:
        """Changes each table this often, in transactions of a few changes, and then ends the round."""
        for table in TABLES:
            for first in range(0, count, 3):
                with self._database.transaction():
                    for _ in range(first, min(first + 3, count)):
                        self._change_one(table)
        self._database.execute(f"INSERT INTO {MARKER} DEFAULT VALUES")

    def leave_large_values_unchanged(self, table: str) -> None:
        """Inserts a row in which every value is large, and changes a small one and then the primary key."""
        number = self._insert(table, {column: make(2_100) for column, make in self._sized.items()})
        self._update(table, number, {"status": "paid"})
        self._update(table, number, {"id": self._new_id()})

    def rows(self, table: str) -> list[Row]:
        """The rows of a table, as far as its view has the columns."""
        columns = ["customer_id", "id", *TABLES[table].columns]
        selected = ", ".join(_AS_STORED.get(column, column) for column in columns)
        rows = self._database.execute(f"SELECT {selected} FROM {table} ORDER BY id").fetchall()
        return [dict(zip(columns, map(_to_json, row), strict=True)) for row in rows]

    def _change_one(self, table: str) -> None:
        numbers = [row[0] for row in self._database.execute(f"SELECT id FROM {table} ORDER BY id")]
        kind = self._random.choices(["insert", "update", "entity", "key", "delete"], [3, 6, 1, 1, 2])[0]
        if kind == "insert" or not numbers:
            self._insert(table, self._values([*self._small, *self._sized], 9))
            return
        number = self._random.choice(numbers)
        if kind == "delete":
            self._database.execute(f"DELETE FROM {table} WHERE id = %s", [number])
            return
        values = self._values([it for it in [*self._small, *self._sized] if it != "customer_id"], 2)
        if kind == "entity" or (kind == "key" and self._random.random() < 0.2):
            values["customer_id"] = self._random.choice(_CUSTOMERS)
        if kind == "key":
            values["id"] = self._new_id()
        self._update(table, number, values)

    def _values(self, columns: list[str], count: int) -> dict[str, Any]:
        values = {}
        for column in self._random.sample(columns, count):
            if column in self._small:
                values[column] = self._small[column]()
            elif self._random.random() < self._large_share:
                values[column] = self._sized[column](2_100)
            else:
                values[column] = self._random.choice([None, self._sized[column](16)])
        return values

    def _new_id(self) -> int:
        self._last_id += 1
        return self._last_id

    def _insert(self, table: str, values: dict[str, Any]) -> int:
        values = values | {"id": self._new_id()}
        marks = ", ".join(["%s"] * len(values))
        self._database.execute(
            f"INSERT INTO {table} ({', '.join(values)}) VALUES ({marks})", [*values.values()]
        )
        return self._last_id

    def _update(self, table: str, number: int, values: dict[str, Any]) -> None:
        assignments = ", ".join(f"{column} = %s" for column in values)
        self._database.execute(f"UPDATE {table} SET {assignments} WHERE id = %s", [*values.values(), number])


def _to_json(value: Any) -> Any:
    if isinstance(value, list):
        return [_to_json(item) for item in value]
    if isinstance(value, dict):
        return json.dumps(value, separators=(",", ":"))
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return str(value) if isinstance(value, (date, uuid.UUID)) else value

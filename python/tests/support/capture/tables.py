"""The captured tables, and the check that a view follows one."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.topics.broker import Broker, Topic
from support.topics.cluster import Covey
from support.topics.log import Partition, Record

# For each table, a line with its view, then its events as JSON without a schema, then its final rows.
RECORDING = Path(__file__).parents[4] / "data/sources/src/kafka/rows/recording.jsonl"
COLUMNS = {
    "status": "string",
    "amount": "float64",
    "placed": "date",
    "due": "timestamp",
    "note": "string",
    "scan": "bytes",
    "document": "string",
    "attributes": "string",
    "tags": "list(string)",
    "items": "list(int64)",
    "parts": "list(int64)",
    "links": "list(string)",
    "days": "list(date)",
    "weights": "list(float64)",
}
Row = dict[str, Any]


@dataclass
class Table:
    """A table, whose view has the entity key `customer_id`, the event key `id` and `columns`."""

    key: str
    identity: str
    columns: dict[str, str]
    # Whether its events and the view's rows determine every change.
    is_exact: bool


TABLES = {
    "whole": Table("id", "FULL", COLUMNS, is_exact=True),
    "partial": Table("id", "DEFAULT", COLUMNS, is_exact=False),
    "keyed": Table(
        "customer_id, id", "DEFAULT", {it: COLUMNS[it] for it in COLUMNS if it != "weights"}, True
    ),
}


class Follower:
    """A view that follows a topic of change events with one partition."""

    def __init__(
        self, node: Covey, broker: Broker, name: str, columns: dict[str, str], **options: Any
    ) -> None:
        self.node, self.name, self._columns = node, name, columns
        self._log = Partition()
        self._address = f"kafka://{broker.address}/{name}"
        broker.topics[name] = Topic([self._log])
        self.declare(**options)

    def declare(self, rules: dict[str, dict[str, Any]] | None = None, **options: Any) -> None:
        """Applies the view with these rules by column, and the source with these options."""
        entity = {
            "kind": "Entity",
            "name": "customer",
            "join_keys": [{"name": "customer_id", "type": "int64"}],
        }
        columns: list[Any] = [{"name": "id", "type": "int64"}]
        for column, kind in self._columns.items():
            columns.append({"name": column, "type": kind, "nullable": True} | (rules or {}).get(column, {}))
        view = {"kind": "FeatureView", "name": self.name, "entity": "customer", "event_key": "id"}
        self.node.apply(entity, view | {"columns": columns})
        self.node.source(self.name, self._address, envelope="debezium", **options)

    def send(self, records: Sequence[Record]) -> None:
        """Appends messages as one record batch, without waiting."""
        self._log.add(records)

    def wait(self) -> None:
        """Waits until the source has read all messages."""
        self.node.wait(self.name, offset=self._log.end)

    def read(self, records: Sequence[Record]) -> None:
        self.send(records)
        self.wait()

    def rows(self) -> list[Row]:
        columns = ", ".join(["customer_id", "id", *self._columns])
        query = f"select {columns} from history.{self.name} order by id, customer_id"
        rows: list[Row] = self.node.shell.json(f"covey sql '{query}'")
        for row in rows:
            for column, kind in self._columns.items():
                if kind.startswith("list") and row[column] is not None:
                    row[column] = json.loads(row[column])
            if row.get("due"):
                row["due"] = row["due"].replace(" ", "T") + "Z"
        return rows

    def reasons(self) -> dict[int, str]:
        return self.node.reasons(self.name, limit=10_000)

    def check(self, expected: list[Row], ids: Sequence[int], *, is_exact: bool) -> None:
        """Compares the view with the table's rows. `ids` has the `id` in the key of each message."""
        found, reasons = self.rows(), self.reasons()
        assert "debezium" not in json.dumps(found)
        if is_exact:
            assert reasons == {}
        lettered = {ids[offset] for offset in reasons}
        for number in {row["id"] for row in [*found, *expected]} - lettered:
            in_view, in_table = ([row for row in rows if row["id"] == number] for rows in (found, expected))
            assert in_view == in_table, f"{self.name} has {in_view} without a dead letter, not {in_table}"

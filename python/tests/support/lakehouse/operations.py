"""Random operations on a table. Amounts are multiples of a quarter, so that sums are exact."""

from __future__ import annotations

import random
from collections.abc import Callable
from datetime import datetime, timedelta, timezone

from .worker import Remote, Row

CARDS = [f"c{number}" for number in range(8)]
_SHOPS = ["a b", "x/y=%", "Zürich", None]


class Writer:
    """Changes a table, and remembers what later operations need."""

    def __init__(self, table: Remote, generator: random.Random) -> None:
        self.table, self.random = table, generator
        self._next_id = 0
        # Every row that the table has had, by id.
        self._known: dict[int, Row] = {}
        self._versions: list[int] = []
        self._is_widened = False
        self._transforms = [("card_id", "identity"), ("event_time", "day"), ("payment_id", "bucket[2]")]

    def observe(self) -> list[Row]:
        """Returns the table's rows, and records them for later restores and reinserts."""
        rows: list[Row] = self.table.rows()
        self._known |= {row["payment_id"]: row for row in rows}
        self._versions.append(self.table.version())
        return rows

    def load_history(self) -> None:
        self.table.append([row | {"event_time": self._earlier(row["event_time"])} for row in self._new(40)])

    def append(self) -> None:
        self.table.append(self._new(self.random.randint(1, 12)))

    def update(self) -> None:
        self.table.update([self._changed(row) for row in self._some()])

    def update_in_place(self) -> None:
        """Delta only: an UPDATE statement."""
        self.table.add_to_amounts(self._some_ids(), self.random.randint(1, 9) / 4)

    def merge(self) -> None:
        self.table.merge([*map(self._changed, self._some()), *self._new(3)])

    def delete(self) -> None:
        self.table.delete(self._some_ids())

    def delete_on_read(self) -> None:
        """Iceberg only: position delete files."""
        self.table.delete_positions(self._some_ids())

    def reinsert(self) -> None:
        """Appends deleted rows unchanged."""
        present = {row["payment_id"] for row in self.table.rows()}
        if deleted := sorted(self._known.keys() - present):
            self.table.append([self._known[each] for each in self._sample(deleted)])

    def overwrite(self) -> None:
        rows = self._current()
        kept = [row if self.random.random() < 0.7 else self._changed(row) for row in rows[::2]]
        self.table.overwrite([*kept, *self._new(3)])

    def compact(self) -> None:
        self.table.compact()

    def restore(self) -> None:
        if versions := sorted(set(self._versions) - {self.table.version()}, key=self._versions.index):
            self.table.restore(self.random.choice(versions))

    def clean_up(self) -> None:
        self.table.clean_up()
        self._versions.clear()

    def add_or_drop_column(self) -> None:
        if "fee" in self.table.columns():
            self.table.drop_column("fee")
        else:
            self.table.add_column("fee")
            self.update()

    def rename_column(self) -> None:
        """Moves a column out of the view's reach, or back."""
        names = ["note", "items"] if "note" in self.table.columns() else ["items", "note"]
        self.table.rename_column(*names)

    def widen_column(self) -> None:
        if not self._is_widened and "items" in self.table.columns():
            self.table.widen_column("items")
            self._is_widened = True

    def repartition(self) -> None:
        """Iceberg only: partition evolution."""
        if self._transforms:
            self.table.partition_by(*self._transforms.pop(0))

    def _new(self, count: int) -> list[Row]:
        """New events happen now, so they cannot change reads as of earlier times."""
        now, ids = datetime.now(timezone.utc), range(self._next_id, self._next_id + count)
        self._next_id += count
        return [
            {"payment_id": each, "event_time": now - timedelta(microseconds=each - ids[0])} | self._values()
            for each in ids
        ]

    def _values(self) -> Row:
        return {
            "card_id": self.random.choice(CARDS),
            "amount": self.random.randint(1, 4000) / 4,
            "shop": self.random.choice(_SHOPS),
            "items": self.random.choice([None, 1, 2, 3]),
            "fee": self.random.choice([None, 0.25, 1.5]),
        }

    def _changed(self, row: Row) -> Row:
        """Changes the amount, and sometimes other columns, the entity or the event time."""
        values = self._values() | {"event_time": self._earlier(row["event_time"])}
        changed = {name: value for name, value in values.items() if self.random.random() < 0.3}
        return row | changed | {"amount": row["amount"] + 0.25}

    def _earlier(self, time: datetime) -> datetime:
        return time - timedelta(seconds=self.random.choice([600, 7_200, 172_800]) * self.random.random())

    def _current(self) -> list[Row]:
        return sorted(self.table.rows(), key=lambda row: row["payment_id"])

    def _some(self) -> list[Row]:
        if len(self.table.rows()) < 4:
            self.table.append(self._new(8))
        rows = self._current()
        return [rows[index] for index in self._sample(list(range(len(rows))))]

    def _some_ids(self) -> list[int]:
        return [row["payment_id"] for row in self._some()]

    def _sample(self, numbers: list[int]) -> list[int]:
        return self.random.sample(numbers, self.random.randint(1, max(1, len(numbers) // 3)))


Operation = Callable[[Writer], None]
_SHARED: list[Operation] = [
    Writer.append,
    Writer.update,
    Writer.merge,
    Writer.delete,
    Writer.reinsert,
    Writer.overwrite,
    Writer.compact,
    Writer.restore,
    Writer.clean_up,
    Writer.add_or_drop_column,
    Writer.rename_column,
    Writer.widen_column,
]
OPERATIONS: dict[str, list[Operation]] = {
    "delta": [*_SHARED, Writer.update_in_place],
    "iceberg": [*_SHARED, Writer.delete_on_read, Writer.repartition],
}

"""A feature view for the test tables, and what it must contain."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable
from datetime import datetime, timezone
from typing import TypeVar

from support.manual import Shell

from .worker import Row

T = TypeVar("T")
COLUMNS = ("payment_id", "card_id", "event_time", "amount", "shop", "items", "fee")
_TIMEOUT_SECONDS, _POLL_SECONDS = 120, 0.1
_DECLARATION = """
kind: Entity
name: card
join_keys: [{name: card_id, type: string}]
---
kind: FeatureView
name: NAME
entity: card
event_key: EVENT_KEY
columns:
  - {name: payment_id, type: int64}
  - {name: amount, type: float64}
  - {name: shop, type: string, nullable: true}
  - {name: items, type: int64, nullable: true}
  - {name: fee, type: float64, nullable: true}
aggregates:
  - {column: amount, function: count, window: 1h}
  - {column: amount, function: sum, window: 1h}
  - {column: amount, function: max, window: 1d}
  - {column: fee, function: sum, window: 1d}
---
kind: FeatureService
name: NAME
views: [{view: NAME}]
"""


def converge(read: Callable[[], T], expected: T) -> T:
    """Polls until `read` returns the expected value. Returns its last result, also after the timeout."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while (found := read()) != expected and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    return found


def as_stored(rows: Iterable[Row]) -> list[Row]:
    """A table's rows as `View.rows` returns them."""
    return sorted(
        ({name: row.get(name) for name in COLUMNS} for row in rows), key=lambda it: it["payment_id"]
    )


class View:
    def __init__(self, shell: Shell, name: str, event_key: str = "payment_id") -> None:
        self.shell, self.name = shell, name
        self._apply(_DECLARATION.replace("NAME", name).replace("EVENT_KEY", event_key))

    def add_source(self, address: str, *, code: int = 0, **options: object) -> str:
        """Declares a source in follow mode, and returns the command's output."""
        source = {"kind": "Source", "name": self.name, "view": self.name, "from": address, "every": "1s"}
        return self._apply(json.dumps(source | {"mode": "follow"} | options), code)

    def remove_source(self) -> None:
        self.shell.run(f"covey source remove {self.name}")

    def source(self) -> Row:
        sources: list[Row] = self.shell.json("covey source list")
        return next(each for each in sources if each["source"] == self.name)

    def push(self, address: str, options: str = "", *, code: int = 0) -> str:
        return self.shell.run(f"covey feature push {self.name} --file {address} {options}", code=code)

    def rows(self) -> list[Row]:
        """The current version of each event."""
        query = f"select {', '.join(COLUMNS)} from history.{self.name}"
        rows = self.shell.json(f"covey sql '{query}' --limit 100000")
        return as_stored(row | {"event_time": _parse_time(row["event_time"])} for row in rows)

    def _apply(self, text: str, code: int = 0) -> str:
        self.shell.write(f"{self.name}.yaml", text)
        return self.shell.run(f"covey apply -f {self.name}.yaml", code=code)


def _parse_time(text: str) -> datetime:
    seconds, _, fraction = text.partition(".")
    return datetime.fromisoformat(seconds).replace(
        microsecond=int(fraction.ljust(6, "0")), tzinfo=timezone.utc
    )

"""Payment views that sources fill from JSON Lines files."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import covey
from covey import Column
from support.launcher import cli, wait_until

DAY = "2026-01-01T00:00:00Z"
CARD = covey.Entity(name="card", join_keys={"card": "string"})


def view(name: str, *columns: Column, limit: float | None = 100, **options: Any) -> covey.FeatureView:
    amount = Column("amount", "float64", max=limit)
    return covey.FeatureView(name=name, entity="card", columns=[amount, *columns], **options)


def source(lake: Path, name: str, **options: Any) -> covey.Source:
    (lake / name).mkdir(exist_ok=True)
    return covey.Source(name=name, view=name, address=str(lake / name), every="1s", **options)


def write(path: Path, lines: list[Any]) -> None:
    hidden = path.with_name("_next")
    hidden.write_text("".join(f"{it if isinstance(it, str) else json.dumps(it)}\n" for it in lines))
    hidden.rename(path)


def payment(card: str | None, amount: float, **fields: Any) -> dict[str, Any]:
    return {"card": card, "amount": amount, "event_time": DAY, **fields}


def amounts(client: covey.Client, name: str) -> list[float]:
    query = f"select amount from history.{name} order by 1"
    return [row["amount"] for row in cli(client, "sql", query)]


def wait_for_status(client: covey.Client, name: str, **expected: object) -> None:
    wait_until(lambda: expected.items() <= client.source_status(name).items())

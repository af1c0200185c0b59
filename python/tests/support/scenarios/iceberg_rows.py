"""Payment rows for Iceberg tables."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta, timezone

from support.lakehouse.worker import Row

START = datetime(2026, 1, 1, tzinfo=timezone.utc)
SHOPS = ["a b", "x/y=%", None]


def payments(numbers: Iterable[int], **columns: object) -> list[Row]:
    return [
        {"payment_id": n, "card_id": f"c{n % 4}", "event_time": START + timedelta(seconds=n % 5)}
        | {"amount": float(n), "shop": SHOPS[n % 3], "items": n % 2}
        | columns
        for n in numbers
    ]

"""The rows of both clusters. Only the secrets depend on `variant`, which is 0 or 1."""

from __future__ import annotations

import random
from typing import Any, TypeAlias

import pandas as pd

Rows: TypeAlias = list[dict[str, Any]]

# The start of every secret string.
SECRET = "zqsecret"
HOUR = 3_600_000_000
DAY = 24 * HOUR
CARDS = [f"c{number}" for number in range(20)]
ZONES = range(4)
_FIRST_DAY = pd.Timestamp.now(tz="UTC").floor("D") - pd.Timedelta(days=24)


def day(number: float) -> pd.Timestamp:
    """An event time. Visits are on days 2 to 17, and predictions on day 20."""
    return _FIRST_DAY + pd.Timedelta(days=number)


def micros(number: int) -> int:
    return int(day(number).timestamp()) * 1_000_000


def cards(variant: int) -> Rows:
    """The shared view. Its masked columns differ in their values, order, nulls and distinct counts."""
    secret = random.Random(variant)  # noqa: S311 (test data)
    return [
        {
            "card": card,
            "event_time": day(0.5),
            "age": float(number % 5),
            "city": f"city{number % 2}",
            "taste": [1.0, float(number)],
            # The only masked column that is granted to models.
            "credit": 100.0 * number,
            # It explains the labels of the visits only in the first cluster.
            "salary": 20_000.0 + 3_000 * (secret.randrange(9) if variant else number * 7 % 20),
            # Trees predict the same from both, so an admin can publish such a model's predictions.
            "income": (1_000.0 + number * 7 % 20) * (1 + variant),
            "email": None if number < 3 * variant else f"{SECRET}{secret.randrange(2 + 3 * variant)}",
            "zone": secret.choice(ZONES),
            "bonus": secret.choice([None, 1.0]),
            "seen": day(secret.randrange(2, 18)),
            "face": [secret.random(), secret.random()],
            "friends": secret.sample(CARDS, 2 + variant),
        }
        for number, card in enumerate(CARDS)
    ]


def ledger(variant: int) -> Rows:
    """The unshared view. Its rows also differ in their keys and times."""
    secret = random.Random(variant)  # noqa: S311 (test data)
    return [
        {
            "card": secret.choice(CARDS[variant:]),
            "event_time": day(2 + number // 4) + pd.Timedelta(seconds=secret.randrange(80_000)),
            "pages": float(secret.randrange(7)),
            "revenue": float(secret.randrange(70_000, 80_000)),
            "memo": f"{SECRET}{secret.randrange(100)}",
            "place": [secret.random(), secret.random()],
        }
        for number in range(64)
    ]


def purchases(variant: int) -> Rows:
    """The events of the expression API. Their masked columns differ in their values, order and nulls."""
    secret = random.Random(variant)  # noqa: S311 (test data)
    return [
        {
            "email": f"{SECRET}{secret.randrange(4 + 5 * variant)}",
            "number": number,
            "card": CARDS[number % 5],
            "at": day(2 + number // 5) + pd.Timedelta(minutes=number),
            "amount": float(number * 7 % 20),
            "phone": None if number < 3 * variant else f"{SECRET}{secret.randrange(3)}",
            "debt": float(secret.randrange(3)),
            "fraud": number * 7 % 20 + number % 3 > 10,
        }
        for number in range(40)
    ]


def simultaneous_purchases(variant: int) -> Rows:
    """Only a masked ID can order these, or the order in which they were stored."""
    return [row | {"at": day(2 + row["number"] // 20)} for row in purchases(variant)]


def holders(variant: int) -> Rows:
    """The table of the expression API."""
    return [{name: row[name] for name in ("card", "age", "salary")} for row in cards(variant)]


def visits() -> Rows:
    """The labeled events that every project has."""
    amounts = [number * 7 % 20 + number % 7 + number % 3 for number in range(320)]
    return [
        {
            "card": CARDS[number % 20],
            "event_time": day(2 + number // 20) + pd.Timedelta(minutes=number),
            "pages": float(number % 7),
            "spent": float(spent),
            "bought": spent > 13,
        }
        for number, spent in enumerate(amounts)
    ]


def requests() -> Rows:
    """The rows to read features for, or to score."""
    return [{"card": card, "pages": 1.0} for card in CARDS]

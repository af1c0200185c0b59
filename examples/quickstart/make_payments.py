"""Writes payments.csv: a month of payments with 40 cards, some of which are stolen for half an hour."""

import random
from datetime import datetime, timedelta
from pathlib import Path

BEGIN = datetime(2026, 1, 1)
DAYS = 30


def payments() -> list[tuple[datetime, str, float, bool]]:
    """Each card has amounts of its own; a thief pays often, and more than the owner ever does."""
    rng = random.Random(7)
    rows = []
    for number in range(1, 41):
        card, usual = f"card-{number}", rng.uniform(10, 80)
        for _ in range(rng.randint(40, 70)):
            at = BEGIN + timedelta(seconds=rng.randrange(DAYS * 86_400))
            rows.append((at, card, usual * rng.uniform(0.4, 1.8), False))
        for _ in range(rng.randint(0, 2)):
            stolen = BEGIN + timedelta(seconds=rng.randrange(7 * 86_400, DAYS * 86_400 - 1_800))
            for _ in range(rng.randint(3, 7)):
                at = stolen + timedelta(seconds=rng.randrange(1_800))
                rows.append((at, card, usual * rng.uniform(3, 12), True))
    return sorted(rows)


def text() -> str:
    """The file."""
    lines = ["payment_id,event_time,card_id,amount,fraud"]
    for payment_id, (at, card, amount, fraud) in enumerate(payments(), start=1):
        lines.append(f"{payment_id},{at:%Y-%m-%dT%H:%M:%SZ},{card},{amount:.2f},{str(fraud).lower()}")
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    Path(__file__).with_name("payments.csv").write_text(text())

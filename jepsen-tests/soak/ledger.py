"""The payments and erasures that the clients have sent, from which the oracle computes its values.

Workloads do not wait for each other, so the ledger also says what a concurrent read can rely on. A write that
begins at T changes only payments from T - `LATENESS` on. Everything before that changes only by an erasure.
"""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

CARDS = 200
SHOPS = [f"shop-{number}" for number in range(20)]
# The greatest age of a late or corrected payment.
LATENESS = timedelta(seconds=10)
_MICROSECOND = timedelta(microseconds=1)


@dataclass(frozen=True)
class Payment:
    """An event, with the columns of the stream. Amounts are whole, so that sums are exact."""

    payment_id: int
    event_time: datetime
    card_id: str
    shop_id: str
    amount: float
    fraud: bool


@dataclass(frozen=True)
class Snapshot:
    """The data that a read must, or may, have seen."""

    # Without those of `erased`.
    payments: list[Payment]
    # The cards whose erasure returned before the read began.
    erased: frozenset[str] = frozenset()
    # The cards whose erasure overlapped the read, which may have seen any of their payments.
    erasing: frozenset[str] = frozenset()


def now() -> datetime:
    """The current time in UTC."""
    return datetime.now(UTC)


class Ledger:
    """Generates payments, and records them for all threads."""

    def __init__(self, seed: int) -> None:
        # The number of payments and corrections.
        self.versions = 0
        self._random = random.Random(seed)
        self._changed = threading.Condition()
        self._payments: dict[int, Payment] = {}
        self._times: set[datetime] = set()
        self._cards = [f"card-{number}" for number in range(CARDS)]
        # When each write in progress began.
        self._writes: list[datetime] = []
        # When the erasure of each card returned, by the monotonic clock.
        self._erasures: dict[str, float] = {}

    @contextmanager
    def writing(self) -> Iterator[datetime]:
        """Brackets a write, and yields the time at which it begins."""
        with self._changed:
            began = now()
            self._writes.append(began)
        try:
            yield began
        finally:
            with self._changed:
                self._writes.remove(began)
                self._changed.notify_all()

    def add(self, count: int, since: datetime, period: timedelta = timedelta()) -> list[Payment]:
        """New payments at random times of a period. No two have the same time, so their order is defined."""
        with self._changed:
            return [self._add(since + self._random.random() * period) for _ in range(count)]

    def correct(self, payment: Payment) -> list[Payment]:
        """The payment with a greater amount and a random shop, or nothing if its card is being erased."""
        with self._changed:
            if payment.card_id in self._erasures:
                return []
            corrected = replace(payment, amount=payment.amount + 1, shop_id=self._random.choice(SHOPS))
            return [self._store(corrected)]

    def settled_until(self) -> datetime:
        """The time before which every write that began has ended."""
        with self._changed:
            return min(self._writes, default=now())

    def cards(self) -> list[str]:
        """The cards in use and the erased ones."""
        with self._changed:
            return [*self._cards, *self._erasures]

    @contextmanager
    def erasing(self) -> Iterator[str]:
        """Brackets the erasure of the oldest card, after its last write. A new card takes its place."""
        with self._changed:
            card = self._cards.pop(0)
            self._cards.append(f"card-{CARDS + len(self._erasures)}")
            self._erasures[card] = math.inf
            retired = now()
            self._changed.wait_for(lambda: all(began > retired for began in self._writes))
        # After a failure, the card's state stays unknown.
        yield card
        with self._changed:
            self._erasures[card] = time.monotonic()

    def snapshot(self, read_began: float) -> Snapshot:
        """The data for a read that has just ended, and began at this time of the monotonic clock."""
        with self._changed:
            erased = frozenset(card for card, ended in self._erasures.items() if ended < read_began)
            payments = [payment for payment in self._payments.values() if payment.card_id not in erased]
            return Snapshot(payments, erased, frozenset(self._erasures) - erased)

    def _add(self, event_time: datetime) -> Payment:
        while event_time in self._times:
            event_time += _MICROSECOND
        self._times.add(event_time)
        card = self._random.choice(self._cards)
        shop = self._random.choice(SHOPS)
        amount = self._random.randrange(1, 500)
        fraud = self._random.random() < (0.8 if amount > 400 else 0.1)
        return self._store(Payment(len(self._payments), event_time, card, shop, float(amount), fraud))

    def _store(self, payment: Payment) -> Payment:
        self._payments[payment.payment_id] = payment
        self.versions += 1
        return payment

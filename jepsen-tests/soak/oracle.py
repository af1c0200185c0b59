"""Recomputes features from the sent payments in plain Python, and describes each value that differs."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any

from .ledger import Payment, Snapshot

# Its start is rounded down to a second.
WINDOW = timedelta(minutes=1)
LAST_N = 3
Row = Mapping[str, Any]
_TIME = attrgetter("event_time")


class Oracle:
    """The expected results of one read.

    Values must be exact, unless a concurrent erasure affects them. They must then be between those before
    and after that erasure.
    """

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._by_key: dict[str, list[Payment]] = defaultdict(list)
        for payment in sorted(snapshot.payments, key=_TIME):
            self._by_key[payment.card_id].append(payment)
            self._by_key[payment.shop_id].append(payment)

    def check_features(self, card: str, shop: str, time: datetime, row: Row) -> Iterator[str]:
        """Checks the windows of a card and a shop as of a time."""
        before = self._features(card, shop, time, without=frozenset())
        after = before
        if self._snapshot.erasing:
            after = self._features(card, shop, time, without=self._snapshot.erasing)
        for name in before:
            if not self._is_between(row[name], before[name], after[name]):
                expected = before[name] if before[name] == after[name] else f"{after[name]} to {before[name]}"
                yield f"{name} of {card} at {shop} as of {time} is {row[name]}, not {expected}"

    def check_training_set(self, rows: Sequence[Row], since: datetime, until: datetime) -> Iterator[str]:
        """Checks that the examples are the payments of a period, with their features and labels."""
        payments = [each for each in self._snapshot.payments if since <= each.event_time < until]
        expected = {each.payment_id: each for each in payments}
        required = {each.payment_id for each in payments if not self._may_be_removed(each)}
        yield from _check_ids([row["payment_id"] for row in rows], required, expected)
        for row in rows:
            if payment := expected.get(row["payment_id"]):
                columns = {name: getattr(payment, name) for name in ("event_time", "amount", "fraud")}
                yield from _check_columns(payment, row, columns)
                yield from self.check_features(payment.card_id, payment.shop_id, payment.event_time, row)

    def check_erased(self, rows: Sequence[Row]) -> Iterator[str]:
        """Checks that an earlier training set has no example of an erased card, and no list with one."""
        allowed = (each.payment_id for each in self._snapshot.payments)
        yield from _check_ids([row["payment_id"] for row in rows], set(), allowed)
        for row in rows:
            listed = {card for value in row.values() if isinstance(value, list) for card in value}
            for card in sorted(listed & self._snapshot.erased):
                yield f"a list of payment {row['payment_id']} has {card}, which was erased"

    def check_history(self, rows: Sequence[Row]) -> Iterator[str]:
        """Checks the stream's events, after all writes have ended."""
        expected = {each.payment_id: each for each in self._snapshot.payments}
        yield from _check_ids([row["payment_id"] for row in rows], self._kept(expected.values()), expected)
        for row in rows:
            if payment := expected.get(row["payment_id"]):
                yield from _check_columns(payment, row, asdict(payment))

    def check_prediction_log(self, rows: Sequence[Row], predictions: Mapping[int, float]) -> Iterator[str]:
        """Checks that the log has the returned predictions with their labels, and none of an erased card."""
        expected = {it.payment_id: it for it in self._snapshot.payments if it.payment_id in predictions}
        yield from _check_ids([int(row["id"]) for row in rows], self._kept(expected.values()), expected)
        for row in rows:
            if payment := expected.get(int(row["id"])):
                columns = {"prediction": predictions[payment.payment_id], "label": float(payment.fraud)}
                yield from _check_columns(payment, row, columns)

    def _features(self, card: str, shop: str, time: datetime, without: frozenset[str]) -> dict[str, Any]:
        start = (time - WINDOW).replace(microsecond=0)
        of_card = [each for each in self._earlier(card, time) if each.card_id not in without]
        of_shop = [each for each in self._earlier(shop, time) if each.card_id not in without]
        return {
            "card_count": len(of_card) - bisect_left(of_card, start, key=_TIME),
            "card_sum": sum(each.amount for each in of_card),
            "shop_count": len(of_shop),
            "shop_sum": sum(each.amount for each in of_shop[bisect_left(of_shop, start, key=_TIME) :]),
            "shop_cards": [each.card_id for each in reversed(of_shop[-LAST_N:])],
        }

    def _earlier(self, key: str, time: datetime) -> list[Payment]:
        payments = self._by_key[key]
        return payments[: bisect_left(payments, time, key=_TIME)]

    def _is_between(self, value: Any, before: Any, after: Any) -> bool:
        if value is None or before == after:
            return bool(value == before)
        if isinstance(before, list):
            kept = [card for card in value if card not in self._snapshot.erasing]
            return kept == after[: len(kept)] and len(after) <= len(value) <= len(before)
        return bool(after <= value <= before)

    def _may_be_removed(self, payment: Payment) -> bool:
        """An erasure removes a card's examples from a running build, and those whose list has the card."""
        listed = self._earlier(payment.shop_id, payment.event_time)[-LAST_N:]
        return any(each.card_id in self._snapshot.erasing for each in (payment, *listed))

    def _kept(self, payments: Iterable[Payment]) -> set[int]:
        return {each.payment_id for each in payments if each.card_id not in self._snapshot.erasing}


def _check_ids(found: Sequence[int], required: set[int], allowed: Iterable[int]) -> Iterator[str]:
    for number in sorted(required - set(found)):
        yield f"payment {number} is missing"
    for number in sorted(set(found) - set(allowed)):
        yield f"payment {number} is present, but was erased or does not belong here"
    for number, count in Counter(found).items():
        if count > 1:
            yield f"payment {number} is present {count} times"


def _check_columns(payment: Payment, row: Row, expected: Row) -> Iterator[str]:
    for name, value in expected.items():
        if row[name] != value:
            yield f"{name} of payment {payment.payment_id} is {row[name]}, not {value}"

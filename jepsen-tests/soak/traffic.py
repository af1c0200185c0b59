"""The workloads on the request paths: ingestion and logged predictions."""

from __future__ import annotations

import random
from dataclasses import asdict

import covey

from .features import MODEL, STREAM, check_online
from .ledger import LATENESS, SHOPS, Ledger, Payment
from .tally import Tally

_ON_TIME = 16
_LATE = 4
_CORRECTED = 2
_SCORED = 20


class Ingestion:
    """Pushes new, late and corrected payments, and reads the windows after each push."""

    def __init__(self, client: covey.Client, reader: covey.Client, ledger: Ledger, tally: Tally) -> None:
        self._client = client
        self._reader = reader
        self._ledger = ledger
        self._tally = tally
        self._previous: list[Payment] = []

    def __call__(self) -> None:
        """Pushes one batch."""
        with self._ledger.writing() as began:
            on_time = self._ledger.add(_ON_TIME, began)
            late = self._ledger.add(_LATE, began - LATENESS, LATENESS)
            recent = [each for each in self._previous if each.event_time >= began - LATENESS]
            corrected = [new for old in recent[:_CORRECTED] for new in self._ledger.correct(old)]
            payments = [*on_time, *late, *corrected]
            self._client.push(STREAM, [asdict(each) for each in payments], strict=True)
        # Some payments are corrected repeatedly.
        self._previous = random.sample(payments, len(payments))
        self._tally.count("payments pushed", len(on_time) + len(late))
        self._tally.count("late payments", len(late))
        self._tally.count("corrections", len(corrected))
        # Only this workload writes into the past, so the read can be almost current.
        cards = [each.card_id for each in payments][-len(SHOPS) :]
        check_online(self._reader, self._ledger, self._tally, cards, self._ledger.settled_until())


class Scoring:
    """Scores and records payments, and reports their labels."""

    def __init__(self, client: covey.Client, ledger: Ledger, tally: Tally) -> None:
        self.endpoint = client.endpoint(MODEL)
        # By payment ID.
        self.predictions: dict[int, float] = {}
        self._ledger = ledger
        self._tally = tally

    def __call__(self) -> None:
        """Scores and labels one batch."""
        with self._ledger.writing() as began:
            rows = [asdict(each) for each in self._ledger.add(_SCORED, began)]
            labels = [{"payment_id": row["payment_id"], "fraud": row.pop("fraud")} for row in rows]
            scored = self.endpoint.score(rows, record=True).to_pylist()
            self.endpoint.label(labels)
        self.predictions.update({row["payment_id"]: row["prediction"] for row in scored})
        self._tally.count("labeled predictions", len(scored))

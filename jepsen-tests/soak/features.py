"""The features under test, as expressions, and the reads that compare them with the oracle."""

from __future__ import annotations

import time
from collections.abc import Sequence
from datetime import datetime
from itertools import cycle

import covey

from .ledger import SHOPS, Ledger
from .oracle import LAST_N, WINDOW, Oracle
from .tally import Tally

STREAM = "payments"
# The service and dataset whose values are checked.
CHECKED = "checked"
# The model, with its service, dataset and endpoint.
MODEL = "fraud"
# A service returns a list window only under its stored name.
_STORED_LIST = f"{STREAM}_by_shop_id__card_id_last_n_{LAST_N}_lifetime"


def model_features(payments: covey.Events) -> list[covey.Expression]:
    """The model's inputs."""
    card = payments.by("card_id")
    shop = payments.by("shop_id")
    return [
        payments["amount"],
        card.count(WINDOW, step="1s").alias("card_count"),
        card["amount"].sum("lifetime").alias("card_sum"),
        shop.count("lifetime").alias("shop_count"),
        shop["amount"].sum(WINDOW, step="1s").alias("shop_sum"),
    ]


def checked_features(payments: covey.Events) -> list[covey.Expression]:
    """Adds a shop's list of cards, which copies the erased key into the examples of other cards."""
    cards = payments.by("shop_id")["card_id"].last_n(LAST_N, "lifetime").alias("shop_cards")
    return [*model_features(payments), cards]


def check_online(
    client: covey.Client, ledger: Ledger, tally: Tally, cards: Sequence[str], as_of: datetime
) -> None:
    """Reads the windows of these cards and of as many shops, as of a time before which nothing is written."""
    keys = [{"card_id": card, "shop_id": shop, "amount": 1.0} for card, shop in zip(cards, cycle(SHOPS))]
    began = time.monotonic()
    rows = client.features(CHECKED, keys, time=as_of, consistency="linearizable").to_pylist()
    oracle = Oracle(ledger.snapshot(began))
    for card, shop, row in zip(cards, cycle(SHOPS), rows):
        values = {**row, "shop_cards": row[_STORED_LIST]}
        tally.wrong("online read", oracle.check_features(card, shop, as_of, values))
    tally.count("online rows checked", len(rows))

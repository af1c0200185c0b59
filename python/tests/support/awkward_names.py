"""An endpoint on the README's payments, with names that Covey cannot store as they are."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

import pandas as pd

import covey

PAYMENTS = Path(__file__).parents[3] / "examples/quickstart/payments.csv"
LONG = "How likely is it that you use this card again? " * 5 + "(1 to 7)"
# An escaped name, a hash, or the name of a generated view.
GENERATED = re.compile(r"~|%5F|_[0-9a-f]{10}(?![0-9a-f])|payments_by_")


@dataclass(frozen=True)
class Deployed:
    """The objects that a user holds, and the rows that the endpoint has scored."""

    payments: covey.Events
    data: covey.TrainingData
    model: covey.FittedModel
    endpoint: covey.Endpoint
    scored: pd.DataFrame


def deploy(client: covey.Client) -> Deployed:
    """Trains and deploys `fraud`, and scores a day of payments in which `net__fee` has drifted."""
    frame = pd.read_csv(PAYMENTS).rename(columns={"card_id": "Card ID"})
    number = frame["payment_id"]
    frame = frame.assign(net__fee=frame["amount"] % 1, prediction=number % 3, shop=number % 5)
    frame = frame.assign(**{LONG: number % 7, "home__shop": number % 4})
    payments = client.events("payments", frame, id="payment_id", time="event_time")
    rows = {
        "shop": range(5),
        "size__m2": [9.0, 20.0, 35.0, 70.0, 90.0],
        "place": [[1.0, it] for it in range(5)],
    }
    shops = client.table("shops", rows, key="shop", types={"place": "vector(2)"})
    card = payments.by("Card ID")
    amount = payments["amount"]
    features = [
        payments["net__fee"],
        payments[LONG],
        payments["prediction"],
        card.count("1h"),
        amount / card["amount"].mean("lifetime"),
        card.where(payments["net__fee"] > 0.5).count("1d"),
        payments.by("shop", "Card ID").count("7d").alias("visits__7d"),
        payments.join(shops, on="home__shop")["size__m2"],
        payments.join(shops)["place"],
    ]
    data = payments.training_set(features, label="fraud")
    model = data.train(parameters={"trees": 5})
    endpoint = model.deploy("fraud", rules={"FAST": card.count("10m") > 3, "FEE": payments["net__fee"] > 2})
    scored = frame[-300:].drop(columns="fraud").assign(event_time="2026-03-01T12:00:00Z")
    scored = scored.assign(payment_id=number + 10_000, net__fee=frame["net__fee"] + 50)
    endpoint.score(scored)
    endpoint.score(scored[:1].assign(payment_id=20_000, event_time="2026-03-05T12:00:00Z"))
    endpoint.drift()
    return Deployed(payments, data, model, endpoint, scored)

"""Cards, payments and a deployed risk model, whose definitions the tests change."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pandas as pd

import covey
from covey import Column

SPINE = covey.Spine(view="payments", since="2025-01-01", until="2025-01-15")
CARDS = covey.FeatureView(
    name="cards", entity="card", columns=[Column("cap", "float64"), Column("age", "int32")]
)
PAYMENTS = covey.FeatureView(
    name="payments",
    entity="card",
    columns=[Column("amount", "float64"), Column("fee", "float64"), Column("bad", "bool")],
)
SERVICE = covey.FeatureService(
    name="risk",
    views=[covey.Selection("cards")],
    request={"amount": "float64"},
    transformations={"used": "amount / cards__cap"},
)
PERCENT = replace(SERVICE, transformations={"used": "100 * amount / cards__cap"})
DATASET = covey.Dataset(name="risk", service="risk", label="bad", spine=SPINE)
LIVE = covey.Deployment(name="risk", model="risk", alias="live", log_predictions=True)

RANDOM = np.random.default_rng(0)
CAPS = pd.DataFrame({"id": range(600), "cap": RANDOM.uniform(100, 1_000, 600), "age": 3})
ROWS = pd.DataFrame({"id": range(600), "amount": RANDOM.uniform(1, 600, 600), "fee": RANDOM.random(600)})
ROWS["event_time"] = pd.date_range("2025-01-01", periods=600, freq="h", tz="UTC")
ROWS["bad"] = ROWS.amount / CAPS.cap > 0.7


def train(client: covey.Client, alias: str | None = None) -> int:
    parameters = {"n_estimators": 10}
    return client.train(
        "risk", algorithm="gradient_boosting", model="risk", alias=alias, parameters=parameters
    ).version


def scores(client: covey.Client) -> list[float]:
    return list(client.predict("risk", ROWS[["id", "amount"]][:50])["prediction"].to_pylist())


def deploy_first_version(client: covey.Client) -> None:
    client.apply(covey.Entity(name="card", join_keys={"id": "int64"}), CARDS, PAYMENTS, SERVICE)
    client.push("cards", CAPS, event_time="2024-12-01")
    client.push("payments", ROWS)
    client.apply(DATASET)
    train(client, "live")
    client.apply(LIVE)

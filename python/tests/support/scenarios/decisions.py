"""A deployment with outputs, which scores and records card events."""

from __future__ import annotations

import json
import urllib.request
from typing import Any

import numpy as np
import pandas as pd

import covey
from covey import Aggregate, Column, Output

AMOUNT = Column("amount", "float64", min=0)
COUNT = Aggregate("amount", "count", "1d")
CARD_COUNT, SHOP_COUNT = "by_card__amount_count_1d", "by_shop__amount_count_1d"
FEATURES: list[covey.Definition] = [
    covey.Entity(name="card", join_keys={"card": "int64"}),
    covey.Entity(name="shop", join_keys={"shop": "int64"}),
    covey.FeatureView(name="by_card", entity="card", stream="paid", columns=[AMOUNT], aggregates=[COUNT]),
    covey.FeatureView(name="by_shop", entity="shop", stream="paid", columns=[AMOUNT], aggregates=[COUNT]),
    covey.FeatureView(name="holders", entity="card", columns=[Column("country", "string", pii=True)]),
    covey.FeatureView(
        name="settled", entity="card", columns=[Column("shop", "int64"), AMOUNT, Column("bad", "bool")]
    ),
    covey.FeatureService(
        name="risk",
        views=[
            covey.Selection("by_card", ["amount_count_1d"]),
            covey.Selection("by_shop", ["amount_count_1d"]),
            covey.Selection("holders"),
        ],
        request={"amount": "float64"},
    ),
]
OUTPUTS = [
    Output("reasons", rules={"SCORE": "prediction > 0.5", "COUNTRY": "holders__country = 'XX'"}),
    Output("decision", "case when is_fallback or length(reasons) > 0 then 'review' else 'approve' end"),
    Output("seen", f"coalesce({CARD_COUNT}, 0)"),
]
LIVE = covey.Deployment(name="risk", model="risk", alias="live", log_predictions=True, outputs=OUTPUTS)
NOON = pd.Timestamp("2025-06-01T12:00", tz="UTC")


def train(client: covey.Client, model: str, alias: str | None = None) -> None:
    excluded = ["holders__country", SHOP_COUNT]
    client.train("risk", algorithm="logistic_regression", model=model, alias=alias, exclude=excluded)


def deploy(client: covey.Client) -> None:
    client.apply(*FEATURES)
    random = np.random.default_rng(0)
    rows = pd.DataFrame(
        {"card": random.integers(20, size=200), "shop": 1, "amount": random.uniform(0, 100, 200)}
    )
    rows["event_time"] = pd.date_range("2025-01-01", periods=200, freq="h", tz="UTC")
    client.push("paid", rows)
    client.push("settled", rows.assign(bad=rows.amount + random.normal(0, 10, 200) > 50))
    client.push("holders", {"card": [1, 2], "country": ["NZ", "XX"]}, event_time="2024-01-01")
    spine = covey.Spine(view="settled", since="2025-01-01", until="2025-02-01")
    client.apply(covey.Dataset(name="risk", service="risk", label="bad", spine=spine))
    train(client, "risk", "live")
    client.apply(LIVE)


def event(card: int, minutes: int = 0, **changes: object) -> dict[str, Any]:
    at = NOON + pd.Timedelta(minutes=minutes)
    return {"card": card, "shop": card, "amount": 95.0, "event_time": at, **changes}


def counts(client: covey.Client, card: int) -> list[int]:
    """The events of a card and of its shop."""
    read = client.features("risk", {"card": card, "shop": card, "amount": 0}, as_of="2025-06-01T18:00:00Z")
    return [read[name][0].as_py() or 0 for name in (CARD_COUNT, SHOP_COUNT)]


def post(client: covey.Client, path: str, body: object, token: str = "") -> Any:
    assert client.node
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    url = f"http://{client.node.endpoint.removeprefix('http://')}/{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request) as response:  # noqa: S310 (own node)
        return json.load(response)

"""A shop with a deployed ranker, and a NumPy reference for its recommendations."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
from sklearn.linear_model import LinearRegression

import covey

USERS, ITEMS, NEIGHBORS = 20, 200, 40
RANDOM = np.random.default_rng(0)
TASTE, EMBEDDING = (RANDOM.normal(size=(rows, 4)).astype(np.float32) for rows in (USERS, ITEMS))
SEEN, SAVED = (RANDOM.integers(0, ITEMS, (USERS, 30)) for _ in range(2))
BUDGET, REPUTATION = RANDOM.uniform(1, 2, USERS), RANDOM.uniform(size=5)
STOCK, SELLER = RANDOM.integers(0, 3, ITEMS), RANDOM.integers(0, 5, ITEMS)
DISCOUNT = RANDOM.choice([0.1, 0.2], ITEMS)
INPUTS = ["affinity", "users__budget", "sellers__reputation"]
WEIGHTS = np.array([1.0, 0.5, 3.0])
LOADED, SERVED = "2025-01-01", "2025-01-02"

NEAREST = covey.Nearest(view="items", column="embedding", query="users__taste", count=NEIGHBORS)
RETRIEVAL = covey.Retrieval(
    item="item_id", sources=[NEAREST, "users__saved"], filter="items__stock > 0", exclude="users__seen"
)
SERVICE = covey.FeatureService(
    name="shop",
    views=[
        covey.Selection("users"),
        covey.Selection("items"),
        covey.Selection("sellers", keys={"seller_id": "items__seller_id"}),
    ],
    transformations={"affinity": "dot_product(users__taste, items__embedding)"},
)


def view(entity: str, pii: str = "", **columns: str) -> list[covey.Definition]:
    declared = [covey.Column(name, kind, pii=name == pii) for name, kind in columns.items()]
    return [
        covey.Entity(name=entity, join_keys={f"{entity}_id": "int64"}),
        covey.FeatureView(name=f"{entity}s", entity=entity, columns=declared),
    ]


def register(client: covey.Client, sign: int) -> None:
    rows = pd.DataFrame(np.random.default_rng(1).normal(size=(200, 3)), columns=INPUTS)
    model = LinearRegression().fit(rows, sign * rows @ WEIGHTS)
    client.log_model(model, name="ranker", service="shop", example=rows)


def load(client: covey.Client, pii: str = "") -> None:
    """Creates version 1 of `ranker`, its inverse as version 2, and the deployment `home`."""
    client.apply(
        *view("user", pii, taste="vector(4)", budget="float64", seen="list(int64)", saved="list(int64)"),
        *view("item", embedding="vector(4)", stock="int64", discount="float32", seller_id="int64"),
        *view("seller", reputation="float64"),
        SERVICE,
    )
    users = {"taste": TASTE.tolist(), "budget": BUDGET, "seen": SEEN.tolist(), "saved": SAVED.tolist()}
    items = {"embedding": EMBEDDING.tolist(), "stock": STOCK, "discount": DISCOUNT, "seller_id": SELLER}
    client.push("users", {"user_id": np.arange(USERS), **users}, event_time=LOADED, strict=True)
    client.push("items", {"item_id": np.arange(ITEMS), **items}, event_time=LOADED, strict=True)
    client.push("sellers", {"seller_id": np.arange(5), "reputation": REPUTATION}, event_time=LOADED)
    register(client, 1)
    register(client, -1)
    client.apply(deployment("home"))


def deployment(name: str, **changes: Any) -> covey.Deployment:
    return replace(covey.Deployment(name=name, model="ranker", version=1, retrieval=RETRIEVAL), **changes)


def score(user: int, item: int) -> float:
    affinity = TASTE[user].astype(float) @ EMBEDDING[item]
    return float(WEIGHTS @ [affinity, BUDGET[user], REPUTATION[SELLER[item]]])


def retrieved(user: int) -> list[int]:
    cosine = EMBEDDING @ TASTE[user] / np.linalg.norm(EMBEDDING, axis=1)
    unseen = [item for item in np.argsort(-cosine).tolist() if item not in SEEN[user]]
    return [*unseen[:NEIGHBORS], *SAVED[user].tolist()]


def ranked(user: int, candidates: Iterable[int]) -> list[int]:
    eligible = {item for item in candidates if STOCK[item] > 0 and item not in SEEN[user]}
    return sorted(eligible, key=lambda item: -score(user, item))

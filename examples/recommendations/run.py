"""Serves recommendations for a generated shop from a local node, and retrains the ranker on the clicks."""

from __future__ import annotations

import argparse
import subprocess
import tempfile
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path

import numpy as np

import covey
from covey.node import find_binary

DIMENSION, DAYS = 8, 5


@dataclass(frozen=True)
class Results:
    """What the example prints."""

    # The clicks per request, before and after retraining.
    clicks: tuple[float, float]
    # The gate's outcome, and the holdout NDCG of the champion and of the candidate.
    outcome: str
    ndcg: tuple[float, float]
    live_ndcg: list[float]
    drift_windows: int


class Shop:
    """Generated shoppers, who click well-rated products that match their taste and budget."""

    def __init__(self, users: int, items: int) -> None:
        self.random = random = np.random.default_rng(0)
        self.taste = random.normal(size=(users, DIMENSION)).astype(np.float32)
        self.budget = random.uniform(20, 100, users)
        self.embedding = (random.normal(size=(items, DIMENSION)) / DIMENSION**0.5).astype(np.float32)
        self.price = random.uniform(5, 120, items)
        self.rating = random.uniform(1, 5, items)
        self.stock = random.integers(0, 6, items)
        self.purchases = random.integers(0, items, (users, 3))

    def load(self, client: covey.Client, at: datetime) -> None:
        """Pushes the shoppers, their purchases and the products."""
        users, items = np.arange(len(self.budget)), np.arange(len(self.price))
        shoppers = {"user_id": users, "taste": self.taste.tolist(), "budget": self.budget}
        client.push("shoppers", shoppers, event_time=at, strict=True)
        for number, bought in enumerate(self.purchases.T):
            bought_at = at + timedelta(minutes=number)
            client.push("purchases", {"user_id": users, "item_id": bought}, event_time=bought_at, strict=True)
        products = {"item_id": items, "embedding": self.embedding.tolist(), "price": self.price}
        products |= {"rating": self.rating, "stock": self.stock}
        client.push("products", products, event_time=at, strict=True)

    def clicks(self, user: int, item: int) -> bool:
        """Whether a user clicks an item."""
        appeal = 2 * self.taste[user] @ self.embedding[item] + 0.5 * self.rating[item]
        appeal -= 3 * self.price[item] / self.budget[user]
        return bool(appeal + self.random.logistic() > 4)

    def campaign(self, rows: int, at: datetime) -> list[dict[str, object]]:
        """Random products that were shown to random users."""
        pairs = self.random.integers(0, [len(self.budget), len(self.price)], (rows, 2)).tolist()
        return [
            {"user_id": user, "item_id": item, "clicked": float(self.clicks(user, item)), "event_time": at}
            for user, item in pairs
        ]


def apply(client: covey.Client, file: str) -> None:
    """Runs `covey apply` on one of the YAML files."""
    if client.node is None:
        raise ValueError("the client has no local node")
    path = str(Path(__file__).parent / file)
    command = [str(find_binary()), "--endpoint", client.node.endpoint, "apply", "-f", path]
    subprocess.run(command, check=True)  # noqa: S603 (own binary)


def visit(client: covey.Client, shop: Shop, day: datetime, visits: int) -> float:
    """Serves one day's visits and records their clicks. Returns the clicks per visit."""
    clicked: list[str] = []
    for number, user in enumerate(shop.random.integers(0, len(shop.budget), visits).tolist()):
        shown = client.recommend("home", {"user_id": user}, as_of=day + timedelta(seconds=number))
        impressions = zip(shown.ids, shown.items, strict=True)
        clicked += [each for each, item in impressions if shop.clicks(user, int(item))]
    client.label("home", clicked, 1)
    return len(clicked) / visits


def run(client: covey.Client, shop: Shop, visits: int) -> Results:
    """Runs every stage on an empty node, with this many visits per day."""
    today = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0, microsecond=0)
    *days, last = (today - timedelta(days=ago) for ago in range(DAYS + 2, 1, -1))

    apply(client, "features.yaml")
    shop.load(client, days[0] - timedelta(days=2))
    campaign = shop.campaign(2_000, days[0] - timedelta(days=1))
    client.build_dataset("campaign", campaign, service="shop", label="clicked")
    apply(client, "serving.yaml")
    before = [visit(client, shop, day, visits) for day in days]
    client.drift("home", flush=True)

    apply(client, "retraining.yaml")
    # The last hour before `as_of` is not mature, and the holdout period is the two days before it.
    client.start_pipeline("retrain", as_of=last + timedelta(hours=1))
    gate = client.wait_for_pipeline("retrain")["comparison"]
    after = visit(client, shop, last, visits)

    quality = client.performance("home", metrics="ndcg_at_10", flush=True)
    drift = client.drift("home", flush=True).to_pylist()
    return Results(
        clicks=(sum(before) / len(before), after),
        outcome=gate["outcome"],
        ndcg=(gate["baseline"], gate["candidate"]),
        live_ndcg=[row["value"] for row in quality.to_pylist()],
        drift_windows=len({row["window"] for row in drift if row["feature"]}),
    )


def main() -> None:
    """Runs the example on a temporary node."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--small", action="store_true", help="use fewer users, products and visits")
    shop, visits = (Shop(100, 300), 50) if parser.parse_args().small else (Shop(2_000, 5_000), 1_000)
    with tempfile.TemporaryDirectory() as directory, covey.start(Path(directory) / "node") as client:
        results = run(client, shop, visits)
        lines = [
            f"Gate: {results.outcome}, holdout NDCG@10 from {results.ndcg[0]:.3f} to {results.ndcg[1]:.3f}",
            f"Clicks per visit: from {results.clicks[0]:.2f} to {results.clicks[1]:.2f}",
            f"Live NDCG@10 by day: {', '.join(f'{value:.3f}' for value in results.live_ndcg)}",
            f"Days tested for drift: {results.drift_windows}",
            repr(client.recommend("home", {"user_id": 7})),
        ]
    print("\n".join(lines))  # noqa: T201 (the example's output)


if __name__ == "__main__":
    main()

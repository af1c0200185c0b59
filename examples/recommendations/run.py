"""Recommends products to simulated shoppers, and retrains the ranker on their clicks."""
# ruff: noqa: T201 (prints its results)

import numpy as np
import pandas as pd

import covey

random, days = np.random.default_rng(0), pd.date_range("2026-01-01", periods=7, tz="UTC")
taste, embedding = random.normal(size=(100, 8)), random.normal(size=(300, 8)) / 8**0.5
budget, price, rating = random.uniform(20, 100, 100), random.uniform(5, 120, 300), random.uniform(1, 5, 300)
appeal = 2 * taste @ embedding.T + 0.5 * rating - 3 * price / budget[:, None]
likes, stock = appeal + random.logistic(size=appeal.shape) > 4, random.integers(0, 6, 300)
users = {"user": range(100), "taste": taste, "budget": budget}
items = {"item": range(300), "embedding": embedding, "price": price, "rating": rating, "stock": stock}
ads = pd.DataFrame(random.integers(0, likes.shape, (2_000, 2)), columns=["user", "item"]).reset_index()
ads = ads.assign(ts=days[0] + pd.to_timedelta(ads.index, unit="s"), clicked=likes[ads.user, ads["item"]])

client = covey.start("recommendations-data")
campaign = client.events("campaign", ads, id="index", time="ts")
purchases = client.events("purchases", ads[ads.clicked], id="index", time="ts")
shopper = campaign.join(client.table("shoppers", users, key="user", types={"taste": "vector(8)"}))
product = campaign.join(client.table("products", items, key="item", types={"embedding": "vector(8)"}))
model = campaign.training_set([product["rating"]], label="clicked").train("logistic_regression")
home = model.deploy(
    "home",
    candidates=product["embedding"].nearest(shopper["taste"], 100, similarity="dot_product"),
    where=product["stock"] > 0,
    exclude=campaign.join(purchases.by("user"))["item"].last_n(50, "30d"),
    labels=covey.LabelPolicy(maturity="1h", default=False),
)

clicks = dict.fromkeys(days[1:], 0)
for day in clicks:
    if day == days[-1]:
        personal = [shopper["taste"].dot(product["embedding"]), product["price"] / shopper["budget"]]
        gate = home.retrain([product["rating"], *personal], holdout="2d", parameters={"n_estimators": 30})
    for second, user in enumerate(random.integers(0, 100, 50)):
        shown = home.recommend({"user": user}, time=day + pd.Timedelta(seconds=second))
        home.label(np.array(shown.ids)[likes[user, shown["item"]]])
        clicks[day] += int(likes[user, shown["item"]].sum())
print(gate, f"Clicks by day: {[*clicks.values()]}", home.performance(metrics="ndcg_at_10"), sep="\n\n")

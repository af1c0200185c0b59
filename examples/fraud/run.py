"""Scores, decides on and records generated card payments."""
# ruff: noqa: T201 (prints its results)

from pathlib import Path

import pandas as pd

import covey

DATA = Path(__file__).parent / "data"
frame = pd.read_parquet(DATA / "payments.parquet")
history, live = frame[frame.ts < "2025-03-01"], frame[frame.ts >= "2025-03-01"]

client = covey.start("fraud-data")
payments = client.events("payments", history, id="payment_id", time="ts")
cards = client.table("cards", DATA / "cards.parquet", key="card_id")
accounts = client.table("accounts", DATA / "accounts.parquet", key="account_id")
account = payments.join(accounts, on=payments.join(cards)["account_id"])
card, device, shop = payments.by("card_id"), payments.by("device_id"), payments.by("merchant_id")
amount, usual = payments["amount"], card["amount"].mean("lifetime")

features = [amount, usual, (amount / usual).alias("amount_ratio"), card.count("1h"), card.time_since_last()]
features += [device.count("lifetime"), shop["amount"].mean("7d")]
features += [payments["ts"].hour("America/New_York").alias("local_hour")]
data = payments.training_set(features, label="fraud", until="2025-03-01")
model = data.train(parameters={"n_estimators": 40, "num_leaves": 8})

rules = {"ACCOUNT_FROZEN": account["frozen"], "OVER_LIMIT": amount > account["payment_limit"]}
rules |= {"HIGH_SCORE": covey.prediction > 0.3, "VELOCITY": card.count("1h") >= 3}
review = covey.when(covey.reasons.length() > 0, "review", "approve")
decision = covey.when(account["frozen"] | (covey.prediction > 0.7), "decline", review)
legitimate = covey.LabelPolicy(maturity="30d", default=False)  # unless a chargeback has arrived
monitor = {"window": "30d", "rows_min": 100}
endpoint = model.deploy(rules=rules, outputs={"decision": decision}, labels=legitimate, monitor=monitor)

for payment in live.drop(columns="fraud").to_dict("records"):
    endpoint.score(payment, record=True)
endpoint.label(live[live.fraud])

logged = client.prediction_log(endpoint.name, flush=True).to_pandas()
quality = endpoint.performance(metrics="auc", window="90d")
print(logged.decision.value_counts(), quality, endpoint.drift(), sep="\n\n")

replayed = endpoint.replay(rules={"VELOCITY": card.count("1h") >= 1}, observed="approve")
print(replayed.summary)
print(replayed.changes.to_pandas()[["id", "decision_before", "decision_after", "reasons_after"]])

"""Scores, decides on and records generated card payments in a local node."""

from __future__ import annotations

import argparse
import subprocess
import tempfile
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pandas as pd

import covey
from covey.node import find_binary

START, LIVE = pd.Timestamp("2025-01-01", tz="UTC"), pd.Timestamp("2025-03-01", tz="UTC")
DAYS = 66
EVENT = ["card_id", "device_id", "merchant_id", "amount", "event_time"]


@dataclass(frozen=True)
class Results:
    """What the example prints."""

    decisions: Counter[str]
    reasons: Counter[str]
    auc: float
    drifted: list[str]


def generate_payments(cards: int) -> pd.DataFrame:
    """Generated payments. A thief makes a burst of larger payments, often at night and on a new device."""
    random, rows = np.random.default_rng(0), []
    for card in range(cards):
        usual = random.uniform(10, 80)
        for day in random.integers(DAYS, size=15):
            hour = day * 24 + 5 + random.normal(14, 4.5) % 24
            rows.append((card, f"phone-{card}", usual * random.lognormal(0, 0.6), hour, False))
        if random.random() < 0.4:
            hour = random.integers(DAYS) * 24 + 5 + random.normal(3, 5) % 24
            device = f"phone-{card}" if random.random() < 0.3 else f"unknown-{card}"
            times = hour + random.exponential(0.2, random.integers(1, 6)).cumsum()
            rows += [(card, device, usual * random.lognormal(0.9, 0.7), time, True) for time in times]
    payments = pd.DataFrame(rows, columns=["card", "device_id", "amount", "hour", "fraud"])
    payments = payments.sort_values("hour", ignore_index=True)
    return payments.assign(
        payment_id=[f"payment-{number}" for number in payments.index],
        card_id=[f"card-{card}" for card in payments.card],
        merchant_id=[f"shop-{number}" for number in random.integers(30, size=len(payments))],
        amount=payments.amount.round(2),
        event_time=START + pd.to_timedelta((payments.hour * 3600).round(), unit="s"),
    )[["payment_id", *EVENT, "fraud"]]


def generate_accounts(cards: int) -> pd.DataFrame:
    """Generated accounts with two cards each. One in 50 is frozen."""
    accounts = np.arange(cards) // 2
    return pd.DataFrame(
        {
            "card_id": [f"card-{card}" for card in range(cards)],
            "account_id": [f"account-{account}" for account in accounts],
            "payment_limit": 200.0 + 100 * (accounts % 5),
            "frozen": accounts % 50 == 0,
        }
    )


def apply(client: covey.Client, file: str) -> None:
    """Runs `covey apply` on one of the YAML files."""
    if client.node is None:
        raise ValueError("the client has no local node")
    path = str(Path(__file__).parent / file)
    command = [str(find_binary()), "--endpoint", client.node.endpoint, "apply", "-f", path]
    subprocess.run(command, check=True)  # noqa: S603 (own binary)


def run(client: covey.Client, *, small: bool) -> Results:
    """Runs every stage on an empty node."""
    cards = 120 if small else 3_000
    payments, accounts = generate_payments(cards), generate_accounts(cards)
    history, live = payments[payments.event_time < LIVE], payments[payments.event_time >= LIVE]

    apply(client, "features.yaml")
    client.push("cards", accounts[["card_id", "account_id"]], event_time="2024-12-01")
    client.push("accounts", accounts.drop(columns="card_id").drop_duplicates(), event_time="2024-12-01")
    client.push("payments", history[EVENT])
    client.push("outcomes", history)
    apply(client, "serving.yaml")

    for payment in live.to_dict("records"):
        event = {name: payment[name] for name in EVENT}
        client.predict("fraud", event, record="payments", request_id=payment["payment_id"])
    chargebacks = live[live.fraud]
    client.label("fraud", chargebacks.payment_id, chargebacks.fraud)

    logged = client.prediction_log("fraud", flush=True).to_pylist()
    quality = client.performance("fraud", metrics="auc", window="90d").to_pylist()
    drift = client.drift("fraud", flush=True).to_pylist()
    return Results(
        decisions=Counter(row["decision"] for row in logged),
        reasons=Counter(code for row in logged for code in row["reasons"]),
        auc=next(row["value"] for row in quality if row["metric"] == "auc"),
        drifted=sorted({row["feature"] for row in drift if row["drifted"]}),
    )


def main() -> None:
    """Starts a temporary node, and prints the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--small", action="store_true", help="generate 120 cards instead of 3,000")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, covey.start(directory) as client:
        results = run(client, small=options.small)
    lines = [
        f"decisions: {dict(results.decisions)}",
        f"reason codes: {dict(results.reasons)}",
        f"live ROC AUC: {results.auc:.3f}",
        f"drifted features: {results.drifted}",
    ]
    print(*lines, sep="\n")  # noqa: T201 (the output of the example)


if __name__ == "__main__":
    main()

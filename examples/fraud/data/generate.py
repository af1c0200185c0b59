"""Writes the Parquet files in this directory."""

from pathlib import Path

import numpy as np
import pandas as pd

START = pd.Timestamp("2025-01-01", tz="UTC")
CARDS, DAYS = 120, 66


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
        ts=START + pd.to_timedelta((payments.hour * 3600).round(), unit="s"),
    )[["payment_id", "card_id", "device_id", "merchant_id", "amount", "ts", "fraud"]]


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


if __name__ == "__main__":
    here, accounts = Path(__file__).parent, generate_accounts(CARDS)
    generate_payments(CARDS).to_parquet(here / "payments.parquet", compression="zstd")
    accounts[["card_id", "account_id"]].to_parquet(here / "cards.parquet")
    accounts.drop(columns="card_id").drop_duplicates().to_parquet(here / "accounts.parquet", index=False)

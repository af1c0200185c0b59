"""Synthetic customers, in the shapes in which users pass them to models."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
import pandas as pd

NUMBERS = ["age", "income", "ratio", "balance"]
STRINGS = ["city", "plan"]
CITIES = ["Oslo", "São Paulo", "new york", "東京", "Lyon", "10"]
PLANS = ["free", "basic", "pro"]
SENTINEL = -999.0


def _customers(seed: int, rows: int, cities: list[str], stores: list[int]) -> pd.DataFrame:
    random = np.random.default_rng(seed)
    shares = 1 / np.arange(1, len(cities) + 1)
    words = ["late", "refund", "thanks", "Broken", "great", "invoice"]
    return pd.DataFrame(
        {
            "age": random.integers(18, 80, rows),
            "income": random.lognormal(10.5, 0.5, rows).round(2),
            # Rounded values often equal a split threshold.
            "ratio": random.uniform(0, 1, rows).round(2),
            "balance": random.normal(0, 2, rows).round(1) * (random.random(rows) < 0.8),
            # Epoch seconds, which float32 cannot represent.
            "joined": 1_700_000_000 + random.integers(0, 5_000, rows),
            "member": random.random(rows) < 0.4,
            "city": random.choice(cities, rows, p=shares / shares.sum()),
            "plan": random.choice(PLANS, rows),
            "store": random.choice(stores, rows),
            "note": [" ".join(random.choice(words, 3)) for _ in range(rows)],
            "noise": random.normal(0, 1, rows),
            "gap": random.integers(0, 8, rows),
        }
    )


TRAINING = _customers(1, 300, CITIES, [7, 30, 200, 1001])
# Covey does not see these rows at registration. They have a new city and a new store.
FRESH = _customers(2, 200, [*CITIES, "Quito"], [7, 30, 200, 1001, 55])


def _gaps(rows: pd.DataFrame) -> pd.DataFrame:
    columns = ["ratio", "balance", "city"]
    return rows.assign(**{name: rows[name].mask(rows.gap == index) for index, name in enumerate(columns)})


def _categorical(rows: pd.DataFrame) -> pd.DataFrame:
    plan = pd.CategoricalDtype(PLANS, ordered=True)
    city = pd.Categorical(rows.city.where(rows.city.isin(CITIES)), CITIES)
    return rows[NUMBERS].assign(city=city, plan=rows.plan.astype(plan))


INPUTS: dict[str, Callable[[pd.DataFrame], Any]] = {
    "numbers": lambda rows: rows[NUMBERS],
    "small": lambda rows: rows[["ratio", "balance"]],
    "array": lambda rows: rows[NUMBERS].to_numpy(),
    "float32": lambda rows: rows[NUMBERS].astype("float32"),
    "integers": lambda rows: rows[["age", "joined", "member", "store"]],
    "nullable": lambda rows: _gaps(rows)[[*NUMBERS, "member"]].convert_dtypes(),
    "headers": lambda rows: rows[NUMBERS].set_axis(["Age", "Annual Income", "Debt %", "Größe"], axis=1),
    "gaps": lambda rows: _gaps(rows)[NUMBERS],
    "sentinel": lambda rows: _gaps(rows)[NUMBERS].fillna(SENTINEL),
    "mixed": lambda rows: rows[["city", *NUMBERS, "plan", "member", "store"]],
    "mixed gaps": lambda rows: _gaps(rows)[["city", *NUMBERS, "plan", "member", "store"]],
    "mixed headers": lambda rows: rows[["city", "ratio"]].set_axis(["Home City", "Debt Ratio"], axis=1),
    "categorical": lambda rows: _categorical(_gaps(rows)),
    "ascii categorical": lambda rows: _categorical(_gaps(rows)).drop(columns="city"),
    "integer categorical": lambda rows: rows[[*NUMBERS, "store"]].astype({"store": "category"}),
    "notes": lambda rows: rows[["note", "ratio"]],
    "text": lambda rows: rows.note,
}


def _targets(rows: pd.DataFrame) -> dict[str, Any]:
    """Every column, and whether it is missing, affects the targets, so that models use all of them."""
    score = 2 * rows.ratio + rows.balance / 2 + rows.age / 40 + np.log(rows.income) + rows.noise / 2
    score += 1.5 * (rows.city.isin(["Oslo", "東京"]) ^ (rows.plan == "pro")) + rows.store.isin([30, 1001])
    score += rows.member + (rows.joined % 5_000) / 3_000 + (rows.gap < 3) + rows.note.str.contains("late")
    number = ((score - score.mean()) / score.std()).to_numpy()
    three, positive = np.digitize(number, [-0.5, 0.5]), number > 0.2
    return {
        "number": number,
        "price": 200_000 * np.exp(number / 2),
        "count": np.exp(number).round(),
        "two numbers": np.column_stack([number, rows.ratio * 10]),
        "0/1": positive.astype(int),
        "-1/1": np.where(positive, 1, -1),
        "0.0/1.0": positive.astype(float),
        "boolean": positive,
        "churn/stay": np.where(positive, "churn", "stay"),
        "0/1/2": three,
        "1/2/3": three + 1,
        "2/10/30": np.array([10, 2, 30])[three],
        "grades": np.array(["low", "Medium", "very high"])[three],
        "multilabel": np.column_stack([positive, rows.ratio > 0.5]).astype(int),
        "none": None,
    }


TARGETS = _targets(TRAINING)

"""Rates with 95% intervals from a circular block bootstrap, because trials on nearby days are correlated."""

from __future__ import annotations

from typing import TypedDict

import numpy as np
import pandas as pd

RESAMPLES = 2_000


class Rate(TypedDict):
    """A ratio of sums over trials."""

    value: float
    interval: list[float]
    trials: int


def rate(outcomes: pd.Series, block_days: int = 7) -> Rate:
    """The mean of outcomes that are indexed by day."""
    return ratio(outcomes, pd.Series(1.0, outcomes.index), block_days)


def ratio(numerators: pd.Series, denominators: pd.Series, block_days: int = 7) -> Rate:
    """The ratio of the sums of two series that are indexed by the same days."""
    above, below = (it.groupby(level=0).sum().to_numpy(float) for it in (numerators, denominators))
    days = len(above)
    starts = np.random.default_rng(0).integers(days, size=(RESAMPLES, days // block_days + 1, 1))
    drawn = (starts + np.arange(block_days)).reshape(RESAMPLES, -1)[:, :days] % days
    interval = np.quantile(above[drawn].sum(axis=1) / below[drawn].sum(axis=1), [0.025, 0.975])
    return {
        "value": float(above.sum() / below.sum()),
        "interval": interval.tolist(),
        "trials": len(numerators),
    }

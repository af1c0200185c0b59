"""Estimates cheaply how much a feature would add to a model."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from .arrays import Floats
from .binning import Binned
from .residuals import L2, PERIODS, Residuals


def screen(features: Sequence[Binned], residuals: Residuals) -> Floats:
    """Twice each feature's gain in log likelihood, which is usually negative for noise.

    The residuals are fitted in all periods but one, and tested in that one. A feature therefore scores only
    if it has the same effect at different times. The fit has a step for each bin, or a single threshold.
    """
    sums = residuals.histograms([it.bins for it in features], residuals.periods, PERIODS)
    below = sums[..., 1:].cumsum(-1)
    sides = np.stack([below, below[..., -1:] - below], -1)
    fitted = _other_periods(sides)
    merits = (fitted[0] ** 2 / (fitted[1] + L2)).sum(0)
    best = (merits[..., 0] + merits[..., 1]).argmax(-1)
    chosen = (slice(None), slice(None), *np.indices(best.shape), best)
    others = _other_periods(sums)
    by_threshold = _gain(fitted[chosen], sides[chosen], L2) + _gain(others[..., :1], sums[..., :1], L2)
    sharp = np.where([it.is_ordered for it in features], by_threshold, _gain(others, sums, L2))
    # Many small effects need more shrinkage than a few large ones.
    return np.maximum(_gain(others, sums, 4 * L2), sharp) / residuals.dispersion


def _other_periods(sums: Floats) -> Floats:
    return np.asarray(sums.sum(3, keepdims=True) - sums)


def _gain(fitted: Floats, tested: Floats, l2: float) -> Floats:
    steps = fitted[0] / (fitted[1] + l2)
    return np.asarray((steps * (2 * tested[0] - steps * tested[1])).sum((0, 2, 3)))

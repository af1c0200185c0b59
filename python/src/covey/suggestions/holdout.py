"""Tests the selected features on the latest events, and measures the gain of each."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from .arrays import Floats
from .binning import Binned
from .boosting import Booster
from .budget import Budget
from .candidates import Candidate
from .examples import Examples

_TREES = 30
# A model must beat this many shuffles of the labels. One without skill does so in 1 of 200 searches.
_LABEL_SHUFFLES = 199
_FEATURE_SHUFFLES = 3
# A feature's gain must exceed this many standard errors.
_STANDARD_ERRORS_MIN = 1.0


def measure_gains(
    features: Mapping[Candidate, Binned], examples: Examples, budget: Budget
) -> dict[Candidate, float]:
    """The useful features, best first, with their permutation importance as a share of a constant's loss."""
    if not features:
        return {}
    model, deadline = Booster(examples), budget.deadline(0.7)
    for feature in features.values():
        model.add(feature)
    for done in range(_TREES):
        budget.report("testing on the holdout", done, _TREES)
        model.grow()
        if budget.has_passed(deadline):
            break
    random, split = np.random.default_rng(0), examples.split
    if not _has_skill(examples.predictions(model.scores[:, split:]), examples.targets[:, split:], random):
        return {}
    baseline, gains = examples.holdout_losses(examples.baseline()[:, split:]).mean(), {}
    for position, candidate in enumerate(features):
        increases = _loss_increases(model, examples, position, random)
        if increases.mean() > _STANDARD_ERRORS_MIN * increases.std() / len(increases) ** 0.5:
            gains[candidate] = float(increases.mean() / baseline)
    return dict(sorted(gains.items(), key=lambda item: -item[1]))


def _has_skill(predictions: Floats, targets: Floats, random: np.random.Generator) -> bool:
    """A permutation test of the covariance, which holds for rare classes and shifted rates too."""
    centered = predictions - np.median(predictions, 1, keepdims=True)
    observed = (centered * targets).sum()
    shuffles = (targets.take(random.permutation(targets.shape[1]), 1) for _ in range(_LABEL_SHUFFLES))
    return all((centered * shuffled).sum() < observed for shuffled in shuffles)


def _loss_increases(model: Booster, examples: Examples, feature: int, random: np.random.Generator) -> Floats:
    """How much each holdout example's loss rises if it gets another event's value of the feature."""
    bins, scores = model.bins[:, examples.split :].copy(), model.scores[:, examples.split :]
    trees = [tree for tree in model.trees if tree.uses(feature)]
    original, losses = sum(tree.scores(bins) for tree in trees), examples.holdout_losses(scores)
    values, weights = bins[feature].copy(), examples.weights[examples.split :]
    increases = np.zeros(len(values))
    for _ in range(_FEATURE_SHUFFLES):
        bins[feature] = random.choice(values, len(values), p=weights / weights.sum())
        change = sum(tree.scores(bins) for tree in trees) - original
        increases += examples.holdout_losses(scores + change) - losses
    return increases / _FEATURE_SHUFFLES

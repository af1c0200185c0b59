"""Small gradient-boosted trees on binned features, which stand in for the user's model during a search."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from .arrays import Floats, Integers, Mask
from .binning import BINS, Binned
from .examples import Examples
from .residuals import L2, Residuals

_DEPTH = 3
_LEARNING_RATE = 0.4
# Limits a leaf's step, which a rare class with its low curvature would otherwise overshoot.
_STEP_MAX = 4.0
# The score of a split on noise has about a chi-squared distribution, and rarely exceeds this.
_SPLIT_SCORE_MIN = 8.0


@dataclass(frozen=True)
class Tree:
    """A complete binary tree."""

    # For each level: the feature of each node, and which of its bins go right.
    levels: list[tuple[Integers, Mask]]
    leaves: Floats

    def uses(self, feature: int) -> bool:
        """Whether a node splits on the feature."""
        return any(right[features == feature].any() for features, right in self.levels)

    def scores(self, bins: Integers) -> Floats:
        """Scores examples, given one row of bins per feature."""
        nodes: Integers = np.zeros(bins.shape[1], np.int64)
        for features, right in self.levels:
            nodes = _descend(nodes, bins, features, right)
        return self.leaves.take(nodes, 1)


class Booster:
    """A model of the training examples, to which features can be added between trees."""

    def __init__(self, examples: Examples) -> None:
        self._examples = examples
        self.scores = examples.baseline()
        self.residuals = Residuals(examples, self.scores)
        self.bins: Integers = np.empty((0, len(examples.rows)), np.uint8)
        self.trees: list[Tree] = []

    def add(self, feature: Binned) -> None:
        """Adds a feature. Categories are ordered by the main direction in which their residuals differ."""
        bins = feature.bins
        if not feature.is_ordered:
            steps = self.residuals.steps(bins)
            direction = np.linalg.svd(steps, full_matrices=False)[2][0]
            bins = np.argsort(np.argsort(direction, kind="stable")).astype(np.uint8)[bins]
        self.bins = np.vstack([self.bins, bins])

    def grow(self) -> None:
        """Adds a tree."""
        residuals, levels = self.residuals, []
        nodes: Integers = np.zeros(self.bins.shape[1], np.int64)
        for depth in range(_DEPTH):
            sums = residuals.histograms(list(self.bins), nodes, 1 << depth).swapaxes(2, 3)
            levels.append(_best_splits(sums, _SPLIT_SCORE_MIN * residuals.dispersion))
            nodes = _descend(nodes, self.bins, *levels[-1])
        steps = residuals.steps(nodes) + residuals.level
        leaves = _LEARNING_RATE * np.clip(steps, -_STEP_MAX, _STEP_MAX)
        self.trees.append(Tree(levels, leaves))
        self.scores = self.scores + leaves.take(nodes, 1)
        self.residuals = Residuals(self._examples, self.scores)


def _best_splits(sums: Floats, score_min: float) -> tuple[Integers, Mask]:
    """Splits each node. `sums` has the axes derivative, target, node, feature and bin."""
    below = sums.cumsum(-1)
    # The nulls go left or right.
    left, total = np.stack([below, below - sums[..., :1]], -2), below[..., None, -1:]
    scores = _score(left) + _score(total - left) - _score(total)
    flat = scores.reshape(len(scores), -1)
    features, nulls_right, thresholds = np.unravel_index(flat.argmax(1), scores.shape[1:])
    right = np.arange(BINS) > thresholds[:, None]
    right[:, 0] = nulls_right
    return features, right & (flat.max(1) > score_min)[:, None]


def _score(sums: Floats) -> Floats:
    return np.asarray((sums[0] ** 2 / (sums[1] + L2)).sum(0))


def _descend(nodes: Integers, bins: Integers, features: Integers, right: Mask) -> Integers:
    values = bins.take((features * len(nodes)).take(nodes) + np.arange(len(nodes)))
    return 2 * nodes + right.take(nodes * BINS + values)

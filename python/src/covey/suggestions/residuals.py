"""What a model has not explained yet, summed by the bins of features."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from .arrays import Floats, Integers
from .binning import BINS
from .examples import Examples

PERIODS = 5
# The penalty on the step of a bin or leaf.
L2 = 5.0


class Residuals:
    """The derivatives of the training examples' losses.

    Each period's own level is taken out, so that a feature gains nothing by telling the periods apart.
    """

    def __init__(self, examples: Examples, scores: Floats) -> None:
        gradients, curvatures = examples.derivatives(scores)
        self.periods: Integers = np.arange(examples.split) * PERIODS // examples.split
        starts = np.searchsorted(self.periods, np.arange(PERIODS))
        errors, weights = np.add.reduceat(gradients, starts, 1), np.add.reduceat(curvatures, starts, 1) + L2
        # The step that would correct the model's overall level.
        self.level: Floats = errors.sum(1, keepdims=True) / weights.sum(1, keepdims=True)
        # The scale of a score that is due to noise: 1 for calibrated probabilities, or the residual variance.
        floor = 0.01 if examples.task == "regression" else 1.0
        self.dispersion = max(float((gradients**2).sum() / curvatures.sum()), floor)
        # As the parts of a complex number, both are summed in one pass.
        self._pairs = np.empty(gradients.shape, np.complex128)
        self._pairs.real = gradients - curvatures * (errors / weights).take(self.periods, 1)
        self._pairs.imag = curvatures

    def histograms(self, features: Sequence[Integers], groups: Integers, count: int) -> Floats:
        """Sums with the axes derivative (gradient, curvature), target, feature, group and bin."""
        size = len(self.periods)
        offsets = groups[:size] * BINS
        sums = np.zeros((len(self._pairs), len(features), count * BINS), np.complex128)
        for position, bins in enumerate(features):
            cells = offsets + bins[:size]
            for target, pairs in enumerate(self._pairs):
                np.add.at(sums[target, position], cells, pairs)
        return np.stack([sums.real, sums.imag]).reshape(2, -1, len(features), count, BINS)

    def steps(self, bins: Integers) -> Floats:
        """The best change of the scores, by target and bin."""
        gradients, curvatures = self.histograms([bins], np.zeros_like(self.periods), 1)[:, :, 0, 0]
        return np.asarray(gradients / (curvatures + L2))

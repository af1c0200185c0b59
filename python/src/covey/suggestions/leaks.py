"""Finds columns that seem to be filled in once the outcome is known."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from .arrays import Floats
from .binning import BINS, to_bins
from .candidates import Evaluator, Own
from .examples import Examples
from .history import History

# The shares of the label's variance from which one column is reported, and from which it is left out.
# Flags and statuses are the usual leaks, whereas an amount may well separate classes honestly.
_FLAG_LIMITS, _NUMBER_LIMITS, _REGRESSION_LIMITS = (0.3, 0.6), (0.4, 0.95), (0.7, 0.95)
# A column is left out if later versions changed it in this share of a class's events.
_CHANGED_SHARE = 0.2
# Smaller classes are not evidence.
_CLASS_EXAMPLES_MIN = 10


class LeakWarning(UserWarning):
    """A column may not be known at prediction time, so a model that uses it would fail in production."""


@dataclass(frozen=True)
class Leak:
    """The evidence against a column."""

    reason: str
    is_excluded: bool

    def warning(self, column: str) -> str:
        """Says what was done, and what to write."""
        outcome = "left out" if self.is_excluded else "kept"
        return (
            f"`{column}` looks like a leak: {self.reason}. It was {outcome}. "
            f"If it is known only after the event, declare it in `known=` or pass `exclude={[column]}`; "
            f"otherwise pass `trust={[column]}`"
        )


def find_leaks(history: History, examples: Examples, columns: Iterable[str]) -> dict[str, Leak]:
    """Checks each column alone, on the training examples."""
    rows, classes = examples.rows[: examples.split], examples.classes[: examples.split]
    evaluator, sizes, leaks = Evaluator(history, rows), np.bincount(classes), {}
    for column in columns:
        changed = np.bincount(classes, history.was_changed(column, rows))
        if (changed >= np.maximum(_CHANGED_SHARE * sizes, _CLASS_EXAMPLES_MIN)).any():
            leaks[column] = Leak(f"it was changed after the event in {changed.sum():.0f} examples", True)
            continue
        values = evaluator.values(Own(column))
        if pa.types.is_temporal(history.table[column].type):
            values = values - history.time[rows]
        is_text = evaluator.is_categorical(Own(column))
        limits = _FLAG_LIMITS if is_text or len(history.categories(column)) <= 2 else _NUMBER_LIMITS
        reported, excluded = _REGRESSION_LIMITS if examples.task == "regression" else limits
        share = _explained_share(examples, values, is_categorical=is_text)
        if share >= reported:
            leaks[column] = Leak(f"it alone explains {share:.0%} of the label's variance", share >= excluded)
    return leaks


def _explained_share(examples: Examples, values: Floats, *, is_categorical: bool) -> float:
    """The R² of the column's bins or of its best threshold, for the class where it is highest."""
    targets, weights = examples.targets[:, : examples.split], examples.weights[: examples.split]
    if examples.task == "multiclass":
        targets = targets[targets.sum(1) >= _CLASS_EXAMPLES_MIN]
    elif examples.task == "regression":
        # With ranks, a few large values do not make up most of the variance.
        targets = np.searchsorted(np.sort(targets[0]), targets).astype(np.float64)
    targets = targets - (targets @ weights / weights.sum())[:, None]
    variances = targets**2 @ weights
    bins = to_bins(values, examples.split, is_categorical=is_categorical).bins
    # Each example is predicted from the others in its bin, so that small bins explain nothing by chance.
    totals = np.reshape([np.bincount(bins, it, BINS) for it in targets * weights], (-1, BINS))
    sums = totals[:, bins] - targets * weights
    predictions = sums / np.maximum(np.bincount(bins, weights)[bins] - weights, 1)
    explained = variances - (targets - predictions) ** 2 @ weights
    if not is_categorical:
        order = np.argsort(values)
        cuts = np.flatnonzero(values[order][1:] > values[order][:-1])
        below, weight = (targets * weights)[:, order].cumsum(1)[:, cuts], weights[order].cumsum()[cuts]
        by_cut = below**2 * (1 / weight + 1 / (weights.sum() - weight))
        explained = np.maximum(explained, by_cut.max(1, initial=0))
    return float((explained / np.maximum(variances, 1.0)).max(initial=0))

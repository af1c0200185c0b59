"""The labeled events of a search, split by time into a training period and a holdout."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, TypeAlias

import numpy as np
import pyarrow as pa

from ..errors import InvalidError
from .arrays import Floats, Integers, Mask
from .history import History

Task: TypeAlias = Literal["binary", "multiclass", "regression"]

EXAMPLES_MIN, EXAMPLES_MAX = 100, 50_000
CLASSES_MAX = 50
HOLDOUT_SHARE = 0.25
# The share of a regression label's values at each end that is clipped, so that no outlier decides alone.
_CLIPPED_SHARE = 0.001


@dataclass(frozen=True)
class Examples:
    """Examples by time. The first `split` are for training, and their labels were known before the others."""

    task: Task
    # Their current versions in the history.
    rows: Integers
    split: int
    # One row per class, except the first of two; or one of standardized values.
    targets: Floats
    # The class of each example, which is 0 in a regression.
    classes: Integers
    # The number of events that each sampled example stands for.
    weights: Floats

    def baseline(self) -> Floats:
        """The scores of the best constant prediction."""
        means = np.average(self.targets[:, : self.split], 1, self.weights[: self.split])
        if self.task != "regression":
            means = np.maximum(means, 1e-6)
            means = np.log(means / (1 - means) if self.task == "binary" else means)
        return np.repeat(means[:, None], len(self.rows), 1)

    def predictions(self, scores: Floats) -> Floats:
        """Converts scores to expected targets."""
        if self.task == "regression":
            return scores
        odds: Floats = np.exp(np.clip(scores, -30, 30))
        return odds / (1 + odds if self.task == "binary" else odds.sum(0))

    def derivatives(self, scores: Floats) -> tuple[Floats, Floats]:
        """The negative gradient and the curvature of each training example's loss."""
        predictions, weights = self.predictions(scores[:, : self.split]), self.weights[: self.split]
        residuals = self.targets[:, : self.split] - predictions
        curvatures = np.ones_like(residuals) if self.task == "regression" else predictions * (1 - predictions)
        return residuals * weights, curvatures * weights

    def holdout_losses(self, scores: Floats) -> Floats:
        """The weighted log loss or squared error of each holdout example, given only their scores."""
        targets, predictions = self.targets[:, self.split :], self.predictions(scores)
        if self.task == "regression":
            losses: Floats = (targets - predictions) ** 2
        elif self.task == "binary":
            losses = -np.log(np.where(targets > 0, predictions, 1 - predictions))
        else:
            losses = -targets * np.log(predictions)
        return np.asarray(losses.sum(0) * self.weights[self.split :])


def choose_examples(history: History, label: str, task: Task | None, in_period: Mask) -> Examples:
    """Takes the current, labeled events of a period, or a sample of them."""
    rows = np.flatnonzero(in_period & history.is_current & history.exists & (history.codes(label) >= 0))
    if len(rows) < EXAMPLES_MIN:
        raise InvalidError(
            f"label: {len(rows)} events have a value in `{label}`, and a search needs {EXAMPLES_MIN}",
            "add labeled events, widen `since` and `until`, or get permission on the column if it is PII",
        )
    rows = rows[np.argsort(history.time[rows], kind="stable")]
    start = history.time[rows[int(len(rows) * (1 - HOLDOUT_SHARE))]]
    is_training = history.known_since(label, rows) < start
    if is_training.sum() < EXAMPLES_MIN // 2:
        raise InvalidError(
            f"label: {is_training.sum()} values of `{label}` were known before the holdout begins at "
            f"{np.datetime64(int(start), 'us')}, and a search needs {EXAMPLES_MIN // 2}",
            "add earlier events, or check the event times and `known=`",
        )
    rows = rows[is_training | (history.time[rows] >= start)]
    task = _task(history, label, task, rows)
    classes = np.zeros(len(rows), np.int64)
    if task != "regression":
        classes = np.unique(history.codes(label)[rows], return_inverse=True)[1]
    rates = _sampling_rates(np.bincount(classes))[classes]
    sampled = np.random.default_rng(0).random(len(rows)) < rates
    rows, classes, weights = rows[sampled], classes[sampled], 1 / rates[sampled]
    split = int(np.searchsorted(history.time[rows], start))
    for period, part in (("before", rows[:split]), ("from", rows[split:])):
        if len(np.unique(history.codes(label)[part])) < 2:
            raise InvalidError(
                f"label: `{label}` has only one value {period} {np.datetime64(int(start), 'us')}, where the "
                "holdout begins",
                "add events with other labels, or change `since` and `until`",
            )
    if task == "regression":
        targets = _standardized(history.numbers(label)[rows])[None]
    else:
        targets = (classes == np.arange(task == "binary", classes.max() + 1)[:, None]).astype(np.float64)
    return Examples(task, rows, split, targets, classes, weights / weights.min())


def _task(history: History, label: str, task: Task | None, rows: Integers) -> Task:
    count = len(np.unique(history.codes(label)[rows]))
    is_text = pa.types.is_string(history.table[label].type)
    if task is None:
        task = "binary" if count <= 2 else "multiclass" if is_text else "regression"
    if task == "regression" and is_text:
        raise InvalidError(f"task: `regression` needs numbers, but `{label}` has strings", "omit `task`")
    if count > (limit := {"binary": 2, "multiclass": CLASSES_MAX}.get(task, count)):
        raise InvalidError(
            f"label: `{label}` has {count} values, and a {task} label has at most {limit}",
            "merge rare classes, or pass another `task`",
        )
    return task


def _sampling_rates(counts: Integers) -> Floats:
    """The share of each class to keep. Rare classes stay whole, and the others share the rest."""
    remaining, rates = float(EXAMPLES_MAX), np.ones(len(counts))
    for done, position in enumerate(np.argsort(counts)):
        kept = min(counts[position], remaining / (len(counts) - done))
        rates[position], remaining = kept / counts[position], remaining - kept
    return rates


def _standardized(values: Floats) -> Floats:
    low, high = np.quantile(values, [_CLIPPED_SHARE, 1 - _CLIPPED_SHARE])
    values = np.clip(values, low, high) if low < high else values
    values = values / np.abs(values).max()
    return np.asarray((values - values.mean()) / values.std())

"""One model of the zoo: how it is fitted, and how its owner calls it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .data import INPUTS, TARGETS, TRAINING


@dataclass(frozen=True)
class Case:
    # An unfitted estimator, or a function of inputs and targets that returns a fitted model.
    source: Any
    # Keys of `INPUTS` and `TARGETS`.
    inputs: str
    target: str
    # The method to serve, if it is not the default.
    method: str | None = None
    # Scores rows with a model that does not have the scikit-learn interface.
    call: Callable[[Any, Any], Any] | None = None
    has_example: bool = True
    # Set if `predict` is not the most probable class, so that only the labels are compared.
    has_threshold: bool = False

    def fit(self) -> Any:
        fit = getattr(self.source, "fit", self.source)
        return fit(INPUTS[self.inputs](TRAINING), TARGETS[self.target])

    def example(self) -> Any:
        rows = INPUTS[self.inputs](TRAINING)[:40]
        return (rows.to_frame() if rows.ndim == 1 else rows) if self.has_example else None


def validated(estimator: Any, **options: Any) -> Callable[[Any, Any], Any]:
    """Fits a boosted model with a validation set, for early stopping."""
    return lambda x, y: estimator.fit(x[:200], y[:200], eval_set=[(x[200:], y[200:])], **options)

"""Compares served predictions with those of the original object."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import pandas as pd

from .case import Case

# Absolute for values up to 1, and relative above.
TOLERANCE = 1e-5


class DifferenceError(Exception):
    """The served model differs from the original."""


@dataclass(frozen=True)
class Expected:
    # One column per output, or None if the model only returns labels.
    values: Any = None
    # For a classifier: its classes in column order, and its own prediction for each row.
    classes: list[str] | None = None
    labels: list[str] | None = None


def expect(case: Case, model: Any, rows: Any) -> Expected:
    method = case.method or ("predict_proba" if hasattr(model, "predict_proba") else "predict")
    output = case.call(model, rows) if case.call else getattr(model, method)(rows)
    if isinstance(output, list):
        # A multilabel classifier has a pair of probabilities per label.
        output = np.hstack(output)
    values = np.asarray(output).reshape(len(rows), -1)
    is_classifier = getattr(model, "classes_", None) is not None and len(model.classes_) > 0
    if not is_classifier or case.target == "multilabel" or method == "decision_function":
        return Expected(values)
    return Expected(
        None if method == "predict" or case.has_threshold else values,
        [str(each) for each in model.classes_],
        [str(each) for each in np.ravel(model.predict(rows))],
    )


def compare(expected: Expected, served: pd.DataFrame) -> float:
    """Returns the largest difference. Raises `DifferenceError` for the first row that differs."""
    if expected.classes and expected.labels:
        served = _with_classes(served, expected.classes)
        for row, (label, original) in enumerate(zip(served.label, expected.labels, strict=True)):
            if label != original:
                raise DifferenceError(f"row {row} has label {label!r}, expected {original!r}")
    if expected.values is None:
        return 0.0
    outputs = [name for name in served.columns if name not in ("prediction", "label")]
    if len(outputs) < expected.values.shape[1]:
        outputs.insert(0, "prediction")
    values = served[expected.classes or outputs].to_numpy(float)
    if values.shape != expected.values.shape:
        raise DifferenceError(f"the shape is {values.shape}, expected {expected.values.shape}")
    differences = (abs(values - expected.values) / np.maximum(1, abs(expected.values))).max(axis=1)
    for row, difference in enumerate(differences):
        if not difference <= TOLERANCE:
            raise DifferenceError(f"row {row} is {values[row]}, expected {expected.values[row]}")
    return float(differences.max())


def _with_classes(served: pd.DataFrame, classes: list[str]) -> pd.DataFrame:
    """A single probability stands for two classes only if it is obvious which one is positive."""
    if {"label", *classes} <= set(served.columns):
        return served
    if list(served.columns) != ["prediction"] or classes not in (
        ["0", "1"],
        ["0.0", "1.0"],
        ["False", "True"],
    ):
        raise DifferenceError(f"the columns are {list(served.columns)}, expected the classes {classes}")
    (negative, positive), probability = classes, served.prediction
    label = np.where(probability > 0.5, positive, negative)
    return pd.DataFrame({"label": label, negative: 1 - probability, positive: probability})

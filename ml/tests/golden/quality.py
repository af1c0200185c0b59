"""Writes quality.json: metrics from scikit-learn, with standard errors from their derivatives by each sample weight.

Run it in this directory: python quality.py
"""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
from sklearn import metrics

ROWS, QUERY_ROWS, STEP = 120, 6, 1e-6
random = np.random.default_rng(48)


def reference(metric: Callable[..., Any], labels: Any, predictions: Any, /, **options: Any) -> list[float]:
    """The value and its standard error."""

    def weighted(weights: Any) -> float:
        return float(metric(labels, predictions, sample_weight=weights, **options))

    slopes = [(weighted(1 + step) - weighted(1 - step)) / (2 * STEP) for step in STEP * np.eye(len(labels))]
    return [weighted(None), float(np.linalg.norm(slopes))]


def binary(rate: float) -> dict[str, Any]:
    """Probabilities with one decimal, so that many are tied."""
    labels = (random.random(ROWS) < rate).astype(float)
    scores = np.clip(np.round(0.35 + 0.3 * labels + random.normal(0, 0.2, ROWS), 1), 0.1, 0.9)
    expected = {
        "auc": reference(metrics.roc_auc_score, labels, scores),
        "average_precision": reference(metrics.average_precision_score, labels, scores),
        "log_loss": reference(metrics.log_loss, labels, scores),
        "brier": reference(metrics.brier_score_loss, labels, scores),
        "precision": reference(metrics.precision_score, labels, scores >= 0.5),
        "recall_at_0.7": reference(metrics.recall_score, labels, scores >= 0.7),
        "recall:0": reference(metrics.recall_score, labels, scores >= 0.5, pos_label=0),
        "accuracy": reference(metrics.accuracy_score, labels, scores >= 0.5),
        "macro_f1": reference(metrics.f1_score, labels, scores >= 0.5, average="macro"),
    }
    return {"output": "Probability", "labels": labels, "predictions": scores, "expected": expected}


def multiclass() -> dict[str, Any]:
    """Three named classes."""
    labels = random.choice(3, ROWS, p=[0.6, 0.3, 0.1])
    probabilities = np.round(np.exp(random.normal(size=(ROWS, 3)) + 1.5 * np.eye(3)[labels]), 1) + 0.1
    probabilities /= probabilities.sum(axis=1, keepdims=True)
    classes = probabilities.argmax(axis=1)
    expected = {
        "accuracy": reference(metrics.accuracy_score, labels, classes),
        "macro_f1": reference(metrics.f1_score, labels, classes, average="macro"),
        "log_loss": reference(metrics.log_loss, labels, probabilities),
        "precision:b": reference(metrics.precision_score, labels, classes, labels=[1], average="macro"),
        "recall:c": reference(metrics.recall_score, labels, classes, labels=[2], average="macro"),
    }
    rows = {"labels": labels, "predictions": classes, "probabilities": probabilities.ravel()}
    return {"output": "Class", **rows, "classes": ["a", "b", "c"], "expected": expected}


def regression() -> dict[str, Any]:
    """Skewed labels."""
    labels = np.round(random.lognormal(size=ROWS), 2)
    predictions = np.round(0.8 * labels + random.normal(0, 0.5, ROWS), 2)

    def bias(labels: Any, predictions: Any, sample_weight: Any) -> Any:
        return np.average(predictions - labels, weights=sample_weight)

    expected = {
        "mae": reference(metrics.mean_absolute_error, labels, predictions),
        "rmse": reference(metrics.root_mean_squared_error, labels, predictions),
        "r2": reference(metrics.r2_score, labels, predictions),
        "bias": reference(bias, labels, predictions),
        "pinball_at_0.9": reference(metrics.mean_pinball_loss, labels, predictions, alpha=0.9),
    }
    return {"output": "Number", "labels": labels, "predictions": predictions, "expected": expected}


def ranking() -> dict[str, Any]:
    """Interleaved queries with tied scores. The first has no relevant row."""
    labels = random.choice(4, (ROWS // QUERY_ROWS, QUERY_ROWS), p=[0.4, 0.3, 0.2, 0.1])
    labels[0] = 0
    scores = np.round(labels + random.normal(0, 1.5, labels.shape))
    # Training counts a query without a relevant row as perfect, like one whose rows are equally relevant.
    gains = np.where(labels.any(axis=1, keepdims=True), 2.0**labels - 1, 1)
    expected = {
        "ndcg_at_3": reference(metrics.ndcg_score, labels, scores, k=3),
        "ndcg": reference(metrics.ndcg_score, gains, scores, k=30),
    }
    queries = np.tile(np.arange(len(labels)), QUERY_ROWS)
    rows = {"labels": labels.T.ravel(), "predictions": scores.T.ravel(), "queries": queries}
    return {"output": "Number", **rows, "expected": expected}


cases = [binary(0.2), binary(0.8), multiclass(), regression(), ranking()]
Path("quality.json").write_text(json.dumps(cases, default=np.ndarray.tolist) + "\n")

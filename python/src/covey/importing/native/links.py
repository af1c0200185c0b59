"""Turns scores into probabilities and labels. A label is one column per class, 1 for the predicted one."""

from __future__ import annotations

from collections.abc import Sequence
from functools import reduce
from typing import Any

from .conversion import sklearn_class, unsupported
from .graph import Column


def total(columns: Sequence[Column]) -> Column:
    """Adds the columns in order."""
    return sum(columns[1:], columns[0])


def largest(columns: Sequence[Column]) -> Column:
    """Returns the maximum of each row."""
    return reduce(lambda one, other: one.combine("maximum", other), columns)


def both_classes(positive: Column) -> list[Column]:
    """Returns the outputs of a binary classifier from that of its positive class."""
    return [1 - positive, positive]


def normalize(columns: Sequence[Column]) -> list[Column]:
    """Divides by the sum. A row of zeros becomes uniform."""
    denominator = total(columns)
    uniform = denominator.graph.constant(1 / len(columns))
    return [denominator.select(column / denominator, uniform) for column in columns]


def softmax(scores: Sequence[Column]) -> list[Column]:
    """Returns class probabilities. A single score is the log-odds of the positive class."""
    if len(scores) == 1:
        return both_classes(scores[0].apply("logistic"))
    maximum = largest(scores)
    powers = [(score - maximum).apply("exp") for score in scores]
    denominator = total(powers)
    return [power / denominator for power in powers]


def label(scores: Sequence[Column]) -> list[Column]:
    """Predicts the first class with the highest score. A single score is positive for the second class."""
    maximum = largest(scores)
    maximum.graph.require_finite([maximum])
    if len(scores) == 1:
        return both_classes(maximum.combine("greater", 0))
    taken = maximum.graph.constant(0)
    columns = []
    for score in scores:
        columns.append(score.combine("equal", maximum).combine("greater", taken))
        taken += columns[-1]
    return columns


def inverse(link: Any, scores: list[Column]) -> list[Column]:
    """Applies the inverse of a scikit-learn loss's link function."""
    name = sklearn_class(link)
    if name in ("LogitLink", "MultinomialLogit"):
        return softmax(scores)
    if name == "LogLink":
        return [score.apply("exp") for score in scores]
    if name == "IdentityLink":
        return scores
    raise unsupported(link)

"""Converts support vector classifiers and k-means, whose ONNX graphs return scores instead of labels."""

from __future__ import annotations

from itertools import combinations
from typing import Any

import numpy as np

from . import links
from .conversion import unsupported
from .graph import Column, Table


def support_vectors(model: Any, table: Table, method: str) -> list[Column]:
    """Converts an SVC or NuSVC. With more than two classes, each pair of classes casts one vote."""
    count = len(model.classes_)
    if method == "predict_proba" or (count > 2 and method != "predict"):
        raise unsupported(model, f"method={method!r}")
    if count > 2 and model.break_ties:
        raise unsupported(model, "break_ties=True")
    kernels, weights = _kernels(model, table), _dense(model.dual_coef_)
    if count == 2:
        (score,) = table.graph.linear(kernels, weights, model.intercept_)
        return links.both_classes(score.at_least(0)) if method == "predict" else [score]
    owners = np.repeat(np.arange(count), model.n_support_)
    votes = [table.graph.constant(0)] * count
    for (one, other), intercept in zip(combinations(range(count), 2), model.intercept_, strict=True):
        pair = weights[other - 1] * (owners == one) + weights[one] * (owners == other)
        wins = table.graph.linear(kernels, pair, intercept)[0].combine("greater", 0)
        votes[one] += wins
        votes[other] += 1 - wins
    return links.label(votes)


def nearest_center(model: Any, table: Table, _method: str) -> list[Column]:
    """Converts the `predict` of KMeans and MiniBatchKMeans."""
    centers = model.cluster_centers_.astype(float)
    closeness = table.graph.linear(table.validated(), 2 * centers, -np.square(centers).sum(axis=1))
    if len(centers) == 1:
        return [table.graph.constant(0)]
    return table.graph.linear(links.label(closeness), np.arange(len(centers)), 0)


def _kernels(model: Any, table: Table) -> list[Column]:
    """Returns one column per support vector."""
    if model.kernel not in ("linear", "poly", "rbf", "sigmoid"):
        raise unsupported(model, f"kernel={model.kernel!r}")
    graph, columns = table.graph, table.validated("float64")
    vectors, gamma = _dense(model.support_vectors_), model._gamma  # noqa: SLF001
    if model.kernel == "linear":
        return graph.linear(columns, vectors, 0)
    if model.kernel == "rbf":
        # Centering limits cancellation in |x|^2 - 2 x.v + |v|^2.
        center = vectors.mean(axis=0)
        columns, vectors = [each - mean for each, mean in zip(columns, center, strict=True)], vectors - center
        columns.append(links.total([each * each for each in columns]))
        weights = gamma * np.column_stack([2 * vectors, -np.ones(len(vectors))])
        exponents = graph.linear(columns, weights, -gamma * np.square(vectors).sum(axis=1))
        return [each.apply("exp") for each in exponents]
    products = graph.linear(columns, gamma * vectors, model.coef0)
    if model.kernel == "poly":
        return [each.combine("power", model.degree) for each in products]
    return [(each * 2).apply("logistic") * 2 - 1 for each in products]


def _dense(matrix: Any) -> Any:
    return matrix.toarray() if hasattr(matrix, "toarray") else matrix

"""Converts scikit-learn's tree models to `forest` steps."""

# The fitted trees and losses have no public accessors.
# ruff: noqa: SLF001

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from . import encoders, links
from .conversion import unsupported
from .graph import Column, Table
from .transformers import allows_nan

_Tree = dict[str, Any]
# Replaces the infinite threshold of a split that only separates missing values.
_LARGEST = sys.float_info.max


def averaged(model: Any, table: Table, method: str) -> list[Column]:
    """Converts a decision tree, a random forest, extra trees or bagged trees."""
    members = getattr(model, "estimators_", [model])
    is_classifier = hasattr(model, "classes_")
    if is_classifier and members[0].n_outputs_ > 1:
        raise unsupported(model, "several targets")
    trees = []
    for index, member in enumerate(members):
        values = member.tree_.value.reshape(member.tree_.node_count, -1)
        if is_classifier and not np.isclose(values[0].sum(), 1):
            # Versions before 1.4 store counts.
            values = values / values.sum(axis=1, keepdims=True)
        trees.append(_tree(member.tree_, values))
        if hasattr(model, "estimators_features_"):
            trees[-1]["feature"] = model.estimators_features_[index][trees[-1]["feature"]].tolist()
    columns = table.validated("float32", allow_nan=allows_nan(members[0]) and not table.is_sparse)
    scores = _forest(columns, trees, [0.0] * trees[0]["width"], len(trees))
    return links.label(scores) if is_classifier and method == "predict" else scores


def gradient_boosting(model: Any, table: Table, method: str) -> list[Column]:
    """Converts GradientBoostingClassifier and GradientBoostingRegressor."""
    if model.init not in (None, "zero"):
        raise unsupported(model, f"init={type(model.init).__name__}")
    start = model._raw_predict_init(np.zeros((1, model.n_features_in_), dtype="float32"))[0]
    trees = [
        {**_tree(member.tree_, model.learning_rate * member.tree_.value[:, 0]), "output": output}
        for stage in model.estimators_
        for output, member in enumerate(stage)
    ]
    scores = _forest(table.validated("float32", allow_nan=allows_nan(model)), trees, start.tolist())
    if method == "predict_proba":
        return links.softmax([scores[0] * 2] if model.loss == "exponential" else scores)
    if method == "predict" and hasattr(model, "classes_"):
        return links.both_classes(scores[0].at_least(0)) if len(scores) == 1 else links.label(scores)
    return scores


def histogram_boosting(model: Any, table: Table, method: str) -> list[Column]:
    """Converts HistGradientBoostingClassifier and HistGradientBoostingRegressor."""
    columns = list(table.columns)
    if model.is_categorical_ is not None:
        # The model moves its encoded categories to the front. Unknown categories become missing.
        encoder = model._preprocessor.named_transformers_["encoder"]
        categorical = Table([columns[index] for index in np.flatnonzero(model.is_categorical_)])
        numeric = [columns[index] for index in np.flatnonzero(~model.is_categorical_)]
        columns = [*encoders.ordinal(encoder, categorical).columns, *numeric]
    trees = [
        _histogram_tree(predictor, output)
        for stage in model._predictors
        for output, predictor in enumerate(stage)
    ]
    scores = _forest(_bounded(columns), trees, np.ravel(model._baseline_prediction).tolist())
    if method == "decision_function":
        return scores
    if hasattr(model, "classes_") and method == "predict":
        return links.label(scores)
    return links.inverse(model._loss.link, scores)


def isolation_forest(model: Any, table: Table, method: str) -> list[Column]:
    """Converts an IsolationForest. Its margin is the sum of the path lengths."""
    from sklearn.ensemble._iforest import _average_path_length

    trees = []
    for index, member in enumerate(model.estimators_):
        lengths = model._decision_path_lengths[index] + model._average_path_length_per_tree[index] - 1.0
        tree = _tree(member.tree_, lengths[:, np.newaxis])
        if model._max_features != model.n_features_in_:
            tree["feature"] = model.estimators_features_[index][tree["feature"]].tolist()
        trees.append(tree)
    average = len(trees) * float(_average_path_length([model._max_samples])[0])
    if average == 0:
        raise unsupported(model, "max_samples=1")
    columns = (
        [each.astype("float32") for each in table.columns]
        if allows_nan(model)
        else table.validated("float32")
    )
    (length,) = _forest(_bounded(columns), trees, [0.0])
    table.graph.margins = ["path_length"]
    if method == "predict":
        return [length.at_least(_shortest_inlier_path(average, model.offset_)) * 2 - 1]
    score = table.graph.constant(2).combine("power", length / -average) * -1
    return [score - model.offset_ if method == "decision_function" else score]


def _shortest_inlier_path(average: float, offset: float) -> float:
    """Bisects with NumPy's `power`, whose last bit decides for training rows that score exactly `offset`."""
    low, high = 0.0, average * 1024
    while low < (middle := (low + high) / 2) < high:
        is_outlier = -(2 ** -np.array([middle / average]))[0] < offset
        low, high = (middle, high) if is_outlier else (low, middle)
    return high


def _bounded(columns: Sequence[Column]) -> list[Column]:
    """Keeps infinite values on the left of an infinite threshold."""
    return [column.astype("float64").combine("minimum", _LARGEST) for column in columns]


def _tree(tree: Any, values: Any) -> _Tree:
    return {
        "output": 0,
        "width": values.shape[1],
        "left": tree.children_left.clip(0).tolist(),
        "right": tree.children_right.clip(0).tolist(),
        "feature": tree.feature.clip(0).tolist(),
        "threshold": tree.threshold.clip(-_LARGEST, _LARGEST).tolist(),
        "missing_left": ((tree.missing_go_to_left != 0) & (tree.children_left > 0)).tolist(),
        "cover": tree.weighted_n_node_samples.tolist(),
        "values": values[tree.children_left < 0].ravel().tolist(),
    }


def _histogram_tree(predictor: Any, output: int) -> _Tree:
    nodes = predictor.nodes
    categories = {}
    for node in np.flatnonzero(nodes["is_categorical"]).tolist():
        words = predictor.raw_left_cat_bitsets[nodes["bitset_idx"][node]].astype("<u4")
        categories[node] = np.flatnonzero(np.unpackbits(words.view("uint8"), bitorder="little")).tolist()
    return {
        "output": output,
        "width": 1,
        "left": nodes["left"].tolist(),
        "right": nodes["right"].tolist(),
        "feature": nodes["feature_idx"].tolist(),
        "threshold": nodes["num_threshold"].clip(-_LARGEST, _LARGEST).tolist(),
        "missing_left": (nodes["missing_go_to_left"] != 0).tolist(),
        "cover": nodes["count"].tolist(),
        "values": nodes["value"][nodes["is_leaf"] != 0].tolist(),
        "categories": categories,
    }


def _forest(columns: list[Column], trees: list[_Tree], start: list[float], divisor: int = 1) -> list[Column]:
    def splits() -> Iterator[tuple[int, float]]:
        for tree in trees:
            nodes = zip(tree["left"], tree["feature"], tree["threshold"], strict=True)
            yield from ((feature, threshold) for left, feature, threshold in nodes if left)

    arguments = {"start": start, "divisor": divisor, "trees": trees}
    return columns[0].graph.estimator("forest", arguments, columns, splits)

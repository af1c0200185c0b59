"""Estimators that contain other estimators."""

from __future__ import annotations

from typing import Any

import numpy as np
from sklearn.calibration import CalibratedClassifierCV
from sklearn.compose import TransformedTargetRegressor
from sklearn.ensemble import StackingRegressor, VotingClassifier
from sklearn.frozen import FrozenEstimator
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.model_selection import (
    FixedThresholdClassifier,
    GridSearchCV,
    RandomizedSearchCV,
    TunedThresholdClassifierCV,
)
from sklearn.multiclass import OneVsRestClassifier
from sklearn.multioutput import MultiOutputClassifier, MultiOutputRegressor

from ..case import Case
from .boosting import lgb_classifier, lgb_regressor, xgb_classifier, xgb_regressor
from .estimators import forest_classifier, forest_regressor, hist_classifier
from .pipelines import standard


def _calibrated_later(x: Any, y: Any) -> Any:
    fitted = standard(lgb_classifier()).fit(x[:200], y[:200])
    return CalibratedClassifierCV(FrozenEstimator(fitted)).fit(x[200:], y[200:])


WRAPPERS = {
    "grid-search": Case(
        GridSearchCV(standard(xgb_classifier()), {"xgbclassifier__max_depth": [2, 3]}, cv=2),
        "mixed gaps",
        "0/1",
    ),
    "random-search": Case(
        RandomizedSearchCV(lgb_regressor(), {"num_leaves": [3, 5, 7]}, n_iter=2, cv=2, random_state=0),
        "gaps",
        "price",
    ),
    "calibrated-sigmoid": Case(CalibratedClassifierCV(xgb_classifier(), cv=2), "gaps", "0/1"),
    "calibrated-isotonic": Case(
        CalibratedClassifierCV(forest_classifier(), method="isotonic", cv=2), "numbers", "grades"
    ),
    "calibrated-frozen": Case(_calibrated_later, "mixed gaps", "churn/stay"),
    "fixed-threshold": Case(
        standard(FixedThresholdClassifier(xgb_classifier(), threshold=0.3)),
        "mixed",
        "0/1",
        has_threshold=True,
    ),
    "tuned-threshold": Case(
        TunedThresholdClassifierCV(hist_classifier(), cv=2, thresholds=5),
        "gaps",
        "churn/stay",
        has_threshold=True,
    ),
    "log-target": Case(
        TransformedTargetRegressor(xgb_regressor(), func=np.log1p, inverse_func=np.expm1), "numbers", "price"
    ),
    "voting": Case(
        VotingClassifier([("a", lgb_classifier()), ("b", LogisticRegression())], voting="soft"),
        "small",
        "grades",
    ),
    "stacking": Case(StackingRegressor([("a", forest_regressor()), ("b", Ridge())], cv=2), "small", "number"),
    "one-vs-rest": Case(OneVsRestClassifier(LogisticRegression()), "small", "1/2/3"),
    "multi-output-regressor": Case(MultiOutputRegressor(lgb_regressor()), "gaps", "two numbers"),
    "multi-output-classifier": Case(MultiOutputClassifier(forest_classifier()), "numbers", "multilabel"),
}

"""Records LightGBM and scikit-learn scores on synthetic datasets that the tests regenerate.

Run once by hand in a virtual environment outside the tree:
    pip install lightgbm numpy scikit-learn && python peers.py
Versions used for the committed files: lightgbm 4.7.0, numpy 2.4.6, scikit-learn 1.9.1.
"""

import json
import pathlib

import lightgbm as lgb
import numpy as np
from sklearn.calibration import CalibratedClassifierCV
from sklearn.frozen import FrozenEstimator
from sklearn.metrics import brier_score_loss, log_loss, ndcg_score

HERE = pathlib.Path(__file__).parent
SETTINGS = {"num_leaves": 15, "n_estimators": 60, "verbosity": -1, "n_jobs": 1, "deterministic": True}


def chance(seeds):
    """The numbers of `chance` in ml/tests/boosting.rs."""
    value = (seeds.astype(np.uint64) + np.uint64(1)) * np.uint64(0x9E3779B97F4A7C15)
    for _ in range(3):
        value = (value ^ (value >> np.uint64(31))) * np.uint64(0xBF58476D1CE4E5B9)
    return (value >> np.uint64(11)).astype(np.float64) / 2.0**53


def random_columns(rows):
    """Four columns, and one of luck."""
    number = np.arange(rows, dtype=np.uint64) << np.uint64(4)
    return [chance(number | np.uint64(column)) for column in range(5)]


def ranking():
    a, b, c, d, noise = random_columns(8000)
    labels = np.minimum(4.0, np.floor(4.0 * a * b + (c > 0.6) + 0.7 * noise))
    columns, learnt = np.column_stack([a, b, c, d]), 6000
    model = lgb.LGBMRanker(**SETTINGS)
    model.fit(columns[:learnt], labels[:learnt], group=[20] * (learnt // 20))
    scores = model.predict(columns[learnt:]).reshape(-1, 20)
    gains = 2.0 ** labels[learnt:].reshape(-1, 20) - 1.0
    return ndcg_score(gains, scores, k=10)


def classes():
    a, b, c, d, noise = random_columns(8000)
    labels = np.floor(3.0 * a * b + (c > 0.6) + 0.7 * noise).astype(int)
    columns, learnt = np.column_stack([a, b, c, d]), 6000
    model = lgb.LGBMClassifier(**SETTINGS)
    model.fit(columns[:learnt], labels[:learnt])
    return log_loss(labels[learnt:], model.predict_proba(columns[learnt:]))


def calibrated():
    """The Brier scores of overconfident trees, before and after calibration on the last tenth of the rows."""
    a, b, c, d, noise = random_columns(8000)
    labels = (2.0 * a * b + 0.4 * (c > 0.6) + 1.2 * noise > 1.2).astype(int)
    columns, learnt, fitted = np.column_stack([a, b, c, d]), 5400, 6000
    model = lgb.LGBMClassifier(**{**SETTINGS, "num_leaves": 63, "n_estimators": 200})
    model.fit(columns[:learnt], labels[:learnt])
    brier = {"none": brier_score_loss(labels[fitted:], model.predict_proba(columns[fitted:])[:, 1])}
    for method in ["sigmoid", "isotonic"]:
        better = CalibratedClassifierCV(FrozenEstimator(model), method=method)
        better.fit(columns[learnt:fitted], labels[learnt:fitted])
        brier[method] = brier_score_loss(labels[fitted:], better.predict_proba(columns[fitted:])[:, 1])
    return brier


found = {"ndcg": ranking(), "log_loss": classes(), "brier": calibrated()}
(HERE / "peers.json").write_text(json.dumps(found) + "\n")

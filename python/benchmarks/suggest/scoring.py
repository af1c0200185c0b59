"""Scores a set of features with LightGBM on the test period, and compares two sets."""

from __future__ import annotations

import lightgbm
import numpy as np
import pandas as pd
from sklearn.metrics import roc_auc_score

from .tasks import Task

RESAMPLES = 500


def predict(task: Task, events: pd.DataFrame, features: pd.DataFrame) -> pd.Series:
    """Trains LightGBM on the labels known before the test period. Both frames are by event ID."""
    labeled = events[events["label"].notna()]
    training = labeled[labeled[task.known["label"]] < task.periods[1]]
    test = labeled.index[labeled["ts"] >= task.periods[1]]
    if features.columns.empty:
        return pd.Series(0.5, test)
    inputs = pd.DataFrame(
        {
            f"f{position}": values.astype(float)
            if pd.api.types.is_numeric_dtype(values)
            else values.astype("category")
            for position, (_, values) in enumerate(features.items())
        }
    )
    model = lightgbm.LGBMClassifier(n_jobs=1, random_state=0, verbose=-1)
    model.fit(inputs.loc[training.index], training["label"].astype(bool))
    return pd.Series(np.asarray(model.predict_proba(inputs.loc[test]))[:, 1], test)


def auc(events: pd.DataFrame, scores: pd.Series) -> float:
    """The area under the ROC curve."""
    return float(roc_auc_score(events.loc[scores.index, "label"].astype(bool), scores))


def paired_interval(task: Task, events: pd.DataFrame, ours: pd.Series, theirs: pd.Series) -> list[float]:
    """The 95% interval of the difference in AUC, from a bootstrap over blocks of time."""
    test = events.loc[ours.index]
    blocks, starts = pd.factorize(test["ts"].dt.floor(task.block))
    labels, count = test["label"].to_numpy(bool), len(starts)
    draws = np.random.default_rng(0).multinomial(count, np.full(count, 1 / count), RESAMPLES)
    differences = [
        roc_auc_score(labels, ours, sample_weight=draw[blocks])
        - roc_auc_score(labels, theirs, sample_weight=draw[blocks])
        for draw in draws
    ]
    return [float(it) for it in np.quantile(differences, [0.025, 0.975])]

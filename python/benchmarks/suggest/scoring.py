"""Scores a set of features with LightGBM on the test period, and compares two sets."""

from __future__ import annotations

import lightgbm
import numpy as np
import numpy.typing as npt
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

    def wins(scores: pd.Series) -> npt.NDArray[np.float64]:
        """By the blocks of a negative and a positive example, the well-ordered pairs. Ties count half."""
        values, rows = scores.to_numpy(), []
        for block in range(count):
            negatives = np.sort(values[~labels & (blocks == block)])
            below = np.searchsorted(negatives, values, "left") + np.searchsorted(negatives, values, "right")
            rows.append(np.bincount(blocks, below * labels / 2))
        return np.array(rows)

    pairs = (draws @ np.bincount(blocks, labels)) * (draws @ np.bincount(blocks, ~labels))
    differences = (draws @ (wins(ours) - wins(theirs)) * draws).sum(1) / pairs
    return [float(it) for it in np.quantile(differences, [0.025, 0.975])]

"""The two policies that the loop is compared with, in LightGBM. Each returns a prediction per served row."""

from __future__ import annotations

import lightgbm
import numpy as np
import pandas as pd

from .scenarios import HYPERPARAMETERS, Scenario
from .settings import LOOKBACK_DAYS

WEEK_DAYS = 7


def never_retrain(scenario: Scenario) -> pd.Series:
    """The first model serves the whole period."""
    return _train_and_serve(scenario, scenario.days.start, scenario.days.stop)


def retrain_weekly(scenario: Scenario) -> pd.Series:
    """A new model serves each week, without a holdout or a gate."""
    weeks = [_train_and_serve(scenario, day, day + WEEK_DAYS) for day in scenario.days[::WEEK_DAYS]]
    predictions: pd.Series = pd.concat(weeks)
    return predictions


def _train_and_serve(scenario: Scenario, since: int, until: int) -> pd.Series:
    """Trains on the labels that have arrived when the day `since` starts."""
    cutoff = scenario.labeled_until(since)
    training = scenario.between(cutoff - LOOKBACK_DAYS, cutoff)
    model = lightgbm.LGBMClassifier(n_jobs=1, verbose=-1)
    model.set_params(**HYPERPARAMETERS)
    model.fit(training[scenario.inputs], training["label"])
    served = scenario.between(since, until)
    probabilities = np.asarray(model.predict_proba(served[scenario.inputs]))
    return pd.Series(probabilities[:, 1], index=served.index)

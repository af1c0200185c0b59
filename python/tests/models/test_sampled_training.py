"""Models and metrics from a training set with negative sampling describe the rows before sampling."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest
from sklearn import metrics

import covey

ROWS = 40_000


def test_metrics_match_scikit_learn_with_sample_weights(client: covey.Client) -> None:
    random = np.random.default_rng(0)
    level = random.integers(0, 3, ROWS)
    rows = pd.DataFrame(
        {
            "level": level.astype(float),
            "bad": random.random(ROWS) < np.array([0.02, 0.1, 0.3])[level],
            "event_time": pd.date_range("2026-01-01", periods=ROWS, freq="s", tz="UTC"),
        }
    )
    client.apply(covey.FeatureService(name="thinned", request={"level": "float64"}))
    sampling = covey.NegativeSampling(0.4)
    dataset = client.build_dataset(
        "thinned", rows, service="thinned", label="bad", negative_sampling=sampling
    )
    sample = dataset.arrow.to_pandas()
    learned = sample.iloc[: len(sample) - int(0.25 * len(sample) + 0.5)]
    # The trees converge to the weighted rate of each level.
    rates = learned.groupby("level").bad.sum() / learned.groupby("level").sample_weight.sum()

    def check(actual: dict[str, float], part: pd.DataFrame) -> None:
        scored, weights = (part.bad, part.level.map(rates)), part.sample_weight
        expected = {
            "rows": len(part),
            "positive_share": np.average(part.bad, weights=weights),
            "log_loss": metrics.log_loss(*scored, sample_weight=weights),
            "auc": metrics.roc_auc_score(*scored, sample_weight=weights),
            "average_precision": metrics.average_precision_score(*scored, sample_weight=weights),
        }
        assert {name: actual[name] for name in expected} == pytest.approx(expected, abs=1e-4)

    # Naming the column must not apply the weights twice.
    for column in (None, "sample_weight"):
        trained = client.train(
            dataset,
            algorithm="gradient_boosting",
            model="thinned",
            holdout_fraction=0.25,
            weight_column=column,
        )
        check(trained.holdout_metrics, sample.iloc[len(learned) :])
    with pytest.warns(UserWarning, match="in-sample"):
        check(client.evaluate(trained, dataset).metrics, sample)
    with pytest.raises(covey.InvalidError, match="negative sampling"):
        client.train(dataset, algorithm="naive_bayes", model="thinned")

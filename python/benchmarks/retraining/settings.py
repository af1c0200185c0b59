"""The loop's settings, which docs/guides/retraining-pipelines.md recommends. Tune them on `tuning` only."""

from __future__ import annotations

import covey

from .scenarios import HYPERPARAMETERS, Scenario

ALGORITHM = "gradient_boosting"
ALIAS = "champion"
LOOKBACK_DAYS = 56
SCHEDULE_DAYS = 7


def pipeline(scenario: Scenario) -> covey.Pipeline:
    """The pipeline, without its schedule: that follows the wall clock, so the replay starts its runs."""
    return covey.Pipeline(
        scenario.name,
        model=scenario.name,
        alias=ALIAS,
        dataset=scenario.name,
        algorithm=ALGORITHM,
        parameters=HYPERPARAMETERS,
        lookback=f"{LOOKBACK_DAYS}d",
        holdout="7d",
        gate=covey.Gate("log_loss"),
        label_maturity=f"{scenario.label_delay_days}d",
        cooldown="0s",
        deployment=scenario.name,
        skip_faults=True,
    )


def monitor(scenario: Scenario) -> covey.Monitor:
    """A daily monitor with default thresholds, whose alerts start the pipeline."""
    return covey.Monitor(scenario.name, deployment=scenario.name, window="1d", pipeline=scenario.name)

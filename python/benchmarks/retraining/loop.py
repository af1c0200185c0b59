"""Replays a scenario, day by day, through a node's deployment, monitor and pipeline."""

from __future__ import annotations

import sys
from collections import Counter
from dataclasses import dataclass

import pandas as pd

import covey

from . import runs, settings
from .scenarios import HYPERPARAMETERS, Scenario


@dataclass(frozen=True)
class Replay:
    """The deployment's prediction for each served row, and the numbers of alerts and runs."""

    predictions: pd.Series
    counts: dict[str, int]


def replay(client: covey.Client, scenario: Scenario, *, has_schedule: bool) -> Replay:
    """Serves all days. Labels arrive and runs take place at midnight."""
    _define_features(client, scenario)
    _deploy_first_model(client, scenario)
    predictions = [_predict(client, scenario, scenario.days.start)]
    for day in scenario.days[1:]:
        _deliver_labels(client, scenario, day)
        _close_drift_window(client, scenario)
        if has_schedule and day in scenario.days[:: settings.SCHEDULE_DAYS]:
            _run_on_schedule(client, scenario, day)
        predictions.append(_predict(client, scenario, day))
    _report_failures(client, scenario.name)
    return Replay(pd.concat(predictions), _counts(client, scenario.name))


def _define_features(client: covey.Client, scenario: Scenario) -> None:
    """The inputs come with the request, and the view holds the labeled examples."""
    name = scenario.name
    types = {it: "string" if scenario.rows[it].dtype == "category" else "float64" for it in scenario.inputs}
    inputs = [covey.Column(column, kind, nullable=True) for column, kind in types.items()]
    client.apply(
        covey.Entity(name, {"entity": "string"}),
        covey.FeatureView(
            name, name, [*inputs, covey.Column("id", "int64"), covey.Column("label", "float64")]
        ),
        covey.FeatureService(name, request=types),
    )


def _deploy_first_model(client: covey.Client, scenario: Scenario) -> None:
    name = scenario.name
    until = scenario.labeled_until(scenario.days.start)
    since = until - settings.LOOKBACK_DAYS
    _push(client, scenario, since, until)
    spine = covey.Spine(name, since=scenario.start_of(since), until=scenario.start_of(until), keep_ties=True)
    client.apply(covey.Dataset(name, name, spine, label="label"))
    client.train(
        name,
        algorithm=settings.ALGORITHM,
        parameters=HYPERPARAMETERS,
        model=name,
        alias=settings.ALIAS,
        progress=False,
    )
    deployment = covey.Deployment(name, name, alias=settings.ALIAS)
    client.apply(deployment, settings.pipeline(scenario), settings.monitor(scenario))


def _push(client: covey.Client, scenario: Scenario, since: int, until: int) -> None:
    examples = scenario.between(since, until)
    if not examples.empty:
        client.push(scenario.name, examples.drop(columns="day").reset_index(drop=True), strict=True)


def _predict(client: covey.Client, scenario: Scenario, day: int) -> pd.Series:
    rows = scenario.between(day, day + 1)
    if rows.empty:
        return pd.Series(dtype="float64")
    served = client.predict(scenario.name, rows[["event_time", *scenario.inputs]]).to_pandas()
    return pd.Series(served["prediction"].to_numpy(), index=rows.index)


def _deliver_labels(client: covey.Client, scenario: Scenario, day: int) -> None:
    until = scenario.labeled_until(day)
    _push(client, scenario, until - 1, until)
    runs.settle(client, scenario.name)


def _close_drift_window(client: covey.Client, scenario: Scenario) -> None:
    client.drift(scenario.name, flush=True, limit=1)
    runs.settle(client, scenario.name)


def _run_on_schedule(client: covey.Client, scenario: Scenario, day: int) -> None:
    """Like a schedule, starts no run if drift has started one as of the same time."""
    due = scenario.start_of(day)
    if any(run["as_of"] >= due for run in runs.trainings(client, scenario.name)):
        return
    client.start_pipeline(scenario.name, as_of=due, reason="replayed schedule")
    runs.settle(client, scenario.name)


def _report_failures(client: covey.Client, name: str) -> None:
    for run in client.pipeline_runs(name):
        if run["stage"] == "failed":
            print(f"{name}: run {run['number']} failed: {run['reason']}", file=sys.stderr)


def _counts(client: covey.Client, name: str) -> dict[str, int]:
    history = client.pipeline_runs(name)
    causes = Counter(run["cause"] for run in history)
    stages = Counter(run["stage"] for run in history)
    return {
        "alerts": len(client.drift_alerts(name)),
        "drift_runs": causes["drift"],
        "scheduled_runs": causes["user"],
        "retests": causes["retest"],
        "promotions": stages["promoted"],
        "failed_runs": stages["failed"],
    }

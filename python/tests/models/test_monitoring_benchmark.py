"""A small run of the monitoring benchmark on tuning data, and checks of its features and intervals."""

from __future__ import annotations

import duckdb
import numpy as np
import pandas as pd
import pytest
from monitoring import alerts, rates, scenarios, traffic

import covey


def test_rolling_features_see_only_values_known_before_the_event() -> None:
    random = np.random.default_rng(0)
    events = pd.DataFrame(random.integers(8, size=(200, 3)), columns=["key", "value", "delay"])
    events["ts"] = pd.to_datetime(3600 * random.integers(100, size=200), unit="s")
    events["known"] = events["ts"] + pd.to_timedelta(events["delay"], unit="h")
    query = """SELECT count(b.value), avg(b.value) FROM events a LEFT JOIN events b
        ON a.key = b.key AND b.known < a.ts AND b.known >= a.ts - INTERVAL 9 HOUR
        GROUP BY a.id ORDER BY a.id"""
    expected = duckdb.connect().register("events", events.reset_index(names="id")).execute(query).df()
    np.testing.assert_allclose(
        np.column_stack(traffic.rolling(events, "key", "value", "known", "9h")), expected
    )


def test_intervals_are_binomial_for_single_days_and_wider_for_blocks_of_similar_days() -> None:
    outcomes = pd.Series(np.arange(400) // 50 % 2)
    assert rates.rate(outcomes, block_days=1)["interval"] == pytest.approx([0.451, 0.549], abs=0.006)
    assert rates.rate(outcomes, block_days=28)["interval"][0] < 0.35


def test_the_report_has_200_rollouts_per_kind_on_weeks_after_the_tuning_data() -> None:
    tuning, report = scenarios.SPLITS["tuning"], scenarios.SPLITS["report"]
    assert max(*tuning.monitored, *tuning.rollouts) < min(*report.monitored, *report.rollouts)
    assert scenarios.rollouts(report)["kind"].value_counts().min() >= 200


def test_real_days_alert_with_a_unit_change_and_rarely_without(client: covey.Client) -> None:
    fold = next(scenarios.folds(traffic.flights().iloc[::2], scenarios.Split(range(2, 11), range(0))))
    days = alerts.replay(client, "flights", fold, alerts.windows(fold, ["times_100"]))
    found = alerts.alert_rates(days, days["alert"])
    assert found["false_alarm_rate"]["trials"] == found["alert_rate"]["trials"] == 28
    assert found["false_alarm_rate"]["value"] <= 0.15
    assert found["alert_rate"]["value"] >= 0.9

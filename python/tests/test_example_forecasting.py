"""Runs the small version of the forecasting example."""

from __future__ import annotations

import runpy
from datetime import date
from pathlib import Path

from manual import ROOT

import covey


def test_ridership_is_backtested_forecast_and_monitored(tmp_path: Path) -> None:
    script = runpy.run_path(str(ROOT / "examples" / "forecasting" / "run.py"))
    with covey.start(tmp_path / "node", timeout=120) as client:
        results = script["run"](client, small=True)
    assert results.backtest.overall["rows"] == 2 * 7
    assert results.backtest.overall["wape"] < 0.2

    week = results.forecast.to_pylist()
    assert [day["forecasts__target_time"].date() for day in week] == [
        date(2016, 8, 15 + it) for it in range(7)
    ]
    assert all(day["forecasts__p10"] <= day["forecasts__prediction"] <= day["forecasts__p90"] for day in week)
    tuesday, sunday = week[1]["forecasts__prediction"], week[6]["forecasts__prediction"]
    assert 4_000 < tuesday < 6_500
    assert sunday < 0.7 * tuesday

    errors = [row["value"] for row in results.quality if row["metric"] == "mae"]
    assert len(errors) >= 4
    assert max(errors) < 500
    assert "last_week" in results.drift["feature"].to_pylist()

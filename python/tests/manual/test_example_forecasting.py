"""Runs the small version of the forecasting example."""

from __future__ import annotations

from datetime import date
from pathlib import Path

from support.example_scripts import run_example


def test_ridership_is_backtested_forecast_and_monitored(tmp_path: Path) -> None:
    with run_example("forecasting", tmp_path, "--small") as results:
        (tmp_path / "rides.yaml").write_text(results.endpoint.to_yaml())
        changes = results.client.plan(tmp_path / "rides.yaml")
        results.endpoint.delete()
        results.ridership.delete()
        assert results.client.list("entity").to_pylist() == []
    assert {it.kind for it in changes if it.action != "unchanged"} == {"Training"}
    assert results.backtest.overall["rows"] == 2 * 7
    assert results.backtest.overall["wape"] < 0.2

    week = results.forecast.to_pylist()
    for name in ("target_time", "p10", "prediction", "p90"):
        assert results.stored[f"rides_forecasts__{name}"].to_pylist() == [day[name] for day in week]
    assert [day["target_time"].date() for day in week] == [date(2016, 8, 15 + it) for it in range(7)]
    assert all(day["p10"] <= day["prediction"] <= day["p90"] for day in week)
    tuesday, sunday = week[1]["prediction"], week[6]["prediction"]
    assert 4_000 < tuesday < 6_500
    assert sunday < 0.7 * tuesday

    errors = [row["value"] for row in results.quality if row["metric"] == "mae"]
    assert len(errors) >= 4
    assert max(errors) < 500
    assert "last_week" in results.drift["feature"].to_pylist()

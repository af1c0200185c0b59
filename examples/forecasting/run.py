"""Forecasts a week of train ridership, with a backtest, a nightly schedule and monitoring."""
# ruff: noqa: T201 (prints its results)

import sys
from pathlib import Path
from typing import Any

import pandas as pd

import covey

frame, folds = pd.read_parquet(Path(__file__).parent / "data" / "ridership.parquet"), 4
if "--small" in sys.argv:
    frame, folds = frame[frame.station.isin(["Austin", "Belmont"]) & (frame.event_time >= "2016-01-04")], 1

client = covey.start("forecasting-data")
ridership = client.events("ridership", frame, id=["station", "event_time"], time="event_time")
station = ridership.by("station")
rides, target = station["rides"], covey.target_time
features = [rides.lag("7d").alias("last_week"), rides.lag("14d"), rides.sum("1d"), rides.mean("7d")]
features += [rides.mean("28d"), covey.horizon, target.weekday(), target.day_of_year()]

week: dict[str, Any] = {"label": "rides", "period": "1d", "horizons": 7}
data = station.training_set(features, **week, every="2d", until="2016-07-18")
parameters = {"objective": "regression_l1", "n_estimators": 50}
backtest = data.backtest(folds=folds, step="28d", quantiles=[0.1, 0.9], parameters=parameters)
model = data.train(quantiles=[0.1, 0.9], holdout_fraction=0)
endpoint = model.deploy("rides", schedule="0 2 * * *", monitor={"window": "7d", "rows_min": 50})

# The data ends on 14 August 2016, so run the nightly forecast once as of the next day.
client.start_pipeline("rides_forecasts", as_of="2016-08-15T02:00:00Z")
client.wait_for_pipeline("rides_forecasts")
stored = client.features("rides_forecasts", {"station": "Belmont", "horizon": range(1, 8)})

# Replay the last four weeks as requests, and report the actual counts.
later = station.training_set(features, **week, since="2016-07-18", name="later_weeks")
endpoint.score(later)
endpoint.label(later)
quality, drift = endpoint.performance(metrics="mae"), endpoint.drift()
forecast = endpoint.forecast({"station": "Belmont"}, time="2016-08-15")
print(backtest, forecast, quality, drift, sep="\n\n")

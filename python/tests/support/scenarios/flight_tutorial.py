"""The input files of a small flight delay model."""

from __future__ import annotations

import lightgbm
import numpy as np
import pandas as pd

from support.manual import Shell

WEB_UI = "docs/operations/web-ui.md"
DEFINITIONS = """\
kind: Entity
name: origin
join_keys:
  - {name: origin, type: string}
---
kind: Entity
name: flight
join_keys:
  - {name: flight_id, type: string}
---
kind: FeatureView
name: origin_departures
entity: origin
ttl: 24h
columns:
  - {name: dep_delay, type: float64, min: -180, max: 3000}
aggregates:
  - {column: dep_delay, function: mean, window: 3h}
---
kind: FeatureView  # labels, one row per flight
name: flight_outcomes
entity: flight
columns:
  - {name: origin, type: string}
  - {name: late, type: bool}
---
kind: FeatureService
name: delays
views:
  - {view: origin_departures, features: [dep_delay_mean_3h]}
"""


def write_flights(shell: Shell) -> None:
    """Writes multi-hour delays, correlated flight outcomes, their definitions and a model."""
    times = pd.date_range("2013-01-01", "2013-07-02", freq="2h", tz="UTC")
    delays = 20 * np.sin(np.arange(len(times)) / 9) + 10
    rows = pd.DataFrame({"origin": "JFK", "event_time": times, "dep_delay": delays})
    rows.to_csv(shell.directory / "rows.csv", index=False)
    late = delays + np.random.default_rng(1).normal(0, 5, len(times)) > 15
    flights = rows.assign(flight_id=rows.index.astype(str), late=late, event_time=times + pd.Timedelta("1h"))
    flights.drop(columns="dep_delay").to_csv(shell.directory / "outcomes.csv", index=False)
    inputs = pd.DataFrame({"origin_departures__dep_delay_mean_3h": delays})
    model = lightgbm.train({"objective": "binary", "verbose": -1}, lightgbm.Dataset(inputs, late), 5)
    model.save_model(shell.directory / "model.txt")
    shell.write("definitions.yaml", DEFINITIONS)

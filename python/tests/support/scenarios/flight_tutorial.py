"""The input files of the three-node tutorial."""

from __future__ import annotations

import lightgbm
import numpy as np
import pandas as pd

from support.manual import Shell, block

TOUR, WEB_UI = "docs/getting-started/three-node-cluster.md", "docs/operations/web-ui.md"


def write_flights(shell: Shell) -> None:
    """Writes the tutorial's files: multi-hour delays, correlated flight outcomes and a model."""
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
    shell.write("definitions.yaml", block(TOUR, "yaml", "kind: Entity"))

"""Forecasts a week of train ridership in a local node: backtest, scheduled forecast and monitoring."""

from __future__ import annotations

import argparse
import subprocess
import tempfile
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path

import pyarrow.parquet as pq

import covey
from covey.frame import Frame
from covey.node import find_binary

HERE = Path(__file__).parent
# The data ends on the day before.
TODAY = "2016-08-15"
SMALL = [
    ("station", "in", ["Austin", "Belmont"]),
    ("event_time", ">=", datetime(2016, 1, 4, tzinfo=timezone.utc)),
]


@dataclass(frozen=True)
class Results:
    """What the example prints."""

    backtest: covey.Backtest
    # The stored forecast of one station.
    forecast: Frame
    quality: Frame
    drift: Frame


def apply(client: covey.Client, file: str) -> None:
    """Runs `covey apply` on one of the YAML files."""
    if client.node is None:
        raise ValueError("the client has no local node")
    command = [find_binary(), "--endpoint", client.node.endpoint, "apply", "-f", str(HERE / file)]
    subprocess.run(command, check=True)  # noqa: S603 (own binary)


def run(client: covey.Client, *, small: bool) -> Results:
    """Runs every stage on an empty node."""
    apply(client, "features.yaml")
    client.push(
        "ridership", pq.read_table(HERE / "data" / "ridership.parquet", filters=SMALL if small else None)
    )

    apply(client, "training.yaml")
    backtest = client.backtest(
        "ridership",
        folds=1 if small else 4,
        step="28d",
        quantiles=[0.1, 0.9],
        parameters={"objective": "regression_l1", "n_estimators": 30 if small else 100},
        exclude=["target_time"],
    )

    apply(client, "serving.yaml")
    client.start_pipeline("nightly_forecast", as_of=f"{TODAY}T02:00:00Z")
    client.wait_for_pipeline("nightly_forecast")
    forecast = client.features("forecasts", [{"station": "Belmont", "horizon": day} for day in range(1, 8)])

    later = client.dataset("later_weeks")
    client.predict("ridership", later.arrow, ids=range(len(later)))
    drift = client.drift("ridership", flush=True)
    client.label("ridership", range(len(later)), later["rides"])
    return Results(backtest, forecast, client.performance("ridership", metrics="mae", flush=True), drift)


def main() -> None:
    """Starts a temporary node, and prints the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--small", action="store_true", help="use two stations, one year and one fold")
    small = parser.parse_args().small
    with tempfile.TemporaryDirectory() as directory, covey.start(directory) as client:
        results = run(client, small=small)
    for title, table in vars(results).items():
        print(f"\n{title}\n{table}")  # noqa: T201 (the output of the example)


if __name__ == "__main__":
    main()

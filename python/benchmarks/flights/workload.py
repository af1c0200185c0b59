"""The events, the features and the model that both systems compute."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import polars as pl

SOURCE = Path(__file__).parents[3] / "examples/flights/data/flights.parquet"
# The flights of 2013 that have a tail number.
YEAR_ROWS = 334_264
MINUTE, HOUR, DAY = 60, 3_600, 86_400
KEYS = ("tailnum", "origin", "carrier")
CATEGORIES = ["carrier", "origin", "dest"]
REQUEST = dict.fromkeys(CATEGORIES, "string") | {"distance": "float64", "hour": "int64"}
LABEL, LATE_MINUTES, HOLDOUT_FRACTION = "late", 15, 0.1
# Covey and LightGBM both accept these names.
PARAMETERS = {
    "n_estimators": 100,
    "num_leaves": 63,
    "learning_rate": 0.1,
    "min_child_samples": 20,
    "min_child_weight": 1,
    "reg_lambda": 1,
}


class Window(NamedTuple):
    """An aggregate of the departure delay. Its length and Covey's default step are in seconds."""

    key: str
    function: str
    length: int
    step: int

    @property
    def name(self) -> str:
        """The name in its view."""
        return f"{self.function}_{self.length // HOUR}h"

    @property
    def feature(self) -> str:
        """The name in a training set."""
        return f"by_{self.key}__{self.name}"


WINDOWS = (
    Window("tailnum", "count", DAY, HOUR),
    Window("tailnum", "sum", 7 * DAY, HOUR),
    Window("tailnum", "mean", 30 * DAY, DAY),
    Window("origin", "count", HOUR, 5 * MINUTE),
    Window("origin", "mean", 3 * HOUR, 5 * MINUTE),
    Window("carrier", "mean", DAY, HOUR),
    Window("carrier", "mean", 30 * DAY, DAY),
)
FEATURES = [*REQUEST, *(window.feature for window in WINDOWS)]
EXAMPLE_COLUMNS = ["event_time", "tailnum", LABEL, *FEATURES]


def write_events(file: Path, rows: int) -> None:
    """Writes flights in time order, and repeats the year until there are enough."""
    flights = pl.read_parquet(SOURCE).drop_nulls("tailnum").cast({"distance": pl.Float64})
    year = flights.select(
        "tailnum",
        *REQUEST,
        pl.col("dep_delay").cast(pl.Float64),
        (pl.col("arr_delay") > LATE_MINUTES).fill_null(True).alias(LABEL),
        event_time=pl.col("time_hour") + pl.duration(minutes="minute"),
    ).sort("event_time", maintain_order=True)
    shifts = (pl.duration(days=365 * number) for number in range(-(-rows // len(year))))
    events = pl.concat(year.with_columns(pl.col("event_time") + shift) for shift in shifts)
    events.head(rows).write_parquet(file)

"""The events and the features that Covey and its peers compute."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import polars as pl
from flights import workload as flights
from flights.workload import DAY, HOUR, MINUTE, Window

ID, TIME = "id", "event_time"
LATE_SHARE, DELAY_SECONDS_MAX = 0.05, HOUR
CARDS, MERCHANTS, DEVICES = 200_000, 5_000, 100_000
PAYMENTS_PER_SECOND, FIRST_PAYMENT = 1, np.datetime64("2025-01-01", "us")


@dataclass(frozen=True)
class Workload:
    """Events with three keys. Each key has two windows over `column`, whose values are whole numbers."""

    name: str
    generate: Callable[[Path, int], pl.DataFrame]
    keys: tuple[str, str, str]
    column: str
    label: str
    numbers: tuple[str, ...]
    categories: tuple[str, ...]

    @property
    def windows(self) -> list[Window]:
        """A daily sum and an hourly count for each key."""
        shapes = (("sum", DAY, HOUR), ("count", HOUR, 5 * MINUTE))
        return [Window(key, *shape) for key in self.keys for shape in shapes]

    @property
    def extra_window(self) -> Window:
        """The window that a second training set adds."""
        return Window(self.keys[0], "mean", 30 * DAY, DAY)

    def events(self, directory: Path, rows: int) -> pl.DataFrame:
        """The events in the order of their arrival. Some arrive up to an hour late."""
        events = self.generate(directory, rows).with_row_index(ID).cast({ID: pl.Int64})
        random = np.random.default_rng(0)
        delays = (random.random(rows) < LATE_SHARE) * random.integers(1, DELAY_SECONDS_MAX, rows)
        arrivals = events[TIME].dt.epoch("s").to_numpy() + delays
        return events[np.argsort(arrivals, kind="stable")]


def _flights(directory: Path, rows: int) -> pl.DataFrame:
    file = directory / "flights.parquet"
    flights.write_events(file, rows)
    # The repeated years end in the past.
    years = rows // flights.YEAR_ROWS
    return pl.read_parquet(file).with_columns(pl.col(TIME) - pl.duration(days=365 * years))


def _payments(_: Path, rows: int) -> pl.DataFrame:
    """The card of rank r pays about 1/r times as often as the first."""
    random = np.random.default_rng(1)

    def skewed(prefix: str, count: int) -> pl.Series:
        ranks = np.exp(random.random(rows) * np.log(count)).astype(np.int64)
        return prefix + pl.Series(ranks).cast(pl.String)

    amounts = np.round(random.lognormal(7, 1, rows))
    seconds = np.sort(random.integers(0, rows // PAYMENTS_PER_SECOND, rows))
    payments = {
        "card": skewed("card-", CARDS),
        "merchant": skewed("merchant-", MERCHANTS),
        "device": skewed("device-", DEVICES),
        "cents": amounts,
        "fraud": random.random(rows) < amounts / (amounts + 20_000),
        TIME: FIRST_PAYMENT + seconds.astype("timedelta64[s]"),
    }
    return pl.DataFrame(payments).with_columns(pl.col(TIME).dt.replace_time_zone("UTC"))


FLIGHTS = Workload(
    "flights", _flights, flights.KEYS, "dep_delay", flights.LABEL, ("distance", "hour"), ("carrier", "dest")
)
PAYMENTS = Workload("payments", _payments, ("card", "merchant", "device"), "cents", "fraud", ("cents",), ())
WORKLOADS = {it.name: it for it in (FLIGHTS, PAYMENTS)}

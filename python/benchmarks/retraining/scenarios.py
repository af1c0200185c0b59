"""The periods, samples and model of the replays. They were fixed before the loop's settings were tuned."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pandas as pd

from .traffic import DATASETS

ROWS_PER_YEAR_MAX = 300 * 365
# The rolling inputs are incomplete before this day.
FIRST_DAY = 7
# Covey and LightGBM both accept these names.
HYPERPARAMETERS = {
    "n_estimators": 40,
    "learning_rate": 0.1,
    "num_leaves": 8,
    "min_child_samples": 50,
    "min_child_weight": 1,
    "reg_lambda": 1,
}


@dataclass(frozen=True)
class Split:
    """The days that are served, and the first day of the planted change. 1 January is day 0."""

    days: range
    change_day: int


SPLITS = {
    "smoke": Split(range(56, 77), change_day=57),
    "tuning": Split(range(56, 168), change_day=94),
    "report": Split(range(168, 357), change_day=231),
}


@dataclass(frozen=True)
class Scenario:
    """Requests in time order, with `id`, `entity`, `event_time`, `day`, `label` and the `inputs`."""

    name: str
    rows: pd.DataFrame
    inputs: list[str]
    days: range
    label_delay_days: int
    new_year: pd.Timestamp

    def between(self, since: int, until: int) -> pd.DataFrame:
        """The rows from the day `since` up to, but excluding, the day `until`."""
        return self.rows[self.rows["day"].between(since, until, inclusive="left")]

    def start_of(self, day: int) -> pd.Timestamp:
        """The midnight at which a day starts."""
        return self.new_year + pd.Timedelta(days=day)

    def labeled_until(self, day: int) -> int:
        """The first day whose labels have not arrived when `day` starts."""
        return day - self.label_delay_days


def scenarios(split: Split) -> Iterator[Scenario]:
    """Each dataset as recorded, and with its planted change."""
    for name, traffic in DATASETS.items():
        year = traffic.load()
        inputs = list(year.columns.drop(["entity", "ts", "label"]))
        new_year = pd.Timestamp(year=year["ts"].min().year, month=1, day=1, tz="UTC")
        recorded = _sample(year, new_year)
        recorded = recorded[recorded["day"].between(FIRST_DAY, split.days.stop, inclusive="left")]
        is_changed = recorded["day"] >= split.change_day
        changed = pd.concat([recorded[~is_changed], traffic.change(recorded[is_changed])])
        for variant, rows in {"recorded": recorded, "changed": changed}.items():
            yield Scenario(f"{name}_{variant}", rows, inputs, split.days, traffic.label_delay_days, new_year)


def _sample(year: pd.DataFrame, new_year: pd.Timestamp) -> pd.DataFrame:
    """A uniform sample. Local times are treated as UTC, so that Covey's days are the dataset's days."""
    rows = year.sample(min(len(year), ROWS_PER_YEAR_MAX), random_state=0)
    rows = rows.sort_values("ts", kind="stable", ignore_index=True)
    times = rows.pop("ts").dt.tz_localize("UTC")
    return rows.assign(id=rows.index, event_time=times, day=(times - new_year).dt.days)

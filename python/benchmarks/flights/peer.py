"""The workload in Polars and LightGBM."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import lightgbm
import polars as pl

from .workload import (
    CATEGORIES,
    EXAMPLE_COLUMNS,
    FEATURES,
    HOLDOUT_FRACTION,
    KEYS,
    LABEL,
    PARAMETERS,
    WINDOWS,
    Window,
)


def join(file: Path, output: Path) -> None:
    """Computes the windows as of every flight, and writes the examples."""
    events = pl.read_parquet(file)
    features = [feature for key in KEYS for feature in windows(events, key, "dep_delay", WINDOWS)]
    events.with_columns(features).select(EXAMPLE_COLUMNS).write_parquet(output)


def _codes(name: str) -> pl.Expr:
    return pl.col(name).cast(pl.Categorical(pl.Categories(name))).to_physical()


def windows(events: pl.DataFrame, key: str, column: str, wanted: Sequence[Window]) -> list[pl.Series]:
    """A key's windows over a column in the order of the events, as differences of cumulative sums.

    The key and the second form one sorted integer, so the as-of joins need no `by`.
    """
    combined = _codes(key).cast(pl.Int64) * 2**32 + pl.col("event_time").dt.epoch("s")
    rows = events.select(column, position=combined).with_row_index("row").sort("position")
    index = rows.select("position").with_row_index("index")
    position, second = pl.col("position"), pl.col("position") % 2**32

    def first_from(bound: pl.Expr) -> pl.Series:
        bounds = rows.select(bound.alias("position").set_sorted())
        return bounds.join_asof(index, on="position", strategy="forward")["index"]

    delays, known = rows[column].fill_null(0), rows[column].is_not_null().cast(pl.Int32)
    totals = pl.DataFrame({"sum": delays.cum_sum() - delays, "count": known.cum_sum() - known})
    # Flights at the example's own time are not yet known.
    until, features = totals[first_from(position)], []
    for window in (each for each in wanted if each.key == key):
        start = position - second + (second - window.length) // window.step * window.step
        within = until - totals[first_from(start)]
        mean = (pl.col("sum") / pl.col("count")).fill_nan(None)
        value = mean if window.function == "mean" else pl.col(window.function)
        features.append(within.select(value.alias(window.feature)).to_series())
    order = pl.zeros(len(rows), pl.UInt32, eager=True).scatter(rows["row"], index["index"])
    return pl.DataFrame(features)[order].get_columns()


def train(
    file: Path, features: list[str] = FEATURES, categories: list[str] = CATEGORIES, label: str = LABEL
) -> float:
    """Does the work of a training job: reads, bins, trains and saves the model. Returns the holdout AUC."""
    examples = pl.read_parquet(file, columns=[*features, label])
    examples = examples.with_columns(*map(_codes, categories)).cast(pl.Float32)
    split = len(examples) - round(len(examples) * HOLDOUT_FRACTION)
    training, holdout = examples[:split], examples[split:]
    data = lightgbm.Dataset(
        training.select(features).to_numpy(),
        training[label].to_numpy(),
        feature_name=features,
        categorical_feature=categories,
    )
    settings = {"objective": "binary", "num_threads": len(os.sched_getaffinity(0)), "verbose": -1}
    model = lightgbm.train(settings | PARAMETERS, data)
    model.save_model(file.with_suffix(".txt"))
    ranks = pl.Series(model.predict(holdout.select(features).to_numpy())).rank().filter(holdout[label] > 0)
    positives = len(ranks)
    return (float(ranks.sum()) - positives * (positives + 1) / 2) / (positives * (len(holdout) - positives))

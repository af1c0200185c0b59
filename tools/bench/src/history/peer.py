"""The tasks that need polars or LightGBM. Each runs in its own process and prints its results as JSON.

Usage: peer.py generate DIRECTORY EVENTS | join DIRECTORY | train DIRECTORY | compare DIRECTORY FILE
"""

from __future__ import annotations

import json
import os
import sys
import time
from pathlib import Path

import lightgbm
import numpy as np
import polars as pl
import workload
from workload import DAY, ENTITIES, EVENTS_FILE, FEATURES, LABEL, WINDOWS

SEED = 50
JOINED_FILE = "joined.parquet"
SPINE_COLUMNS = ["event_time", "card_id", *workload.REQUEST_FEATURES, LABEL]
EXAMPLE_COLUMNS = [*SPINE_COLUMNS, *(window.feature for window in WINDOWS)]
EVENTS_PER_CARD, EVENTS_PER_MERCHANT, EVENTS_PER_DEVICE = 30, 600, 40
# Covey sums the amounts exactly and polars sums their cents, so the last bits can differ.
RELATIVE_TOLERANCE = 1e-12
Results = dict[str, float]


def generate(directory: Path, count: str) -> Results:
    """Writes payments in time order. Timestamps are whole seconds, so busy entities have ties."""
    events, random = int(count), np.random.default_rng(SEED)
    cards, merchants, devices = (
        events // each for each in (EVENTS_PER_CARD, EVENTS_PER_MERCHANT, EVENTS_PER_DEVICE)
    )

    def skewed(entities: int, exponent: float) -> np.ndarray:
        weights = np.arange(1, entities + 1) ** -exponent
        return random.permutation(entities)[random.choice(entities, events, p=weights / weights.sum())]

    card, merchant = skewed(cards, 0.5), skewed(merchants, 1.0)
    is_foreign_device = random.random(events) < 0.1
    device = np.where(is_foreign_device, skewed(devices, 0.8), random.integers(devices, size=cards)[card])
    surprise, online = random.normal(size=events), random.random(events) < 0.3
    amount = np.exp(random.normal(3.2, 0.7, cards)[card] + 0.6 * surprise).round(2)
    # The first two terms can only be learned from windows: the card's usual amount and the merchant's risk.
    logit = 1.2 * surprise + random.normal(size=merchants)[merchant] + online + is_foreign_device - 6.5
    seconds = np.sort(random.integers(workload.DAYS * DAY, size=events)) + int(workload.START.timestamp())
    payments = pl.DataFrame(
        {
            "event_time": pl.Series(seconds * 1_000_000).cast(pl.Datetime("us", "UTC")),
            "card_id": card,
            "merchant_id": merchant,
            "device_id": device,
            "amount": amount,
            "online": online,
            "category": random.integers(16, size=merchants)[merchant],
            LABEL: random.random(events) < 1 / (1 + np.exp(-logit)),
        }
    )
    payments.write_parquet(directory / EVENTS_FILE, compression="zstd")
    return {}


def join(directory: Path) -> Results:
    """Computes the windows as of every payment, and writes the examples."""
    events = pl.read_parquet(directory / EVENTS_FILE)
    joined = pl.concat([events, *(_windows(events, entity) for entity in ENTITIES)], how="horizontal")
    examples = joined.select(EXAMPLE_COLUMNS).filter(pl.col("event_time") >= workload.EXAMPLES_FROM)
    examples.write_parquet(directory / JOINED_FILE)
    return {}


def _windows(events: pl.DataFrame, entity: str) -> pl.DataFrame:
    """An entity's windows in the order of the events, as differences of cumulative sums.

    The entity and the second form one sorted integer, so the as-of joins need no `by`.
    """
    windows = [each for each in WINDOWS if each.entity == entity]
    second, base = pl.col("event_time").dt.epoch("s"), pl.col(f"{entity}_id") * 2**32
    summed = {each.column for each in windows if each.function != "count"}
    cents = [(pl.col(name).cast(pl.Float64) * 100).round().cast(pl.Int64) for name in summed]
    rows = events.select(*cents, position=base + second).with_row_index("row").sort("position")
    index = rows.select("position").with_row_index("index")
    position, time_of = pl.col("position"), pl.col("position") % 2**32

    def first_from(bound: pl.Expr) -> pl.Series:
        bounds = rows.select(bound.alias("position").set_sorted())
        return bounds.join_asof(index, on="position", strategy="forward")["index"]

    # Payments in the example's own second are not yet known.
    end, features = first_from(position), []
    totals = {name: rows[name].cum_sum() - rows[name] for name in summed}
    for window in windows:
        start = first_from(position - time_of + (time_of - window.length) // window.step * window.step)
        value = count = end - start
        if window.function != "count":
            value = (totals[window.column].gather(end) - totals[window.column].gather(start)) / 100
        if window.function == "mean":
            value = (value / count).fill_nan(None)
        features.append(value.alias(window.feature))
    order = pl.zeros(len(rows), pl.UInt32, eager=True).scatter(rows["row"], index["index"])
    return pl.DataFrame(features)[order]


def train(directory: Path) -> Results:
    """Does the work of a training job: reads, bins, trains, evaluates the latest rows and saves the model."""
    examples = pl.read_parquet(directory / JOINED_FILE, columns=[*FEATURES, LABEL]).cast(pl.Float64)
    split = len(examples) - round(len(examples) * workload.HOLDOUT_FRACTION)
    training, holdout = examples[:split], examples[split:]
    parameters = {"objective": "binary", "num_threads": len(os.sched_getaffinity(0)), "verbose": -1}
    data = lightgbm.Dataset(training.select(FEATURES).to_numpy(), training[LABEL].to_numpy())
    model = lightgbm.train(parameters | workload.PARAMETERS, data)
    model.save_model(directory / "lightgbm.txt")
    ranks = pl.Series(model.predict(holdout.select(FEATURES).to_numpy())).rank()
    positives = holdout[LABEL].sum()
    wins = (ranks * holdout[LABEL]).sum() - positives * (positives + 1) / 2
    return {"auc": wins / (positives * (len(holdout) - positives)), "holdout_positives": positives}


def compare(directory: Path, file: str) -> Results:
    """Fails unless Covey's training set has the same examples with the same values."""
    ours, theirs = (
        pl.read_parquet(path, columns=EXAMPLE_COLUMNS).sort(EXAMPLE_COLUMNS)
        for path in (file, directory / JOINED_FILE)
    )
    if len(ours) != len(theirs):
        sys.exit(f"Covey has {len(ours)} examples, but polars has {len(theirs)}")
    for name in EXAMPLE_COLUMNS:
        found, expected = ours[name].to_physical(), theirs[name].to_physical()
        differs = found.ne_missing(expected)
        if name not in SPINE_COLUMNS and expected.dtype.is_float():
            differs &= ((found - expected).abs() > RELATIVE_TOLERANCE * expected.abs()).fill_null(True)
        if differs.any():
            row = differs.arg_true()[0]
            sys.exit(
                f"{name} differs in {differs.sum()} examples; the first is {found[row]} in Covey "
                f"and {expected[row]} in polars: {theirs.select(SPINE_COLUMNS).row(row, named=True)}"
            )
    return {"examples": len(ours), "values_compared": len(ours) * len(FEATURES)}


def main() -> None:
    """Runs one task. Its times exclude the interpreter's startup and the imports."""
    name, directory, *arguments = sys.argv[1:]
    task = {"generate": generate, "join": join, "train": train, "compare": compare}[name]
    wall, cpu = time.perf_counter(), time.process_time()
    results = task(Path(directory), *arguments)
    print(json.dumps(results | {"wall_s": time.perf_counter() - wall, "cpu_s": time.process_time() - cpu}))


if __name__ == "__main__":
    main()

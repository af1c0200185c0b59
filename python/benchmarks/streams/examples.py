"""The same training set from Covey's expressions and from Polars."""

from __future__ import annotations

from collections.abc import Sequence

import polars as pl
from flights import peer
from flights.workload import Window
from polars.testing import assert_frame_equal

from covey.expressions.events import Events
from covey.expressions.training_data import TrainingData

from .workloads import Workload


def inputs(workload: Workload, windows: Sequence[Window]) -> list[str]:
    """The names of the model's inputs."""
    return [*workload.numbers, *workload.categories, *(_name(it) for it in windows)]


def of_covey(stream: Events, workload: Workload, windows: Sequence[Window]) -> TrainingData:
    """Declares the windows, and builds the training set."""
    features = [stream[it] for it in (*workload.numbers, *workload.categories)]
    for window in windows:
        aggregate = getattr(stream.by(window.key)[workload.column], window.function)
        features.append(aggregate(f"{window.length}s", step=f"{window.step}s").alias(_name(window)))
    return stream.training_set(features, label=workload.label)


def of_polars(events: pl.DataFrame, workload: Workload, windows: Sequence[Window]) -> pl.DataFrame:
    """Computes the windows as of every event."""
    features = [it for key in workload.keys for it in peer.windows(events, key, workload.column, windows)]
    examples = events.with_columns(features).rename({it.feature: _name(it) for it in windows})
    return examples.select(*inputs(workload, windows), workload.label)


def check(found: TrainingData, expected: pl.DataFrame) -> None:
    """Fails unless both have the same examples."""
    ours = pl.DataFrame(found.arrow).select(expected.columns).cast(expected.schema)
    assert_frame_equal(ours.sort(pl.all()), expected.sort(pl.all()), rel_tol=1e-12, abs_tol=0)


def _name(window: Window) -> str:
    return f"{window.key}_{window.name}"

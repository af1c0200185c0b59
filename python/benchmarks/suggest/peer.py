"""Writes a task's events and their featuretools features. Runs in the environment of featuretools.

Usage: python -m suggest.peer TASK DIRECTORY
"""

from __future__ import annotations

import json
import sys
import time
import warnings
from pathlib import Path
from typing import Any

import featuretools as ft
import pandas as pd

from .tasks import TASKS, Task

# The default depth and primitives, and those for recency and the time of day, which `suggest` also has.
DEPTH = 2
AGGREGATIONS = ["sum", "std", "max", "skew", "min", "mean", "count", "num_unique", "mode", "time_since_last"]
TRANSFORMS = ["day", "year", "month", "weekday", "hour"]


def entity_set(task: Task, events: pd.DataFrame) -> Any:
    """The events with one parent table per key. A secondary time index hides the outcomes."""
    known_at = task.known["label"]
    events = events.drop(columns=list(set(task.known.values()) - {known_at}))
    events = events.assign(label=events["label"].astype(float)).fillna({known_at: events["ts"].max()})
    events = events.fillna(dict.fromkeys(task.keys, "unknown"))
    types = dict.fromkeys(events.select_dtypes("number").columns.drop("id"), "Double")
    types |= dict.fromkeys([*events.select_dtypes("object"), *task.keys], "Categorical")
    entities = ft.EntitySet().add_dataframe(
        events,
        "events",
        index="id",
        time_index="ts",
        secondary_time_index={known_at: list(task.known)},
        logical_types=types,
    )
    for key in task.keys:
        entities.normalize_dataframe("events", f"by_{key}", key, make_time_index=False)
    entities.add_last_time_indexes()
    return entities


def main(name: str, directory: Path) -> None:
    """Computes the features of both periods, and times those of the search period."""
    task = TASKS[name]
    events = task.events()
    events.to_parquet(directory / f"{name}-events.parquet")
    entities = entity_set(task, events)
    cutoffs = events.loc[events["label"].notna(), ["id", "ts"]]
    is_early = cutoffs["ts"] < task.periods[1]
    settings = {"approximate": task.approximate, "training_window": task.training_window}
    wall, cpu = time.perf_counter(), time.process_time()
    early, features = ft.dfs(
        entityset=entities,
        target_dataframe_name="events",
        cutoff_time=cutoffs[is_early].copy(),
        max_depth=DEPTH,
        agg_primitives=AGGREGATIONS,
        trans_primitives=TRANSFORMS,
        ignore_columns={"events": [task.known["label"]]},
        **settings,
    )
    cost = {"wall_s": time.perf_counter() - wall, "cpu_s": time.process_time() - cpu}
    late = ft.calculate_feature_matrix(features, entities, cutoffs[~is_early].copy(), **settings)
    # With `approximate`, the matrix has an event's own outcomes.
    matrix = pd.concat([early, late]).drop(columns=list(task.known))
    matrix.to_parquet(directory / f"{name}-featuretools.parquet")
    (directory / f"{name}-featuretools.json").write_text(
        json.dumps({"version": ft.__version__, **settings, **cost})
    )


if __name__ == "__main__":
    warnings.simplefilter("ignore", FutureWarning)
    main(sys.argv[1], Path(sys.argv[2]))

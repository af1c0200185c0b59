"""The workload in Covey, through commands that earlier releases also have."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Mapping
from pathlib import Path

import polars as pl
from measured_node import Node
from polars.testing import assert_frame_equal

from .workload import EXAMPLE_COLUMNS, HOLDOUT_FRACTION, KEYS, LABEL, PARAMETERS, REQUEST, WINDOWS


def apply(node: Node, kind: str, name: str, **fields: object) -> None:
    """Applies one definition."""
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        json.dump({"kind": kind, "name": name, **fields}, file)
        file.flush()
        node.command("apply", "-f", file.name)


def _columns(types: Mapping[str, str]) -> list[dict[str, str]]:
    return [{"name": name, "type": kind} for name, kind in types.items()]


def declare(node: Node) -> None:
    """Applies a view per key, and the service. The aircraft's view also holds the examples."""
    views = []
    for key in KEYS:
        examples = _columns(REQUEST | {LABEL: "bool"}) if key == "tailnum" else []
        columns = [{"name": "dep_delay", "type": "float64", "nullable": True}, *examples]
        aggregates = [
            {"name": each.name, "column": "dep_delay", "function": each.function, "window": f"{each.length}s"}
            for each in WINDOWS
            if each.key == key
        ]
        apply(node, "Entity", key, join_keys=_columns({key: "string"}))
        apply(node, "FeatureView", f"by_{key}", entity=key, columns=columns, aggregates=aggregates)
        views.append({"view": f"by_{key}", "features": [each["name"] for each in aggregates]})
    apply(node, "FeatureService", "flights", views=views, request=_columns(REQUEST))


def ingest(node: Node, file: Path) -> None:
    """Pushes the events into each view."""
    for key in KEYS:
        node.command("feature", "push", f"by_{key}", "--file", file)


def join(node: Node) -> None:
    """Builds a training set of all flights."""
    spine = ["--spine-view=by_tailnum", "--keep-ties", "--from=2013-01-01", "--until=2023-01-01"]
    node.command("dataset", "build", "flights", "--service=flights", f"--label={LABEL}", *spine)


def train(node: Node) -> float:
    """Trains and registers the model. Returns the holdout AUC."""
    job = ["--dataset=flights", "--algorithm=gradient_boosting", "--model=flights", "--alias=live", "--wait"]
    parameters = [f"--set={name}={value}" for name, value in PARAMETERS.items()]
    finished = node.command("train", *job, *parameters, f"--holdout-fraction={HOLDOUT_FRACTION}")
    return float(finished["metrics"]["holdout_auc"])


def check_examples(node: Node, expected: Path) -> None:
    """Fails unless the training set equals this file. Delays are whole minutes, so their sums are exact."""
    found = expected.with_name("downloaded.parquet")
    node.command("dataset", "download", "flights", "--to", found)
    ours, theirs = (pl.read_parquet(it).select(EXAMPLE_COLUMNS).sort(pl.all()) for it in (found, expected))
    assert_frame_equal(ours, theirs, check_dtypes=False, check_exact=True)
    found.unlink()

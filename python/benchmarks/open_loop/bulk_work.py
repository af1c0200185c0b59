"""One round of each kind of bulk work. A round returns when the cluster has finished it."""

from __future__ import annotations

import http.client
import json
import tempfile
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import polars as pl
from flights import phases, workload
from measured_node import Node
from support import launcher

from .prepared import PROFILE_COLUMNS, build_training_set

ERASED_PER_ROUND, ROUND_SECONDS_MAX = 10, 900
# A column keeps its tiles, so only its first aggregate needs a backfill.
BACKFILLED_COLUMNS = ("distance", "hour")
ROUNDS_MAX = {"backfill": len(BACKFILLED_COLUMNS)}
wait_for = partial(launcher.wait_for, timeout=ROUND_SECONDS_MAX, poll=0.05)


@dataclass(frozen=True)
class Inputs:
    """The flights, and a directory with this many rows of other entities."""

    events: Path
    profiles: Path
    profile_rows: int


def push(node: Node, inputs: Inputs, number: int) -> None:
    """Pushes new entities to a new view."""
    node.command("feature", "push", _add_view(node, number), "--strict", "--file", inputs.profiles)


def source(node: Node, inputs: Inputs, number: int) -> None:
    """Has the node read the same rows from their directory."""
    view = _add_view(node, number)
    phases.apply(node, "Source", view, view=view, every="1s", **{"from": str(inputs.profiles)})

    def is_done(listed: list[Any]) -> bool:
        (status,) = listed
        if status["refused"]:
            raise RuntimeError(f"the source rejected rows: {status}")
        return bool(status["rows"] == inputs.profile_rows)

    wait_for(lambda: node.command("source", "list"), is_done, poll=0.1)
    node.command("source", "remove", view)


def backfill(node: Node, _: Inputs, number: int) -> None:
    """Adds a window to the aircraft's view, which the model reads. It replaces that of the last round."""
    types = {"dep_delay": "float64", **workload.REQUEST, workload.LABEL: "bool"}
    columns = [{"name": name, "type": kind, "nullable": name == "dep_delay"} for name, kind in types.items()]
    aggregates = [
        {"name": each.name, "column": "dep_delay", "function": each.function, "window": f"{each.length}s"}
        for each in workload.WINDOWS
        if each.key == "tailnum"
    ]
    column = BACKFILLED_COLUMNS[number]
    aggregates.append({"name": f"added_{number}", "column": column, "function": "sum", "window": "365d"})
    phases.apply(node, "FeatureView", "by_tailnum", entity="tailnum", columns=columns, aggregates=aggregates)
    if not _is_backfilling(node):
        raise RuntimeError("the new window needs no backfill")
    wait_for(lambda: not _is_backfilling(node), bool)


def build(node: Node, _: Inputs, number: int) -> None:
    """Builds a training set of all flights."""
    build_training_set(node, f"flights_{number}")


def training(node: Node, _: Inputs, __: int) -> None:
    """Trains another version of the model. The deployment keeps its version."""
    phases.train(node)


def erasure(node: Node, inputs: Inputs, number: int) -> None:
    """Erases aircraft, which includes purging them from the files."""
    aircraft = pl.read_parquet(inputs.events, columns=["tailnum"]).unique(maintain_order=True)
    with tempfile.NamedTemporaryFile(suffix=".csv") as file:
        aircraft.slice(number * ERASED_PER_ROUND, ERASED_PER_ROUND).write_csv(file.name)
        report = node.command("feature", "erase", "--file", file.name)
    if not report["erased"] or any(each["obstacle"] for each in report["nodes"]):
        raise RuntimeError(f"the erasure is incomplete: {report}")


def backup(node: Node, _: Inputs, __: int) -> None:
    """Creates a full backup."""
    with tempfile.TemporaryDirectory() as directory:
        node.command("backup", "create", directory)


def move(node: Node, _: Inputs, number: int) -> None:
    """Moves the only replica of a data group to the next node."""
    groups = sorted({each["group"] for each in node.command("group", "list", "--all-nodes")} - {0})
    group = f"g{groups[number % len(groups)]}"
    names = [each["node"] for each in node.command("node", "list")]
    (holder,) = node.command("group", "show", group)["voters"]
    node.command("group", "move", group, "--from", holder, "--to", names[names.index(holder) - 1])


KINDS: dict[str, Callable[[Node, Inputs, int], None]] = {
    each.__name__: each for each in (push, source, backfill, build, training, erasure, backup, move)
}


def _add_view(node: Node, number: int) -> str:
    name = f"profiles_{number}"
    columns = [{"name": column, "type": "float64"} for column in PROFILE_COLUMNS]
    phases.apply(node, "Entity", "user", join_keys=[{"name": "user", "type": "int64"}])
    phases.apply(node, "FeatureView", name, entity="user", columns=columns)
    return name


def _is_backfilling(node: Node) -> bool:
    with closing(http.client.HTTPConnection(node.endpoint)) as connection:
        connection.request(
            "POST", "/covey.v1.Features/GetCatalog", "{}", {"Content-Type": "application/json"}
        )
        return any("backfill" in view for view in json.load(connection.getresponse())["views"])

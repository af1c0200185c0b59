"""Shard splits on real nodes: under load, with a node down, and across backups, mirrors and recovery."""

from __future__ import annotations

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

import pandas as pd
import pytest
from support.launcher import connect_in, start_in
from support.manual import Shell, commands
from support.scenarios.splits import IDS, START, pay, populate

import covey

PAGE = "docs/operations/scaling.md#shard-splits"


def totals(client: covey.Client) -> set[float]:
    features = client.features("totals", pd.DataFrame({"id": IDS}))
    (column,) = (name for name in features.columns if "sum" in name)
    return set(features[column].to_pylist())


def check_restored(shell: Shell, number: int, groups: int, total: int) -> None:
    """Starts a restored node, and checks its data and that it can write and split."""
    start_in(shell, number)
    with connect_in(shell, number) as client:
        assert client.split_namespace("default", groups, wait=False) == groups
        assert totals(client) == {total}
        assert client.split_namespace("default", groups + 1) == groups + 1
        pay(client, total + 1)
        assert totals(client) == {total + 1}
    shell.kill(-1)


@pytest.mark.long
def test_one_group_becomes_sixteen_under_load_and_a_stopped_node_catches_up(shell: Shell) -> None:
    populate(shell, 3)
    is_done = threading.Event()

    def write_and_read() -> int:
        with connect_in(shell, 2) as client:
            count = 1
            while count == 1 or not is_done.is_set():
                count += 1
                pay(client, count)
                assert totals(client) == {count}
            return count

    with ThreadPoolExecutor() as pool:
        load = pool.submit(write_and_read)
        try:
            shell.run("covey namespace split default --groups 8")
            shell.kill(2)
            shell.run("covey namespace split default --groups 16")
        finally:
            is_done.set()
        total = load.result()
    assert shell.json("covey namespace show default")["groups"] == "1-16"
    slots = {shell.json(f"covey group show g{group}")["slots"] for group in range(1, 17)}
    assert slots == {f"{residue} mod 16" for residue in range(16)}
    start_in(shell, 3)
    shell.wait_for("covey verify > /dev/null 2>&1 && echo equal || true", "equal")
    with connect_in(shell, 3) as client:
        assert totals(client) == {total}


@pytest.mark.long
def test_backups_mirrors_and_recovery_follow_splits(shell: Shell) -> None:
    populate(shell, 1)
    shell.run("covey backup create backups")
    shell.run("covey mirror follow --data-dir n2 &")
    shell.wait_for("covey mirror status --data-dir n2 --output json | tr -d ' ' || true", '"as_of":"20')
    # The restore point, its number of groups and its total.
    points = []
    with connect_in(shell, 1) as client:
        for total, groups in (2, 1), (3, 4):
            client.split_namespace("default", groups)
            pay(client, total)
            points.append((datetime.now(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ"), groups, total))
        pay(client, 4)
    # Backups are named by the second.
    shell.wait_for("covey backup create backups > /dev/null 2>&1 && echo created || true", "created")
    shell.kill(-1)
    shell.run("covey mirror promote --data-dir n2")
    shell.run("covey mirror fence --lift")
    shell.kill(0)
    check_restored(shell, 2, 4, 4)
    for number, (at, groups, total) in enumerate(points, 3):
        shell.run(f"covey restore backups --data-dir n{number} --as-of {at}")
        check_restored(shell, number, groups, total)
    shell.run("covey restore backups --data-dir n5")
    check_restored(shell, 5, 4, 4)
    shell.run("covey recover --data-dir n1 --accept-loss")
    check_restored(shell, 1, 4, 4)


@pytest.mark.long
def test_a_group_above_the_size_threshold_is_split_and_keeps_every_row(shell: Shell) -> None:
    populate(shell, 1)
    # About 4 MB that cannot be compressed.
    generator = random.Random(1)  # noqa: S311 (test data)
    notes = pd.DataFrame({"id": range(4_000), "event_time": START})
    notes["text"] = [generator.randbytes(1_000).hex() for _ in range(len(notes))]
    with connect_in(shell, 1) as client:
        client.apply(
            covey.FeatureView(name="notes", entity="card", columns=[covey.Column("text", "string")]),
            covey.FeatureService(name="texts", views=[covey.Selection("notes")]),
        )
        client.push("notes", notes)
    # Only flushed data counts toward the size, and opening the database flushes it.
    shell.kill(-1)
    start_in(shell, 1)
    assert shell.json("covey status")["groups"] == 1
    shell.run("covey namespace auto-split default --size-mib 1 --max-groups 2")
    shell.wait_for("covey group show g2 2>&1 || true", "1 mod 2")
    assert shell.json("covey group show g1")["slots"] == "0 mod 2"
    with connect_in(shell, 1) as client:
        features = client.features("texts", notes[["id"]])
        (column,) = (name for name in features.columns if "text" in name)
        assert features[column].to_pylist() == notes["text"].tolist()
        pay(client, 2)
        assert totals(client) == {2}


def test_documented_commands_run_and_invalid_ones_are_rejected(shell: Shell) -> None:
    populate(shell, 1)
    for command in commands(PAGE):
        output = shell.run(command)
        assert ("17179869184" in output) == ("--size-mib" in command)
    for command, reason in {
        "group split g0": "not a data group",
        "group split g99": "g99",
        "namespace split default --groups 8": "never merge",
        "namespace split missing --groups 2": "missing",
        "namespace auto-split default --load 0": "both 0",
        "namespace auto-split default": "--size-mib, --load or both, or --off",
    }.items():
        assert reason in shell.run(f"! covey {command} 2>&1")
    assert shell.json("covey status")["groups"] == 16

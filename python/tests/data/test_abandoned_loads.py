"""A replacement that fails leaves no rows in the project's quota, whichever client sends it."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa
import pytest
from support.launcher import wait_until
from support.scenarios.quotas import CARD, Scenario, cluster  # noqa: F401 (a fixture)

import covey
from covey.node import find_binary
from covey.spark.cluster import Cluster as SparkCluster
from covey.spark.writing import Write

STORED, QUOTA = 16_000, 25_000
VIEW = covey.FeatureView(name="cards", entity="card", columns=[covey.Column("cap", "int64", min=0)])


def rows(count: int, first: int = 0) -> pa.Table:
    times = pa.array([0] * count, pa.timestamp("us", "UTC"))
    return pa.table({"id": range(first, first + count), "cap": [1] * count, "event_time": times})


class Team:
    """A project whose quota has no room for a second copy of its rows."""

    def __init__(self, node: Scenario, name: str, directory: Path, quota: int = QUOTA) -> None:
        self.caller = node.add_project(name, covey.Quota(stored_rows=quota))
        self.used: Callable[[], int | None] = lambda: node.quota(name)["stored_rows"][0]
        self.file = directory / "rows.csv"
        with self.caller.connect() as client:
            client.apply(CARD, VIEW)
            client.push("cards", rows(STORED))

    def start_replacing(self, count: int) -> subprocess.Popen[str]:
        self.file.write_text("id,cap\n" + "".join(f"{number},1\n" for number in range(count)))
        command = [str(find_binary()), "feature", "push", "cards", "--file", str(self.file), "--replace"]
        command += ["--event-time", "2026-01-01", "--batch-size", "100", "--endpoint", self.caller.endpoint]
        environment = os.environ | {"COVEY_TOKEN": self.caller.token}
        return subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True)

    def check_quota_is_released(self) -> None:
        with self.caller.connect() as client:
            assert client.push("cards", rows(QUOTA - STORED, STORED)).accepted == QUOTA - STORED
        assert self.used() == QUOTA


def test_python_abandons_a_load_that_exceeds_the_quota(cluster: Scenario, tmp_path: Path) -> None:  # noqa: F811
    team = Team(cluster, "python", tmp_path)
    with team.caller.connect() as client, pytest.raises(covey.StateError, match="quota `stored_rows`"):
        client.push("cards", rows(STORED), replace=True)
    team.check_quota_is_released()


def test_python_abandons_a_cancelled_load(cluster: Scenario, tmp_path: Path) -> None:  # noqa: F811
    team = Team(cluster, "cancelled", tmp_path, quota=10_000_000)

    async def cancel() -> None:
        async with await covey.connect_async(team.caller.endpoint, token=team.caller.token) as client:
            task = asyncio.ensure_future(client.push("cards", rows(3_000_000), replace=True))
            await asyncio.to_thread(wait_until, lambda: team.used() != STORED)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    asyncio.run(cancel())
    assert team.used() == STORED


def test_the_cli_abandons_a_load_that_exceeds_the_quota(cluster: Scenario, tmp_path: Path) -> None:  # noqa: F811
    team = Team(cluster, "cli", tmp_path)
    assert "quota `stored_rows`" in team.start_replacing(STORED).communicate(timeout=120)[1]
    team.check_quota_is_released()


def test_the_cli_abandons_an_interrupted_load(cluster: Scenario, tmp_path: Path) -> None:  # noqa: F811
    team = Team(cluster, "interrupted", tmp_path, quota=10_000_000)
    process = team.start_replacing(3_000_000)
    wait_until(lambda: team.used() != STORED)
    process.send_signal(signal.SIGINT)
    assert "view `cards` is unchanged" in process.communicate(timeout=120)[1]
    assert team.used() == STORED


def test_spark_abandons_a_load_with_a_rejected_row(cluster: Scenario, tmp_path: Path) -> None:  # noqa: F811
    team = Team(cluster, "spark", tmp_path)
    table = rows(5_000).set_column(1, "cap", pa.array([-1] + [1] * 4_999))
    with team.caller.connect() as client:
        write = Write.begin(SparkCluster.of(client), {"view": "cards"}, table.schema, overwrite=True)
        with pytest.raises(covey.InvalidError, match="keeps its existing rows"):
            write.commit([write.partition(0, table.to_batches())])
    team.check_quota_is_released()

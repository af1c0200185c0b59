"""The cluster finishes an interrupted erasure, and training continues through erasures."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from support.launcher import Cluster, cli, run, running, wait_for, wait_until

import covey

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

# An interrupted erasure is resumed after 30 seconds.
RESUMPTION_SECONDS = 120
# It shares no substrings with other values, which compression would replace.
SECRET = "Kq7ZxW93mVb2"


def payments(count, cards):
    random = np.random.default_rng(0)
    amount = random.integers(1, 100, count).astype(float)
    return pd.DataFrame(
        {
            "id": range(count),
            "at": pd.date_range("2026-01-01", periods=count, freq="min", tz="UTC"),
            "card": [f"card-{it % cards}" for it in range(count)],
            "amount": amount,
            "fraud": amount + random.normal(0, 20, count) > 70,
        }
    )


def training_set(client, rows):
    events = client.events("payments", rows, id="id", time="at")
    return events, events.training_set([events["amount"], events.by("card").count("1d")], label="fraud")


def is_stored(directory, text):
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):
            # A join key can remain in RocksDB's list of files.
            if not path.name.startswith(("MANIFEST", "LOG")) and text.encode() in path.read_bytes():
                return True
    return False


def isolate_first_group(endpoint):
    """Moves g1 to n2, and the other groups to n1. Returns whether they were there already."""
    is_placed = True
    for replica in cli(endpoint, "group", "list", "--all-nodes"):
        group, node = replica["group"], replica["node"]
        target = "n2" if group == 1 else "n1"
        if replica["role"] != "learner" and node != target:
            # A move is rejected while the planner changes the group.
            run("group", "move", f"g{group}", f"--from={node}", f"--to={target}", on=endpoint, code=None)
            is_placed = False
    return is_placed


def test_an_erasure_is_finished_after_its_node_was_killed(tmp_path: Path):
    rows = payments(4_000, cards=2_000).replace({"card": {"card-999": SECRET}})
    erased = sorted(set(rows["card"][:1_000]))
    with running(tmp_path / "node") as node:
        client = node.connect()
        _, data = training_set(client, rows)
        pd.DataFrame({"card": erased}).to_csv(tmp_path / "cards.csv", index=False)
        command = [node.binary, "feature", "erase", f"--file={tmp_path / 'cards.csv'}", "--rewrite-datasets"]
        request = subprocess.Popen([*command, f"--endpoint={node.endpoint}"])
        try:
            wait_for(client.erasures, bool, poll=0.001)
            node.kill()
        finally:
            # It would repeat the request.
            request.kill()
            request.wait()
        node.start()
        node.wait_until_ready()

        (unfinished,) = client.erasures()
        assert (unfinished.entities, unfinished.node) == (1_000, "n1")
        assert [it["id"] for it in cli(node.endpoint, "feature", "erasures")] == [unfinished.id]
        wait_for(client.erasures, lambda it: not it, timeout=RESUMPTION_SECONDS)

        kept = rows[~rows["card"].isin(erased)]["id"].tolist()
        assert sorted(client.history("payments")["id"].to_pylist()) == kept
        assert client.dataset(data.name)["id"].to_pylist() == kept
        wait_until(lambda: not is_stored(tmp_path / "node", SECRET))


def test_a_repeated_request_ends_the_interrupted_one(tmp_path: Path):
    with Cluster(tmp_path) as cluster:
        client = cluster.client
        client.apply(
            covey.Entity("user", {"user": "string"}), covey.FeatureView("users", "user", {"age": "int64"})
        )
        users = [f"user-{it}" for it in range(40)]
        client.push("users", {"user": users, "age": [30] * 40}, event_time="2026-01-01")
        wait_until(lambda: isolate_first_group(cluster.nodes[0].endpoint))
        cluster.nodes[1].stop()
        with pytest.raises(covey.StateError, match="without a quorum"):
            client.erase({"user": users})
        cluster.start_stopped_nodes()
        assert [it.entities for it in client.erasures()] == [40]

        client.erase({"user": users})
        assert client.erasures() == []
        assert len(client.history("users")) == 0


def test_a_training_set_switches_to_its_successor(tmp_path: Path):
    rows = payments(500, cards=50)
    with covey.start(tmp_path / "node", timeout=60) as client:
        _, data = training_set(client, rows)
        for card in ("card-1", "card-2"):
            client.erase({"card": card}, rewrite_datasets=True)
        with pytest.warns(UserWarning, match="@1` held entities that were erased; using `.*@3`"):
            data.train(parameters={"trees": 5})
        assert data["id"].to_pylist() == rows[~rows["card"].isin(["card-1", "card-2"])]["id"].tolist()

        client.erase({"card": "card-3"})
        with pytest.raises(covey.StateError, match="erased"):
            data.train(parameters={"trees": 6})


def test_a_pipeline_run_succeeds_while_erasures_remove_its_sets(tmp_path: Path):
    rows = payments(3_000, cards=50)
    with covey.start(tmp_path / "node", timeout=60) as client:
        _, data = training_set(client, rows)
        pipeline = covey.Pipeline(
            name="refresh",
            model="fraud",
            alias="champion",
            dataset=data.name,
            algorithm="gradient_boosting",
            # The training takes far longer than an erasure.
            parameters={"trees": 1_000},
            holdout="10h",
            gate=covey.Gate("auc"),
            cooldown="1h",
        )
        client.apply(pipeline)
        number = client.start_pipeline("refresh", as_of=rows["at"].max())["number"]
        wait_until(lambda: client.pipeline_runs("refresh")["stage"].to_pylist() == ["training"])
        report = client.erase({"card": "card-1"})
        assert ("training set", f"{data.name} version 2") in report.erased
        assert any(f"training job `refresh-{number}`" in it for it in report.left), report.left

        # The training has a low priority, so it takes minutes on a busy machine.
        wait_for(
            lambda: len({it["name"] for it in client.list("dataset")}),
            lambda it: it == 2,
            timeout=600,
            poll=0.001,
        )
        client.erase({"card": "card-2"})
        assert client.wait_for_pipeline("refresh", number)["stage"] == "promoted"
        assert any("model `fraud@1`" in it for it in client.erase({"card": "card-1"}).left)


def test_a_champion_is_compared_after_its_training_set_was_rewritten(tmp_path: Path):
    rows = payments(3_000, cards=50)
    with covey.start(tmp_path / "node", timeout=60) as client:
        _, data = training_set(client, rows[:1_500])
        pipeline = covey.Pipeline(
            name="refresh",
            model="fraud",
            alias="champion",
            dataset=data.name,
            algorithm="logistic_regression",
            holdout="5h",
            gate=covey.Gate("auc", margin=0.4),
            cooldown="0s",
        )
        # The set's declared range covers the later rows too.
        champion = data.train(parameters={"trees": 5})
        client.set_alias(champion.model, "champion", champion.version)
        client.apply(replace(pipeline, model=champion.model))
        client.events("payments", rows[1_500:], id="id", time="at")
        client.erase({"card": "card-1"}, rewrite_datasets=True)
        number = client.start_pipeline("refresh", as_of=rows["at"].max())["number"]
        assert client.wait_for_pipeline("refresh", number)["stage"] == "kept"


@pytest.mark.parametrize("by_pipeline", [False, True], ids=["train", "pipeline"])
def test_a_job_whose_set_is_erased_during_its_submission_is_replaced(tmp_path, monkeypatch, by_pipeline):
    # The first submission waits after it has read the set and created the model.
    monkeypatch.setenv("FAILPOINTS", "training::submit=1*sleep(8000)")
    rows = payments(1_000, cards=50)
    with covey.start(tmp_path / "node", timeout=60) as client, ThreadPoolExecutor() as pool:
        _, data = training_set(client, rows)

        def run_pipeline():
            settings = {"algorithm": "logistic_regression", "holdout": "5h", "gate": covey.Gate("auc")}
            names = {"model": "m", "alias": "live", "dataset": data.name}
            client.apply(covey.Pipeline("refresh", cooldown="1h", **names, **settings))
            number = client.start_pipeline("refresh", as_of=rows["at"].max())["number"]
            assert client.wait_for_pipeline("refresh", number)["stage"] == "promoted"

        training = pool.submit(run_pipeline if by_pipeline else lambda: data.train(parameters={"trees": 5}))
        wait_until(lambda: training.done() or len(client.list("model")))
        client.erase({"card": "card-1"}, rewrite_datasets=True, defer_purge=True)
        training.result()

        def states():
            jobs = cli(client, "job", "list", "--all")
            return sorted(it["state"] for it in jobs if it["model"])

        assert wait_for(states, lambda it: not {"pending", "running"} & {*it}) == ["cancelled", "succeeded"]

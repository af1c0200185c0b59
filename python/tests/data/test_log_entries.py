"""The number of log entries of a write depends on its groups, and not on its views or deployments."""

from datetime import datetime, timedelta, timezone

import lightgbm
import numpy as np
import pyarrow as pa
import pytest
from support.launcher import Cluster, wait_until

import covey
from covey.expressions import fill_progress
from covey.presentation import progress
from covey.wire import cluster_pb2

START = datetime.now(timezone.utc) - timedelta(days=2)
KEYS = [f"key{number}" for number in range(7)]


def applied(cluster):
    """The index of each data group's last entry."""
    reply = cluster.call("Cluster/ListGroups", cluster_pb2.ListGroupsRequest(), cluster_pb2.ListGroupsReply)
    return np.array([it.applied_index for it in reply.replicas if it.group > 0])


def events(ids):
    random = np.random.default_rng(ids[0])
    columns = {key: random.integers(0, 5_000, len(ids)) for key in KEYS}
    times = [START + timedelta(seconds=it) for it in ids]
    return pa.table(columns | {"id": ids, "cents": [1.0] * len(ids), "at": times})


@pytest.mark.long
def test_a_push_to_seven_views_in_128_groups_takes_one_write_one_derivation_and_one_acknowledgment(tmp_path):
    with Cluster(tmp_path, nodes=1, groups=128) as cluster:
        stream = cluster.client.events("paid", events(range(10)), id="id", time="at")
        stream.training_set([stream.by(it).count("1d") for it in KEYS], label="cents")
        added = []
        # Background work may add entries, but not during every push.
        for first in range(1_000, 10_000, 3_000):
            before = applied(cluster)
            cluster.client.push("paid", events(range(first, first + 3_000)), time="at")
            added.append(applied(cluster) - before)
        fewest = np.min(added, axis=0)
        assert len(fewest) == 128
        assert 2 <= fewest.min() <= fewest.max() <= 3


def test_deployments_share_the_entries_of_their_prediction_logs(tmp_path):
    names = [f"risk{number}" for number in range(12)]
    with Cluster(tmp_path, nodes=1, groups=4) as cluster:
        client = cluster.client
        cents = np.arange(100.0).reshape(-1, 1)
        model = lightgbm.train({"verbose": -1}, lightgbm.Dataset(cents, cents[:, 0]), 2)
        model.save_model(tmp_path / "model.txt")
        client.apply(covey.Model("risk", file=str(tmp_path / "model.txt"), inputs=["cents"]))
        client.apply(*(covey.Deployment(it, "risk", version=1, log_predictions=True) for it in names))
        added = []
        for turn in range(1, 5):
            before = applied(cluster)
            ids = [f"{turn}-{it}" for it in range(100)]
            for name in names:
                client.predict(name, {"cents": cents[:, 0]}, raw=True, ids=ids)
            wait_until(lambda turn=turn: len(client.prediction_log(names[-1])) == 100 * turn)
            added.append((applied(cluster) - before).sum())
        wait_until(lambda: [len(client.prediction_log(it)) for it in names] == [400] * len(names))
        # Each deployment has a part for each of the four groups, and may add one entry with its counters.
        assert min(added) <= 2 * len(names), added


def test_the_fill_of_new_views_shows_its_progress(tmp_path, monkeypatch):
    shown = []
    monkeypatch.setattr(progress, "has_display", lambda: True)
    monkeypatch.setattr(progress, "progress_callback", lambda _: lambda *line: shown.append(line))
    monkeypatch.setattr(fill_progress, "_POLL_SECONDS", 0.05)
    with Cluster(tmp_path) as cluster:
        stream = cluster.client.events("paid", events(range(60_000)), id="id", time="at")
        stream.training_set([stream.by(it).count("1d") for it in KEYS], label="cents")
    counts = [(done, found) for stage, done, found in shown if stage == "filling views, events:"]
    assert counts == sorted(counts)
    assert {found for _, found in counts} == {60_000}

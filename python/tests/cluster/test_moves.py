"""Requests while replicas move away from a node."""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.floods import post_to
from support.launcher import Cluster, cli, enable_auth, eventually, run, wait_until

import covey

IDS = list(range(20))
AMOUNTS = [2.0 * it + 1 for it in IDS]
CARD = covey.Entity(name="card", join_keys={"id": "int64"})
PAYMENTS = covey.FeatureView(name="payments", entity="card", columns=[covey.Column("amount", "float64")])
SERVICE = covey.FeatureService(name="last", views=[covey.Selection("payments")])


def read(endpoint):
    """The amounts, or the error. Unlike the client, this does not retry."""
    entities = {"columns": [{"name": "id", "values": [{"int64Value": it} for it in IDS]}]}
    body = {"service": "last", "entities": entities, "consistency": {"local": {}}}
    reply = post_to(endpoint, "/covey.v1.Features/GetOnlineFeatures", body, timeout_ms=30_000)
    if reply.status != 200:
        return reply.body
    (column,) = reply.body["features"]["columns"]
    return [it.get("float64Value") for it in column["values"]]


def has_vacated(status, name):
    (node,) = [it for it in status["nodes"] if it["node"] == name]
    return node["replicas"] == 0 and status["groups_moving"] == 0


def test_no_read_fails_while_the_only_replica_moves(tmp_path):
    stop = threading.Event()

    def read_until_stopped(endpoint):
        results = [read(endpoint)]
        while not stop.wait(0.02):
            results.append(read(endpoint))
        return results

    with Cluster(tmp_path, nodes=3, groups=1) as cluster, ThreadPoolExecutor(3) as pool:
        client, endpoint = cluster.client, cluster.nodes[0].endpoint
        client.apply(CARD, PAYMENTS, SERVICE)
        client.push("payments", {"id": IDS, "amount": AMOUNTS}, event_time="2026-01-01T00:00:00Z")
        wait_until(lambda: all(read(it.endpoint) == AMOUNTS for it in cluster.nodes))
        readers = [pool.submit(read_until_stopped, it.endpoint) for it in cluster.nodes]
        try:
            (holder,) = cli(endpoint, "group", "show", "g1")["voters"]
            target = "n2" if holder == "n1" else "n1"
            cli(endpoint, "group", "move", "g1", "--from", holder, "--to", target)
        finally:
            stop.set()
        assert [it for reader in readers for it in reader.result() if it != AMOUNTS] == []
        assert cli(endpoint, "group", "show", "g1")["voters"] == [target]


def test_a_decommissioned_node_serves_with_current_tokens_and_delays_no_erasure(tmp_path):
    with Cluster(tmp_path) as cluster:
        staying, leaving = (it.endpoint for it in cluster.nodes)
        name = cluster.name(cluster.nodes[1])
        cluster.client.apply(CARD, PAYMENTS, SERVICE)
        cluster.client.push("payments", {"id": IDS, "amount": AMOUNTS}, event_time="2026-01-01T00:00:00Z")
        tokens = enable_auth(staying, root="admin", old="admin")
        root, old = (("--token", tokens[it]) for it in ("root", "old"))
        get = ("feature", "get", "last", "--entity", "id=1")
        eventually(lambda: cli(leaving, *get, *old))
        cli(staying, "node", "decommission", name, *root)
        wait_until(lambda: has_vacated(cli(staying, "status", *root), name))
        cli(staying, "token", "revoke", "old", *root)
        for command in (get, ("token", "create", "new", "--role", "admin")):
            assert "revoked" in run(*command, *old, on=leaving, code=None).stderr
        assert "3.0" in run(*get, *root, on=leaving).stdout
        cli(staying, "feature", "erase", "--entity", "id=1", *root)
        assert "3.0" not in run(*get, *root, "--consistency=linearizable", on=leaving).stdout
        cli(leaving, "node", "undrain", name, *root)


@pytest.mark.long
def test_a_decommissioned_node_that_was_given_up_for_dead_rejects_requests(tmp_path):
    with Cluster(tmp_path, "--dead-after=10s") as cluster:
        staying, leaving = cluster.nodes
        name = cluster.name(leaving)
        cluster.client.apply(CARD, PAYMENTS, SERVICE)
        cli(staying.endpoint, "node", "decommission", name)
        wait_until(lambda: has_vacated(cli(staying.endpoint, "status"), name))
        os.kill(leaving.pid, signal.SIGSTOP)
        try:
            wait_until(lambda: "group=g0 step=Dismiss" in staying.log())
        finally:
            os.kill(leaving.pid, signal.SIGCONT)
        wait_until(lambda: "decommissioned" in str(read(leaving.endpoint)))

"""Requests while replicas move away from a node."""

import threading
from concurrent.futures import ThreadPoolExecutor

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


def test_a_decommissioned_node_accepts_no_revoked_token_and_delays_no_erasure(tmp_path):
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
        cli(staying, "token", "revoke", "old", *root)
        for command in (get, ("token", "create", "new", "--role", "admin")):
            assert "decommissioned" in run(*command, *old, "--timeout=1s", on=leaving, code=None).stderr
        cli(staying, "feature", "erase", "--entity", "id=1", *root)
        cli(staying, "node", "undrain", name, *root)
        eventually(lambda: cli(leaving, *get, *root))
        assert "revoked" in run(*get, *old, on=leaving, code=None).stderr

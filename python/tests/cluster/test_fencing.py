"""Real nodes that were declared lost, and return with a quorum of their own."""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from support.launcher import Cluster, Node, eventually, wait_until
from support.scenarios.risk_model import deploy_first_version

from covey import Entity, FeatureService, FeatureView, Selection

pytestmark = pytest.mark.long

OLD, NEW = 1111.5, 2222.5
ACCOUNT = {"columns": [{"name": "account_id", "values": [{"stringValue": "c1"}]}]}
CONSISTENCIES: list[dict[str, Any]] = [{"linearizable": {}}, {"boundedMs": 1000}, {"local": {}}]
READS = [
    (
        "/covey.v1.Features/GetOnlineFeatures",
        {"service": "limits", "entities": ACCOUNT, "consistency": consistency},
    )
    for consistency in CONSISTENCIES
]
REQUESTS = [
    *READS,
    ("/covey.v1.Registry/ListModels", {}),
    ("/v1/models/risk:predict", {"instances": [{"id": 1, "amount": 500.0}]}),
]


def send(node: Node, path: str, body: Any) -> HTTPConnection:
    """Sends a request, which a paused node receives when it resumes."""
    connection = HTTPConnection(node.endpoint, timeout=60)
    connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
    return connection


def receive(connection: HTTPConnection) -> tuple[int, str]:
    with closing(connection):
        response = connection.getresponse()
        return response.status, response.read().decode()


def receive_all(connections: list[HTTPConnection]) -> list[tuple[int, str]]:
    with ThreadPoolExecutor(len(connections)) as pool:
        return list(pool.map(receive, connections))


def signal_all(nodes: list[Node], number: signal.Signals) -> None:
    for node in nodes:
        os.kill(node.pid, number)


def set_limit(cluster: Cluster, limit: float, day: str) -> None:
    cluster.client.push("credits", {"account_id": "c1", "credit": [limit], "event_time": day})


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """The second node leads every group, and each node serves every request."""
    with Cluster(tmp_path, nodes=3, replication_factor=3, groups=1) as cluster:
        cluster.wait_until_replicated()
        for group in ("g0", "g1"):
            cluster.cli("group", "transfer-leader", group, "--to", "n2")
        deploy_first_version(cluster.client)
        cluster.client.apply(
            Entity("account", {"account_id": "string"}),
            FeatureView("credits", "account", {"credit": "float64"}),
            FeatureService("limits", views=[Selection("credits", ["credit"])]),
        )
        set_limit(cluster, OLD, "2026-01-01")
        wait_until(
            lambda: all(receive(send(node, *it))[0] == 200 for node in cluster.nodes for it in REQUESTS)
        )
        yield cluster


def recover_and_overwrite(cluster: Cluster) -> None:
    cluster.cli("recover", "groups", "--lost-nodes", "n2,n3", "--accept-loss")
    eventually(lambda: set_limit(cluster, NEW, "2026-01-02"))
    for read in READS:
        assert str(NEW) in receive(send(cluster.nodes[0], *read))[1]


def assert_rejected(replies: list[tuple[int, str]]) -> None:
    assert [text for status, text in replies if status == 200] == []
    assert [text for _, text in replies if "removed" not in text] == []


def test_fenced_nodes_serve_nothing_when_they_resume(cluster: Cluster) -> None:
    lost = cluster.nodes[1:]
    signal_all(lost, signal.SIGSTOP)
    try:
        recover_and_overwrite(cluster)
        waiting = [send(node, *request) for node in lost for request in REQUESTS * 3]
    finally:
        signal_all(lost, signal.SIGCONT)
    assert_rejected(receive_all(waiting))


def test_fenced_nodes_serve_nothing_when_they_restart(cluster: Cluster) -> None:
    lost = cluster.nodes[1:]
    for node in lost:
        node.kill()
    recover_and_overwrite(cluster)
    for node in lost:
        node.start()
    for node in lost:
        node.wait_until_ready()
    assert_rejected(receive_all([send(node, *request) for node in lost for request in REQUESTS]))

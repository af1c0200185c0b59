"""Real nodes that lose their data directory, and rejoin at their address with `covey start --replace`."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.launcher import (
    CheckError,
    Cluster,
    Node,
    cli,
    create_certificates,
    enable_auth,
    eventually,
    output,
    run,
    tls_options,
    wait_until,
)
from support.scenarios.risk_model import deploy_first_version, scores

import covey
from covey import Entity, FeatureService, FeatureView, Selection

pytestmark = pytest.mark.long


class Balances:
    """A view, and the values that the cluster has acknowledged for it."""

    def __init__(self, client: covey.Client) -> None:
        self.expected: dict[int, float] = {}
        client.apply(
            Entity("account", {"account_id": "int64"}),
            FeatureView("balances", "account", {"balance": "float64"}),
            FeatureService("bank", views=[Selection("balances", ["balance"])]),
        )
        self.add(client, 200)

    def add(self, client: covey.Client, count: int) -> None:
        new = {key: key + 0.5 for key in range(len(self.expected), len(self.expected) + count)}
        client.push(
            "balances", {"account_id": [*new], "balance": [*new.values()], "event_time": "2026-01-01"}
        )
        self.expected |= new

    def check(self, client: covey.Client) -> None:
        found = client.features("bank", {"account_id": [*self.expected]}, consistency="linearizable")
        assert found["balances__balance"].to_pylist() == [*self.expected.values()]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, nodes=3, replication_factor=3) as cluster:
        cluster.wait_until_replicated()
        yield cluster


def lose_disk(node: Node) -> Path:
    """Kills a node, and returns where its data directory has gone."""
    node.kill()
    return node.directory.rename(node.directory.with_name(f"{node.directory.name}-lost"))


def rejected_start(node: Node, *options: str) -> str:
    return run("start", *node.location, *options, code=1).stderr


def members(on: Node, *options: str) -> dict[str, Any]:
    nodes = cli(on.endpoint, "node", "list", *options)
    return {node["node"]: node for node in nodes if node["state"] != "removed"}


def test_the_first_node_rejoins_with_all_data_and_its_old_disk_is_fenced(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    cluster.connect_to(second)
    balances = Balances(cluster.client)
    deploy_first_version(cluster.client)
    predicted = eventually(lambda: scores(cluster.client))
    old_disk = lose_disk(first)

    join = f"--join={second.endpoint}"
    assert "--replace" in run("doctor", on=second.endpoint, code=None).stdout
    assert "exists already: if node n1 has lost its data directory, start this node with --replace" in (
        rejected_start(first, join)
    )
    first.start(join, "--replace")

    def has_rejoined_during_writes() -> bool:
        balances.add(cluster.client, 5)
        return bool(members(second).get("n4", {}).get("replicas") == 3)

    wait_until(has_rejoined_during_writes)
    run("node", "wait", "n4", on=second.endpoint)
    assert {name: node["replicas"] for name, node in members(second).items()} == {"n2": 3, "n3": 3, "n4": 3}
    assert members(second)["n4"]["peer"] == first.peer_address
    run("verify", on=second.endpoint)

    # The option has no effect once the node has joined.
    first.stop()
    first.start(join, "--replace")
    first.wait_until_ready()

    returned = Node(old_disk)
    with ExitStack() as stack:
        returned.start(join)
        stack.callback(returned.stop)
        returned.wait_until_ready()
        assert "removed" in run("status", on=returned.endpoint, code=(1, 4)).stderr
    assert [*members(second)] == ["n2", "n3", "n4"]

    # Every quorum now includes the new node.
    third.kill()
    cluster.connect_to(first)
    balances.add(cluster.client, 5)
    balances.check(cluster.client)
    assert eventually(lambda: scores(cluster.client)) == predicted


def test_a_running_node_is_not_replaced_and_an_interrupted_join_can_be_repeated(cluster: Cluster) -> None:
    first, second, _ = cluster.nodes
    balances = Balances(cluster.client)
    replace = (f"--join={first.endpoint}", "--replace")
    copied_settings = Node(cluster.files.parent / "copy")
    error = rejected_start(copied_settings, *replace, f"--peer-advertise={second.peer_address}")
    assert "node `n2` is running at this peer address" in error
    assert (
        "--replace needs --join"
        in run("start", *copied_settings.location, "--init=x", "--replace", code=2).stderr
    )

    lose_disk(second)
    assert "--region local" in rejected_start(second, *replace, "--region=moon")
    assert [*members(first)] == ["n1", "n2", "n3"]

    # The node stops when the cluster has replaced n2, because it cannot store its identity.
    obstacle = second.directory / "identity.unfinished"
    obstacle.mkdir()
    assert "identity.json" in rejected_start(second, *replace)
    assert [*members(first)] == ["n1", "n3", "n4"]
    obstacle.rmdir()
    second.start(*replace)
    second.wait_until_ready()
    assert [*members(first)] == ["n1", "n3", "n4"]

    # It loses its identity and its logs again, but no other files.
    second.kill()
    (second.directory / "identity.json").unlink()
    for store in ("raft", "state"):
        shutil.rmtree(second.directory / store)
    second.start(*replace)
    second.wait_until_ready()
    run("node", "wait", "n5", on=first.endpoint)
    assert {name: node["replicas"] for name, node in members(first).items()} == {"n1": 3, "n3": 3, "n5": 3}
    run("verify", on=first.endpoint)
    balances.check(cluster.client)


def test_a_node_is_not_replaced_while_the_others_have_no_quorum(cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    balances = Balances(cluster.client)
    third.kill()
    old_disk = lose_disk(second)
    error = rejected_start(second, f"--join={first.endpoint}", "--replace")
    assert "no quorum (g0, g1, g2)" in error
    assert "`covey recover groups`" in error

    # Nothing has changed, so the disk can still return.
    shutil.rmtree(second.directory)
    old_disk.rename(second.directory)
    second.start()
    eventually(lambda: balances.check(cluster.client))


def test_the_only_copy_of_a_group_is_not_given_up(tmp_path: Path) -> None:
    with Cluster(tmp_path, nodes=2, replication_factor=1) as cluster:
        cluster.wait_until_replicated()
        replicas = cli(cluster.nodes[0].endpoint, "group", "list", "--all-nodes")
        control = next(it["node"] for it in replicas if (it["group"], it["role"]) == (0, "leader"))
        survivor, lost = cluster.nodes if control == "n1" else reversed(cluster.nodes)
        name = cluster.name(lost)
        groups = [f"g{it['group']}" for it in replicas if (it["node"], it["role"]) == (name, "leader")]
        lose_disk(lost)
        replace = (f"--join={survivor.endpoint}", "--replace")
        error = rejected_start(lost, *replace)
        assert f"no quorum ({', '.join(groups)})" in error
        assert "`covey recover groups`" in error

        run("recover", "groups", f"--lost-nodes={name}", "--empty", "--accept-loss", on=survivor.endpoint)
        lost.start(*replace)
        lost.wait_until_ready()
        assert [*members(survivor)] == [control, "n3"]


def test_a_rejected_join_does_not_use_up_the_token(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second, _ = cluster.nodes
    monkeypatch.setenv("COVEY_TOKEN", enable_auth(first.endpoint)["root"])
    token = cli(first.endpoint, "token", "create", "join", "--role=node", "--once")["token"]
    reader = cli(first.endpoint, "token", "create", "reader", "--role=viewer")["token"]
    lose_disk(second)

    join = f"--join={first.endpoint}"
    assert "does not let this node join" in rejected_start(second, join, "--replace", f"--token={reader}")
    assert "--replace" in rejected_start(second, join, f"--token={token}")
    assert [*members(first)] == ["n1", "n2", "n3"]
    second.start(join, "--replace", f"--token={token}")
    second.wait_until_ready()
    run("node", "wait", "n4", on=first.endpoint)
    assert [*members(first)] == ["n1", "n3", "n4"]


def test_a_node_rejoins_with_its_former_certificate_or_with_a_new_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = create_certificates(tmp_path, "ada")
    for name, value in {"CA": "ca.crt", "CERT": "ada.crt", "KEY": "ada.key"}.items():
        monkeypatch.setenv(f"COVEY_{name}", str(files / value))
    run("init", f"--data-dir={tmp_path / 'n1'}", "--groups=1")
    first = Node(tmp_path / "n1", *tls_options(files))
    second, third = Node(tmp_path / "n2"), Node(tmp_path / "n3")
    endpoint = f"https://{first.endpoint}"

    def invitation(node: Node) -> str:
        port = node.endpoint.rsplit(":", 1)[1]
        command = run("node", "add", f"--port={port}", on=endpoint, directory=tmp_path).stdout
        return shlex.split(command)[0].replace("COVEY_TOKEN=", "--token=")

    def await_voters(*names: str) -> None:
        def check() -> None:
            nodes = output("node", "list", on=endpoint)
            voters = [node["node"] for node in nodes if node["replicas"] == 2 and node["reachable"]]
            if voters != [*names]:
                raise CheckError(str(nodes))

        eventually(check)
        run("node", "wait", names[-1], on=endpoint)

    with ExitStack() as stack:
        for node in (first, second, third):
            stack.callback(node.stop)
        first.start()
        first.wait_until_ready()
        for node in (second, third):
            node.start(f"--join={first.endpoint}", invitation(node))
            node.wait_until_ready()
        await_voters("n1", "n2", "n3")

        lose_disk(second)
        second.start(f"--join={first.endpoint}", "--replace", invitation(second))
        await_voters("n1", "n3", "n4")

        lose_disk(first)
        first.start(f"--join={third.endpoint}", "--replace")
        await_voters("n3", "n4", "n5")
        run("verify", on=endpoint)

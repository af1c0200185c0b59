"""Nodes on the servers' core that start from a copy of the prepared data."""

from __future__ import annotations

import http.client
import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from flights import phases
from measured_node import Node, running
from support import launcher

from . import cores, payloads
from .calls import Target
from .prepared import PYTHON_MODEL, PYTHON_RUNTIME
from .settings import Settings, Variant
from .steps import Figures

STABLE_SECONDS = 3


@dataclass
class Cluster:
    """Running nodes."""

    nodes: list[Node]
    settings: Settings

    def __post_init__(self) -> None:
        self._first_terms = _terms(self.nodes[0])

    def deploy(self, name: str, variant: Variant) -> Target:
        """Deploys the model on every node, and returns its requests."""
        node = self.nodes[0]
        model = PYTHON_MODEL if variant.model == "python" else "flights"
        phases.apply(node, "Deployment", name, model=model, version=1, replicas=len(self.nodes))
        launcher.wait_for(
            lambda: node.command("deploy", "list"),
            lambda listed: all(each["ready"] == each["replicas"] for each in listed),
            poll=0.1,
        )
        endpoints = [each.endpoint for each in self.nodes]
        return payloads.target(
            self.settings.prepared.events(), endpoints, name, variant.protocol, variant.rows
        )

    def health(self) -> Figures:
        """New Raft terms, the largest peak RSS of a node, and the hits of the prediction caches."""
        peak = max(node.peak_mib() for node in self.nodes)
        return {
            "elections": _terms(self.nodes[0]) - self._first_terms,
            "peak_mib": peak,
            "memory_share": peak / self.settings.memory_mib,
            "cached_rows": sum(map(_cache_hits, self.nodes)),
        }


@contextmanager
def started(settings: Settings, variant: Variant, replication_factor: int = 3) -> Iterator[Cluster]:
    """Starts the first node from the prepared data, and waits until the others have their replicas."""
    binary, prepared = settings.binary, settings.prepared
    data = prepared.python_node(binary) if variant.model == "python" else prepared.node(binary)
    options = [f"--memory={settings.memory_mib}MiB", f"--allow-source={prepared.directory}", PYTHON_RUNTIME]
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        shutil.copytree(data, Path(directory, "n1"))
        with cores.pinned(cores.SERVERS):
            first = stack.enter_context(running(binary, Path(directory, "n1"), *options))
        _wait_until_balanced(first)
        if replication_factor != 3:
            first.command("replication-factor", replication_factor, "--force")
        nodes = [first]
        for number in range(2, variant.nodes + 1):
            node = Node(Path(directory, f"n{number}"), *options, binary=binary)
            with cores.pinned(cores.SERVERS):
                node.start(f"--join={first.endpoint}")
            stack.callback(node.stop)
            node.wait_until_ready()
            nodes.append(node)
        if variant.nodes > 1:
            for number in range(1, variant.nodes + 1):
                first.command("node", "wait", f"n{number}")
            _wait_until_leaders_stay(first)
        yield Cluster(nodes, settings)


def _wait_until_balanced(node: Node) -> None:
    """A node reports that it is ready before the control group's leader accepts this command."""
    launcher.eventually(lambda: launcher.run("rebalance", on=node.endpoint, binary=node.binary))


def _wait_until_leaders_stay(node: Node) -> None:
    """The cluster keeps moving leaders for a while after a node has joined."""

    def are_stable() -> bool:
        _wait_until_balanced(node)
        before = _terms(node)
        time.sleep(STABLE_SECONDS)
        return _terms(node) == before

    launcher.wait_until(are_stable)


def _terms(node: Node) -> int:
    terms: dict[int, int] = {}
    for replica in node.command("group", "list", "--all-nodes"):
        terms[replica["group"]] = max(replica["term"], terms.get(replica["group"], 0))
    return sum(terms.values())


def _cache_hits(node: Node) -> float:
    with closing(http.client.HTTPConnection(node.endpoint)) as connection:
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()
    return sum(map(float, re.findall(r"^covey_prediction_cache_hits_total\S* (\S+)", metrics, re.MULTILINE)))

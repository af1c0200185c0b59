"""Three nodes in three regions, which reach each other through delay relays."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from support import launcher

import covey

from .relay import Relays

REGIONS = ("eu", "us", "ap")
ROUND_TRIP_SECONDS = 0.05
GROUPS = 4
MEMORY_BYTES = 512 << 20
PURGE_SECONDS = 60
# The shortest that a node accepts.
ARTIFACT_GRACE_SECONDS = 300
# Of a request, or of a job that a client waits for.
TIMEOUT_SECONDS = 180


class Regions:
    """A cluster with one node per region. The first two nodes stay, so clients connect to them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.nodes: list[launcher.Node] = []
        # The nodes that have started and are not being removed.
        self.ready: list[launcher.Node] = []
        # The names of the nodes whose removal has begun.
        self.removed: set[str] = set()
        self._relays = Relays(ROUND_TRIP_SECONDS)
        self._started = 0

    def start(self) -> None:
        """Creates the cluster, and waits until every node has its replicas."""
        for region in REGIONS:
            self._add(region)

    def close(self) -> None:
        """Stops the nodes."""
        for node in self.nodes:
            node.stop()
        self._relays.close()

    def connect(self, position: int) -> covey.Client:
        """A client of one node."""
        return covey.connect(self.nodes[position].endpoint, timeout=TIMEOUT_SECONDS)

    def cli(self, *words: object) -> Any:
        """The JSON output of a command on the first node."""
        return launcher.output(*words, on=self.nodes[0].endpoint)

    def replace_last_node(self) -> None:
        """Adds an empty node to the last region, and removes the one that was there."""
        old = self.nodes[-1]
        name = self._name(old)
        self._add(REGIONS[-1])
        self.cli("node", "decommission", name)
        self.ready.remove(old)
        self.removed.add(name)
        launcher.eventually(lambda: self.cli("node", "remove", name))
        self.nodes.remove(old)
        old.stop()

    def _add(self, region: str) -> None:
        self._started += 1
        relay = launcher.free_address()
        node = launcher.Node(
            self.directory / f"node{self._started}",
            f"--region={region}",
            f"--peer-advertise={relay}",
            f"--memory={MEMORY_BYTES >> 20}MiB",
            f"--purge-every={PURGE_SECONDS}s",
            f"--artifact-grace={ARTIFACT_GRACE_SECONDS}s",
        )
        self._relays.add(relay, node.peer_address)
        founding = ("--init=soak", f"--init-groups={GROUPS}")
        node.start(*((f"--join={self.nodes[0].endpoint}",) if self.nodes else founding))
        self.nodes.append(node)
        node.wait_until_ready()
        self.ready.append(node)
        self.cli("node", "wait", self._name(node))

    def _name(self, node: launcher.Node) -> str:
        names: dict[str, str] = {each["api"]: each["node"] for each in self.cli("node", "list")}
        return names[node.endpoint]

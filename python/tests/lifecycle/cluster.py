"""A real cluster. By default it has two nodes and one replica, so reads and artifacts must cross nodes."""

from __future__ import annotations

import itertools
import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple, TypeVar

from google.protobuf.message import Message
from manual import free_address

import covey
from covey.node import watchdog
from covey.transport import effects
from covey.v1 import cluster_pb2

from .checks import TIMEOUT_SECONDS, Invariant, eventually, require

T = TypeVar("T")
M = TypeVar("M", bound=Message)
NODES, GROUPS = 2, 2


class Topology(NamedTuple):
    nodes: int = NODES
    replication_factor: int = 1
    # For `covey start`.
    options: tuple[str, ...] = ()
    groups: int = GROUPS


class Node:
    def __init__(self, binary: str, directory: Path, start_options: tuple[str, ...] = ()) -> None:
        self.binary, self.directory, self._start_options = binary, directory, start_options
        self.endpoint, peer_address = free_address(), free_address()
        self.options = [
            f"--data-dir={directory}",
            f"--api-listen={self.endpoint}",
            f"--peer-listen={peer_address}",
        ]
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *options: str) -> None:
        options = (*self._start_options, *options)
        command = [
            sys.executable,
            "-I",
            "-S",
            watchdog.__file__,
            self.binary,
            "start",
            *self.options,
            *options,
        ]
        with self.directory.with_suffix(".log").open("ab") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def connect(self) -> covey.Client:
        return eventually(lambda: covey.connect(self.endpoint, timeout=TIMEOUT_SECONDS))

    @property
    def is_started(self) -> bool:
        return self._process is not None

    @property
    def pid(self) -> int:
        """The server's process ID. It is the watchdog's only child."""
        assert self._process
        return int(Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text())

    def log(self) -> str:
        return self.directory.with_suffix(".log").read_text()

    def kill(self) -> None:
        os.kill(self.pid, signal.SIGKILL)
        self.stop()

    def stop(self) -> None:
        if self._process:
            self._process.communicate()
            self._process = None


class Cluster:
    client: covey.Client

    def __init__(self, binary: str, directory: Path, topology: Topology | None = None) -> None:
        self._binary, self._directory, self._topology = binary, directory, topology or Topology()
        # The nodes may read sources there.
        self.files = directory / "files"
        self.nodes: list[Node] = []
        self._numbers = itertools.count(1)
        self._clients = ExitStack()

    def start(self) -> None:
        node = self._new_node()
        replication = f"--replication-factor={self._topology.replication_factor}"
        self.cli("init", f"--data-dir={node.directory}", f"--groups={self._topology.groups}", replication)
        self._grow_from(node)

    def close(self) -> None:
        self._clients.close()
        while self.nodes:
            self._discard(self.nodes[-1])

    def cli(self, *arguments: str) -> str:
        command = [self._binary, *arguments, f"--endpoint=http://{self.nodes[0].endpoint}"]
        result = subprocess.run(
            command, capture_output=True, text=True, timeout=3 * TIMEOUT_SECONDS, check=False
        )
        require(Invariant.OUTCOME, result.returncode == 0, f"covey {' '.join(arguments)}: {result.stderr}")
        return result.stdout

    def run(self, plan: effects.Plan[T]) -> T:
        return self.client._connection.run(plan)  # noqa: SLF001 (for RPCs without a client method)

    def call(self, method: str, request: Message, reply: type[M]) -> M:
        return self.run(effects.call(effects.method(method, reply), request))

    def cannot_serve(self) -> set[str]:
        """The deployments that `covey doctor` reports as critical."""
        reply = self.call("Cluster/Examine", cluster_pb2.ExamineRequest(), cluster_pb2.ExamineReply)
        critical = ("deployment", cluster_pb2.SEVERITY_CRITICAL)
        return {each.subject for each in reply.findings if (each.topic, each.severity) == critical}

    def restart(self) -> None:
        self._clients.close()
        for node in self.nodes:
            node.stop()
        for node in self.nodes:
            node.start()
        self._connect()

    def start_stopped_nodes(self) -> None:
        for node in self.nodes:
            if not node.is_started:
                node.start()
                node.connect().close()

    def connect_to(self, node: Node) -> None:
        """Makes `client` use this node, so that the others can be stopped."""
        self._clients.close()
        self.client = self._clients.enter_context(node.connect())

    def upgrade(self, binary: str) -> None:
        """Restarts one node at a time with another binary."""
        self._binary = binary
        for node in self.nodes:
            node.stop()
            node.binary = binary
            node.start()
            node.connect().close()
        self._connect()

    def wait_until_replicated(self) -> None:
        for node in self.nodes:
            self.cli("node", "wait", self.name(node))

    def replace_node(self) -> None:
        oldest = self.nodes[0]
        name = self.name(oldest)
        self._join()
        self.nodes.append(self.nodes.pop(0))
        self._connect()
        self.cli("node", "decommission", name)
        eventually(lambda: self.cli("node", "remove", name))
        self._discard(oldest)

    def back_up_and_restore(self) -> None:
        backup = self._directory / "backup"
        self.cli("backup", "create", str(backup))
        self.close()
        node = self._new_node()
        self.cli("restore", str(backup), *node.options)
        shutil.rmtree(backup)
        self._grow_from(node)

    def _grow_from(self, first: Node) -> None:
        first.start()
        self._connect()
        while len(self.nodes) < self._topology.nodes:
            self._join()

    def _new_node(self) -> Node:
        directory = self._directory / f"node{next(self._numbers)}"
        options = (*self._topology.options, f"--allow-source={self.files}")
        self.nodes.append(Node(self._binary, directory, options))
        return self.nodes[-1]

    def _join(self) -> None:
        node = self._new_node()
        node.start(f"--join={self.nodes[0].endpoint}")
        self.cli("node", "wait", eventually(lambda: self.name(node)))

    def name(self, node: Node) -> str:
        status = self.call("Cluster/GetStatus", cluster_pb2.GetStatusRequest(), cluster_pb2.ClusterStatus)
        names = [each.id for each in status.nodes if each.api_addr == node.endpoint]
        require(Invariant.OUTCOME, names, f"{node.directory} has not joined")
        return names[0]

    def _connect(self) -> None:
        self._clients.close()
        self.client, *_ = [self._clients.enter_context(node.connect()) for node in self.nodes]

    def _discard(self, node: Node) -> None:
        node.stop()
        self.nodes.remove(node)
        shutil.rmtree(node.directory, ignore_errors=True)

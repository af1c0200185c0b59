"""Drives bulk work from a process on the generator's core, with the lowest priority."""

from __future__ import annotations

import multiprocessing
import os
import time
from collections.abc import Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from measured_node import Node

from . import cluster
from .bulk_work import KINDS, ROUNDS_MAX, Inputs
from .cluster import Cluster
from .settings import Settings

NICENESS = 19


@dataclass(frozen=True)
class Producer:
    """A process, because a thread with a low priority would hold the generator's interpreter lock."""

    process: ProcessPoolExecutor
    inputs: Inputs

    def start(self, kind: str, nodes: Cluster, seconds: float) -> Future[list[float]]:
        """Runs whole rounds until this time has passed, at least one. Returns the duration of each."""
        node = nodes.nodes[0]
        return self.process.submit(_rounds, kind, node.binary, node.endpoint, self.inputs, seconds)


@contextmanager
def started(settings: Settings) -> Iterator[Producer]:
    """Starts the process, and waits for its imports."""
    prepared = settings.prepared
    inputs = Inputs(prepared.events(), prepared.profiles(settings.bulk_rows), settings.bulk_rows)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        process.submit(_lower_priority).result()
        yield Producer(process, inputs)


@contextmanager
def cluster_for(kind: str, settings: Settings) -> Iterator[Cluster]:
    """A new cluster. A move needs a node without the replica, so it has three nodes and one replica."""
    variant = replace(settings.variant, nodes=3) if kind == "move" else settings.variant
    with cluster.started(settings, variant, replication_factor=1 if kind == "move" else 3) as nodes:
        yield nodes


def _lower_priority() -> None:
    # On Linux, each thread has a priority of its own.
    for thread in Path("/proc/self/task").iterdir():
        os.setpriority(os.PRIO_PROCESS, int(thread.name), NICENESS)


def _rounds(kind: str, binary: str, endpoint: str, inputs: Inputs, seconds: float) -> list[float]:
    # This node is never started. It only runs commands against the other process's node.
    node = Node(Path(kind), binary=binary)
    node.endpoint = endpoint
    durations: list[float] = []
    while sum(durations) < seconds and len(durations) != ROUNDS_MAX.get(kind):
        start = time.monotonic()
        KINDS[kind](node, inputs, len(durations))
        durations.append(time.monotonic() - start)
    return durations

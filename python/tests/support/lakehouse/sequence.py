"""One seeded sequence of table operations and node crashes, with the checks after each step."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone

from support.launcher import Cluster
from support.manual import Shell

from .operations import CARDS, OPERATIONS, Operation, Writer
from .view import View, as_stored, converge
from .worker import Remote, Row, Worker

# A node is killed in one of this many steps.
_KILL_EVERY = 4


class Sequence:
    def __init__(self, cluster: Cluster, worker: Worker, table_format: str, seed: int) -> None:
        self._random = random.Random(f"{table_format} {seed}")  # noqa: S311 (test data)
        self._cluster, self._operations = cluster, OPERATIONS[table_format]
        self._shell = Shell(cluster.files.parent)
        self._connect_to(0)
        self._view = View(self._shell, f"{table_format}{seed}")
        self._writer = Writer(self._create_table(worker, table_format), self._random)
        self._rows: list[Row] = []
        # The features of all cards as of the end of each step.
        self._reads: dict[datetime, list[Row]] = {}
        self.log: list[str] = []

    def run(self, steps: int) -> None:
        self._writer.load_history()
        self._view.add_source(self._writer.table.location())
        self._check(self._writer.observe())
        operations = self._shuffled_operations()
        nodes = len(self._cluster.nodes)
        victims = itertools.cycle(self._random.sample(range(nodes), nodes))
        for step in range(steps):
            # Several commits may arrive in one poll.
            batch = list(itertools.islice(operations, self._random.choice([1, 1, 2, 3])))
            self._step(batch, next(victims) if step % _KILL_EVERY == 1 else None)
        assert converge(lambda: self._view.source()["trouble"], "") == ""
        assert self._view.source()["refused"] == 0
        self._view.remove_source()

    def _create_table(self, worker: Worker, table_format: str) -> Remote:
        lake, name = self._cluster.files, self._view.name
        if table_format == "delta":
            partitions = self._random.choice([[], ["shop"], ["card_id"]])
            return worker.create("delta_table.DeltaTable", str(lake / name), partitions)
        merges = self._random.choice(["true", "false"])
        properties = {"commit.manifest-merge.enabled": merges, "commit.manifest.min-count-to-merge": "3"}
        return worker.create("iceberg_table.IcebergTable", str(lake), f"shop.{name}", properties)

    def _shuffled_operations(self) -> Iterator[Operation]:
        """Each operation occurs once before any occurs again, so that a short sequence has all of them."""
        while True:
            yield from self._random.sample(self._operations, len(self._operations))

    def _step(self, operations: list[Operation], victim: int | None) -> None:
        kills_first = self._random.random() < 0.3
        if victim is not None and kills_first:
            self._kill(victim)
        for operation in operations:
            self.log.append(operation.__name__)
            operation(self._writer)
            rows = self._writer.observe()
        if as_stored(rows) == self._rows:
            # Only a new row shows that the source has processed the step.
            self._writer.append()
            rows = self._writer.observe()
        if victim is not None and not kills_first:
            # As soon as the source writes, which may be in the middle of a change.
            assert converge(lambda: self._view.rows() != self._rows, expected=True), self._view.source()
            self._kill(victim)
        self._check(rows)
        self._cluster.start_stopped_nodes()

    def _kill(self, node: int) -> None:
        self.log.append(f"kill node {node}")
        self._connect_to((node + 1) % len(self._cluster.nodes))
        self._cluster.nodes[node].kill()

    def _connect_to(self, number: int) -> None:
        """Directs the client and the CLI to one node."""
        node = self._cluster.nodes[number]
        self._cluster.connect_to(node)
        self._shell.environment["COVEY_ENDPOINT"] = f"http://{node.endpoint}"

    def _check(self, rows: list[Row]) -> None:
        self.log.append("check")
        self._rows = as_stored(rows)
        assert converge(self._view.rows, self._rows) == self._rows, self._view.source()
        now = datetime.now(timezone.utc)
        features = self._features(now)
        expected = [_aggregate(self._rows, card, now) for card in CARDS]
        assert [{name: row[name] for name in expected[0]} for row in features] == expected
        for earlier, unchanged in self._reads.items():
            assert self._features(earlier) == unchanged, f"the read as of {earlier} has changed"
        self._reads[now] = features

    def _features(self, as_of: datetime) -> list[Row]:
        name, client = self._view.name, self._cluster.client
        rows = client.features(name, {"card_id": CARDS}, as_of=as_of, consistency="linearizable").to_pylist()
        return [{column.removeprefix(f"{name}__"): value for column, value in row.items()} for row in rows]


def _aggregate(rows: list[Row], card: str, now: datetime) -> Row:
    def window(column: str, length: timedelta) -> list[float]:
        recent = (row for row in rows if row["card_id"] == card and now - length <= row["event_time"] < now)
        return [row[column] for row in recent if row[column] is not None]

    hour, day = timedelta(hours=1), timedelta(days=1)
    return {
        "amount_count_1h": len(window("amount", hour)),
        "amount_sum_1h": sum(window("amount", hour)),
        "amount_max_1d": max(window("amount", day), default=None),
        "fee_sum_1d": sum(window("fee", day)),
    }

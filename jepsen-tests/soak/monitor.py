"""Samples the backlogs, memory and disk of the cluster from its metrics, its CLI and its directories."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from support import launcher

from . import growth
from .growth import Bound, Sample
from .ledger import Ledger
from .maintenance import TABLE_ROWS
from .regions import ARTIFACT_GRACE_SECONDS, MEMORY_BYTES, TIMEOUT_SECONDS, Regions
from .schedule import Workload
from .tally import Tally

# Before compression. `covey status` counts just under 1 KiB for each row of a replaced table.
_TABLE_BYTES = TABLE_ROWS * 1_024
_ENDED = ("succeeded", "failed", "cancelled")


class Monitor:
    """Takes one sample of every series per call."""

    def __init__(self, regions: Regions, ledger: Ledger, tally: Tally, workloads: Sequence[Workload]) -> None:
        self.samples: list[Sample] = []
        self._regions = regions
        self._ledger = ledger
        self._tally = tally
        self._workloads = workloads
        # For each dataset version, its rows and when it was last seen.
        self._versions: dict[tuple[str, int, str], tuple[int, float]] = {}

    def __call__(self) -> None:
        """Appends to `samples`."""
        for workload in self._workloads:
            bound = growth.lag_seconds(workload.period_seconds)
            self._add(f"lag of {workload.name} (s)", workload.lag_seconds(), bound)
        self._sample_cluster()
        examples = self._recent_examples()
        for node in list(self._regions.ready):
            try:
                self._sample_metrics(node)
            except OSError:
                if node in self._regions.ready:
                    raise
            self._sample_disk(node, examples)

    def _sample_cluster(self) -> None:
        status = self._regions.cli("status")
        repairs = status["groups_moving"] + status["artifact_copies_missing"] + status["views_incomplete"]
        self._add("pending moves and repairs", repairs, growth.PENDING_REPAIRS)
        self._add("lost artifacts", status["artifacts_lost"], Bound(0))
        bound = growth.reclaimable_bytes(_TABLE_BYTES, len(status["nodes"]))
        self._add("reclaimable bytes", status["reclaimable_bytes"], bound)
        jobs = [job for job in self._regions.cli("job", "list") if job["state"] not in _ENDED]
        self._add("unfinished jobs", len(jobs), growth.UNFINISHED_JOBS)

    def _recent_examples(self) -> int:
        """The rows of the dataset versions whose files a node may still have."""
        seconds = self._tally.seconds()
        for each in self._regions.cli("dataset", "list"):
            if not each.get("erased"):
                self._versions[each["dataset"], each["version"], each["built"]] = (each["rows"], seconds)
        oldest = seconds - 2 * ARTIFACT_GRACE_SECONDS
        return sum(rows for rows, seen in self._versions.values() if seen >= oldest)

    def _sample_metrics(self, node: launcher.Node) -> None:
        text = _scrape(node.endpoint)
        prefix = node.directory.name
        applied = _gauge(text, "covey_raft_group_applied_index")
        committed = _gauge(text, "covey_raft_group_committed_index")
        unapplied = max((index - applied.get(group, 0) for group, index in committed.items()), default=0)
        self._add(f"{prefix} unapplied entries", unapplied, growth.UNAPPLIED_ENTRIES)
        used = _gauge(text, "covey_memory_used_bytes")
        resident = used.pop("total")
        self._add(f"{prefix} resident bytes", resident, Bound(MEMORY_BYTES))
        name = f"{prefix} resident bytes outside pools"
        earlier = [each for each in self.samples if each.name == name]
        self._add(name, resident - sum(used.values()), growth.unpooled_memory_bytes(earlier, MEMORY_BYTES))

    def _sample_disk(self, node: launcher.Node, examples: int) -> None:
        sizes = _sizes(node.directory)
        counts = self._tally.counts
        # A label adds a version to its payment.
        records = self._ledger.versions + 2 * counts["labeled predictions"]
        bounds = {
            "state": growth.state_bytes(MEMORY_BYTES, records, _TABLE_BYTES),
            "raft": growth.RAFT_BYTES,
            "bookkeeping": growth.BOOKKEEPING_BYTES,
            "artifacts": growth.artifact_bytes(examples, counts["models trained"]),
        }
        for part, bound in bounds.items():
            self._add(f"{node.directory.name} {part} bytes", sizes.pop(part, 0), bound)
        self._add(f"{node.directory.name} other bytes", sum(sizes.values()), growth.OTHER_BYTES)

    def _add(self, name: str, value: float, bound: Bound) -> None:
        self.samples.append(Sample(name, self._tally.seconds(), value, bound))


def _scrape(endpoint: str) -> str:
    with closing(HTTPConnection(endpoint, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()


def _gauge(text: str, name: str) -> dict[str, float]:
    """The values of a metric by its only label."""
    found = re.findall(rf'^{name}{{\w+="(\w+)"}} (\S+)$', text, re.MULTILINE)
    return {label: float(value) for label, value in found}


def _sizes(directory: Path) -> Counter[str]:
    """The bytes below each entry of a node's directory, and apart from them those of RocksDB's own files."""
    sizes: Counter[str] = Counter()
    for parent, _, names in os.walk(directory):
        for name in names:
            path = Path(parent, name)
            is_bookkeeping = name.startswith(("LOG", "MANIFEST", "OPTIONS"))
            part = "bookkeeping" if is_bookkeeping else path.relative_to(directory).parts[0]
            with suppress(FileNotFoundError):
                sizes[part] += path.stat().st_size
    return sizes

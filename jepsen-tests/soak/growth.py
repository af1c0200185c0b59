"""The bounds on backlogs, memory and disk, with their reasons, and the check of samples against them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

MIB = 1 << 20


@dataclass(frozen=True)
class Bound:
    """The greatest value that the stored data explains."""

    value: float
    # How long a burst may exceed it.
    grace_seconds: float = 0


@dataclass(frozen=True)
class Sample:
    """One measurement, with its bound at that time."""

    name: str
    seconds: float
    value: float
    bound: Bound


# About a minute of writes to one group. A replica applies an entry as soon as it is committed.
UNAPPLIED_ENTRIES = Bound(100, grace_seconds=30)
# Two workloads submit jobs, and each waits for its own. A pipeline run may have two.
UNFINISHED_JOBS = Bound(3, grace_seconds=60)
# A new node receives its replicas and artifacts within minutes, and the queue is empty otherwise.
PENDING_REPAIRS = Bound(0, grace_seconds=180)
# Each purge truncates the logs, so they hold a few minutes of writes. The write-ahead log may add 16 MiB.
RAFT_BYTES = Bound(32 * MIB, grace_seconds=120)
# RocksDB's info logs, manifests and options, which hold no data and must therefore roll over.
BOOKKEEPING_BYTES = Bound(16 * MIB, grace_seconds=120)
# Snapshots in transit and temporary files, which no stored data explains once their work has ended.
OTHER_BYTES = Bound(8 * MIB, grace_seconds=120)
# A node has loaded its code and run every workload by then.
_WARM_UP_SECONDS = 600


def lag_seconds(period_seconds: float) -> Bound:
    """A workload may be a round behind, and a minute more after a leader change, but must catch up."""
    return Bound(period_seconds + 60, grace_seconds=120)


def reclaimable_bytes(table_bytes: int, nodes: int) -> Bound:
    """On each node, two old tables may await their cleanup or compaction. Erased rows get as much as one."""
    return Bound(3 * nodes * table_bytes, grace_seconds=120)


def state_bytes(memory_bytes: int, records: int, table_bytes: int) -> Bound:
    """The write-ahead log, three copies of the table, and the records.

    A record is a version of a payment or a logged prediction. A payment has about 100 bytes in each of three
    views, and request deduplication, indexes and uncompacted files may triple that.
    """
    return Bound(memory_bytes // 16 + 3 * table_bytes + 1_024 * records, grace_seconds=120)


def artifact_bytes(examples: int, models: int) -> Bound:
    """The models with their reports, and the training sets that are stored or await garbage collection.

    An example has about 50 bytes, and is stored in its part and in the whole file.
    """
    return Bound(2 * MIB + 200 * examples + (128 << 10) * models, grace_seconds=120)


def unpooled_memory_bytes(earlier: Sequence[Sample], budget_bytes: int) -> Bound:
    """Stored data may fill the pools, but explains no growth of the other memory after the warm-up.

    The margin is for allocator fragmentation.
    """
    if not earlier or earlier[-1].seconds - earlier[0].seconds < _WARM_UP_SECONDS:
        return Bound(budget_bytes)
    peak = max(each.value for each in earlier if each.seconds - earlier[0].seconds <= _WARM_UP_SECONDS)
    return Bound(peak + 48 * MIB, grace_seconds=120)


def violations(samples: Iterable[Sample]) -> Iterator[str]:
    """Describes each series that stayed above its bound for its grace period, at the first such time."""
    series: dict[str, list[Sample]] = defaultdict(list)
    for sample in samples:
        series[sample.name].append(sample)
    for name, values in series.items():
        since = None
        for sample in values:
            if sample.value <= sample.bound.value:
                since = None
                continue
            since = sample.seconds if since is None else since
            if sample.seconds - since >= sample.bound.grace_seconds:
                yield (
                    f"{name} was above its bound from {since:.0f} s to {sample.seconds:.0f} s: "
                    f"{sample.value:,.0f} against {sample.bound.value:,.0f}"
                )
                break

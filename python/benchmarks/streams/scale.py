"""Live events in a short and a ten times longer run, under a memory limit that includes the page cache."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from measured_node import running, timed

from . import examples
from .live import BATCH_EVENTS
from .workloads import ID, TIME, Workload

FACTOR = 10
MEMORY_MIB = 1_024
CGROUPS = Path("/sys/fs/cgroup")


def measure(binary: str, directory: Path, workload: Workload, rows: int) -> dict[str, float]:
    """Compares the cost per event of both runs."""
    results: dict[str, float] = {"events": rows, "memory_mib": MEMORY_MIB}
    for name, count in (("short", rows), ("long", FACTOR * rows)):
        costs = _run(binary, directory / name, workload, count)
        results |= {f"{name}_{key}": value for key, value in costs.items()}
    ratios = {f"{it}_ratio": results[f"long_{it}_us"] / results[f"short_{it}_us"] for it in ("cpu", "wall")}
    return results | ratios


def _run(binary: str, directory: Path, workload: Workload, rows: int) -> dict[str, float]:
    directory.mkdir()
    events = workload.events(directory, BATCH_EVENTS + rows)
    first, *batches = events.iter_slices(BATCH_EVENTS)
    times: dict[str, float] = {}
    with _cgroup() as members, running(binary, directory / "node", f"--memory={MEMORY_MIB}MiB") as node:
        members.write_text(str(node.pid))
        stream = node.client.events(workload.name, first, id=ID, time=TIME)
        examples.of_covey(stream, workload, workload.windows)
        cpu_before = node.cpu_seconds()
        written_before = node.written_bytes()
        with timed(times, "push"):
            for batch in batches:
                node.client.push(workload.name, batch.to_arrow())
        costs = {
            "cpu_us": 1e6 * (node.cpu_seconds() - cpu_before) / rows,
            "wall_us": 1e6 * times["push_wall_s"] / rows,
            "written_bytes": (node.written_bytes() - written_before) / rows,
            "peak_mib": node.peak_mib(),
        }
        found = examples.of_covey(stream, workload, workload.windows)
        examples.check(found, examples.of_polars(events, workload, workload.windows))
    return costs


@contextmanager
def _cgroup() -> Iterator[Path]:
    """The member list of a new memory cgroup below that of this process."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = {controller: path[1:] for _, controller, path in (it.split(":", 2) for it in lines)}
    if "memory" in own:
        parent, limit = CGROUPS / "memory" / own["memory"], "memory.limit_in_bytes"
    else:
        parent, limit = CGROUPS / own[""], "memory.max"
    group = parent / f"covey-bench-{os.getpid()}"
    try:
        group.mkdir()
    except OSError as error:
        raise SystemExit(f"this benchmark must create the memory cgroup {group}: {error}") from error
    try:
        (group / limit).write_text(str(MEMORY_MIB << 20))
        yield group / "cgroup.procs"
    finally:
        group.rmdir()

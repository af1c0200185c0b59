"""Events that arrive in small batches, into a stored stream with three views."""

from __future__ import annotations

from pathlib import Path

from measured_node import running, timed

from . import examples, redis
from .workloads import ID, TIME, Workload

BATCH_EVENTS = 1_000


def measure(binary: str, directory: Path, workload: Workload, rows: int) -> dict[str, float]:
    """Sends the same batches to Redis and to Covey. Compares Covey's windows with those of Polars."""
    events = workload.events(directory, BATCH_EVENTS + rows)
    first, *batches = events.iter_slices(BATCH_EVENTS)
    results: dict[str, float] = {"events": rows}
    results["redis_cpu_us"] = 1e6 * redis.cpu_seconds(directory, workload, batches) / rows
    tables = [it.to_arrow() for it in batches]
    with running(binary, directory / "node") as node:
        stream = node.client.events(workload.name, first, id=ID, time=TIME)
        examples.of_covey(stream, workload, workload.windows)
        cpu_before, written_before, threads_before = node.cpu_seconds(), node.written_bytes(), node.threads()
        with timed(results, "push", node):
            for table in tables:
                node.client.push(workload.name, table)
        cpu_seconds = node.cpu_seconds() - cpu_before
        busiest = max(used - threads_before.get(thread, 0) for thread, used in node.threads().items())
        results |= {
            "events_per_second": rows / results["push_wall_s"],
            "cpu_us": 1e6 * cpu_seconds / rows,
            "written_bytes": (node.written_bytes() - written_before) / rows,
            "busiest_thread_share": busiest / cpu_seconds,
            "peak_mib": node.peak_mib(),
        }
        found = examples.of_covey(stream, workload, workload.windows)
        examples.check(found, examples.of_polars(events, workload, workload.windows))
    return results | {"cpu_ratio": results["cpu_us"] / results["redis_cpu_us"]}

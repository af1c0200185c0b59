"""The client's peak memory from a Parquet file of events to a model, at several sizes. Needs Linux.

    python event_files.py [--events 300000 3000000]

The events are the flights of 2013, repeated in earlier years as often as needed. Each size has a node and a
client process of its own. The result is one line of JSON.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from measured_node import REQUEST_SECONDS, running

import covey
from covey.transport.access import local_access

FLIGHTS = Path(__file__).resolve().parents[2] / "examples/flights/data/flights.parquet"
QUERY = """
    copy (
        select row_number() over (order by departs) as id, * from (
            select make_timestamp(epoch_us(time_hour)) + to_minutes(minute) - to_years(back::int) as departs,
                carrier, origin, distance, arr_delay > 15 as late
            from read_parquet('{flights}'), range({events} // 100000 + 1) as years(back)
            where arr_delay is not null order by departs desc limit {events}
        ) order by id
    ) to '{path}'
"""


def main() -> None:
    """Measures each size and prints the results."""
    parser = argparse.ArgumentParser(description="Measures the client's memory from a file to a model.")
    parser.add_argument("--events", type=int, nargs="+", default=[300_000, 3_000_000])
    results = [measure(events) for events in parser.parse_args().events]
    peaks = [it["client_peak_mib"] for it in results]
    print(json.dumps({"sizes": results, "largest_to_smallest_peak": round(max(peaks) / min(peaks), 3)}))


def measure(events: int) -> dict[str, float]:
    """Writes a file, and has a new process train on it."""
    # The client's process imports this module, and must not load DuckDB.
    import duckdb

    with tempfile.TemporaryDirectory() as directory, running(None, Path(directory) / "node") as node:
        path = Path(directory) / "flights.parquet"
        duckdb.execute(QUERY.format(flights=FLIGHTS, events=events, path=path))
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            result = process.submit(train, node.endpoint, path).result()
        if result["events"] != events:
            raise SystemExit(f"{result['events']} of {events} events were stored")
        return result | {"node_peak_mib": round(node.peak_mib())}


def train(endpoint: str, path: Path) -> dict[str, float]:
    """Stores the events and trains a model."""
    with covey.Client(local_access(endpoint, REQUEST_SECONDS)) as client:
        start = time.perf_counter()
        flights = client.events("flights", path, id="id", time="departs")
        stored = time.perf_counter()
        features = [flights["distance"], flights["carrier"], flights.by("origin").count("1h")]
        flights.training_set(features, label="late").train()
        status = Path("/proc/self/status").read_text()
        return {
            "events": flights.report.added if flights.report else 0,
            "storing_seconds": round(stored - start, 1),
            "training_seconds": round(time.perf_counter() - stored, 1),
            "client_peak_mib": round(int(status.split("VmHWM:")[1].split()[0]) / 1_024),
        }


if __name__ == "__main__":
    main()

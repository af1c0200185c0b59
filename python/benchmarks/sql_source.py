"""Measures loading a PostgreSQL table, and polling it when nothing has changed.

Usage: python sql_source.py COVEY [--rows N] [--output FILE]. Needs PostgreSQL. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import importlib
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pyarrow.parquet as pq
from measured_node import Node, running
from support import launcher
from support.databases.drivers import library
from support.databases.payments import node_options
from support.databases.postgres import USER, Postgres, postgres

import covey

ROWS, SMALL_ROWS, CARDS, POLL_SECONDS = 3_000_000, 10_000, 10_000, 15
Results = dict[str, float]


@contextmanager
def new_node(binary: str, server: Postgres) -> Iterator[Node]:
    """A node with an empty view, so that no measurement pays for another's compactions."""
    card = covey.Entity("card", {"card_id": "int64"})
    columns = {"id": "int64", "amount": "float64", "shop": "string"}
    windows = [covey.Aggregate("amount", "sum", "1d")]
    with (
        tempfile.TemporaryDirectory() as name,
        running(binary, Path(name, "node"), "--memory=1GiB", *node_options(Path(name), server)) as node,
    ):
        node.client.apply(
            card, covey.FeatureView("payments", card, columns, event_key="id", aggregates=windows)
        )
        yield node


def create(server: Postgres, table: str, rows: int) -> None:
    """Creates a table with one payment per second, and an index on its cursor."""
    server.execute(
        f"""CREATE UNLOGGED TABLE {table} AS SELECT id, floor(random() * {CARDS})::bigint AS card_id,
            ceil(random() * 2000) / 4 AS amount, 'shop ' || id % 50 AS shop,
            timestamptz '2026-01-01' + id * interval '1 second' AS event_time
        FROM generate_series(1, {rows}::bigint) id;
        CREATE INDEX ON {table} (event_time); VACUUM ANALYZE {table}"""  # noqa: S608 (constant names)
    )


def read_and_push(binary: str, server: Postgres, rows: int) -> Results:
    """Reads the large table with the driver, and pushes it from Parquet. Writing the file is not timed."""
    sys.path.append(str(library("postgresql").parents[1]))
    driver = importlib.import_module("adbc_driver_postgresql.dbapi")
    with driver.connect(f"{server.address}?user={USER}") as connection, connection.cursor() as cursor:
        started = time.perf_counter()
        cursor.execute("SELECT * FROM large")
        table = cursor.fetch_arrow_table()
        read = time.perf_counter() - started
    with new_node(binary, server) as node:
        path = node.directory.with_name("rows.parquet")
        pq.write_table(table, path)
        started = time.perf_counter()
        if node.command("feature", "push", "payments", f"--file={path}")["accepted"] != rows:
            raise RuntimeError("the push has not stored all rows")
        return {"sql_read_s": read, "sql_push_s": time.perf_counter() - started}


def idle_polls(server: Postgres, node: Node) -> tuple[float, float]:
    """The node's CPU time in ms, and the blocks that PostgreSQL accesses for its tables, per second."""
    blocks = (
        "SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit) FROM pg_statio_user_tables"
    )
    samples = []
    for _ in range(2):
        # The first wait lets the overlap and the compactions end.
        time.sleep(POLL_SECONDS)
        samples.append((node.cpu_seconds() * 1e3, int(server.execute(blocks))))
    before, after = samples
    return (after[0] - before[0]) / POLL_SECONDS, (after[1] - before[1]) / POLL_SECONDS


def load(binary: str, server: Postgres, table: str, rows: int) -> Results:
    """Loads a table with a source that polls every second."""
    source = covey.Source(
        "payments",
        "payments",
        server.address,
        connection="shop",
        table=table,
        cursor="event_time",
        every="1s",
        overlap="1s",
    )
    with new_node(binary, server) as node:
        started = time.perf_counter()
        node.client.apply(source)
        (status,) = launcher.wait_for(
            lambda: node.command("source", "list"),
            lambda it: it[0]["rows"] or it[0]["trouble"],
            timeout=1_800,
            poll=0.25,
        )
        seconds = time.perf_counter() - started
        if status["rows"] != rows:
            raise RuntimeError(f"the source has failed: {status}")
        cpu_ms, blocks = idle_polls(server, node)
        peak_mib = node.peak_mib()
    polls = {f"sql_poll_{table}_cpu_ms": cpu_ms, f"sql_poll_{table}_blocks": blocks}
    return polls | {"sql_rows": rows, "sql_load_s": seconds, "sql_peak_mib": peak_mib}


def measure(binary: str, rows: int) -> Results:
    """Runs all measurements. Those of the load are for the large table."""
    with postgres() as server:
        create(server, "small", SMALL_ROWS)
        create(server, "large", rows)
        results = (
            read_and_push(binary, server, rows)
            | load(binary, server, "small", SMALL_ROWS)
            | load(binary, server, "large", rows)
        )
    return results | {
        "sql_load_ratio": results["sql_load_s"] / (results["sql_read_s"] + results["sql_push_s"]),
        "sql_poll_ratio": results["sql_poll_large_cpu_ms"] / results["sql_poll_small_cpu_ms"],
    }


def main() -> None:
    """Runs this part of `sources.py` alone."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("covey", help="the release binary")
    parser.add_argument("--rows", type=int, default=ROWS)
    parser.add_argument("--output", type=Path, help="also write the results to this file")
    arguments = parser.parse_args()
    results = measure(arguments.covey, arguments.rows)
    text = json.dumps({name: round(value, 3) for name, value in results.items()}, indent=2)
    print(text)
    if arguments.output:
        arguments.output.write_text(f"{text}\n")


if __name__ == "__main__":
    main()

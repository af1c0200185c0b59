"""Rows a second that data frames travel at: into a store, and back as feature vectors.

    python frames.py covey|feast|parquet [--rows 1000000] [--vectors 100000]

Each system runs where it is installed and works in a folder of its own. Writing is a frame of five numbers, a
key and a time; reading is vectors of fifty numbers into pandas. The result is one line of JSON.
"""

from __future__ import annotations

import argparse
import json
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import numpy as np
import pandas as pd

NARROW, WIDE = 5, 50
# The benchmark interface: write a frame with N numeric columns, and read feature vectors by key.
Write = Callable[[pd.DataFrame, int], object]
Read = Callable[[pd.DataFrame], pd.DataFrame]


def main() -> None:
    """Runs one system and prints the measurements."""
    parser = argparse.ArgumentParser(description="Measures how fast data frames travel.")
    parser.add_argument("system", choices=["covey", "feast", "parquet"])
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--vectors", type=int, default=100_000)
    arguments = parser.parse_args()
    system = {"covey": covey_store, "feast": feast_store, "parquet": parquet_files}[arguments.system]
    with tempfile.TemporaryDirectory() as directory, system(Path(directory)) as (write, read):
        rows = frame(arguments.rows, NARROW)
        written = seconds(lambda: write(rows, NARROW))
        vectors = frame(arguments.vectors, WIDE)
        write(vectors, WIDE)
        keys = vectors[["key"]]
        found = read(keys)
        if not np.array_equal(np.sort(found.filter(like="n0").iloc[:, 0]), np.sort(vectors["n0"])):
            raise SystemExit("what was read is not what was written")
        reading = min(seconds(lambda: read(keys)) for _ in range(3))
    result = {"written_per_second": arguments.rows / written, "read_per_second": arguments.vectors / reading}
    rounded = {name: round(value) for name, value in result.items()}
    print(json.dumps({"system": arguments.system, **rounded}))


def frame(rows: int, numbers: int) -> pd.DataFrame:
    """A frame with a key, a timestamp and N numeric columns."""
    random = np.random.default_rng(1)
    columns = {f"n{index}": random.random(rows) for index in range(numbers)}
    now = pd.Timestamp.now("UTC").floor("s") - pd.Timedelta("1min")
    return pd.DataFrame({"key": np.arange(rows), "event_time": now, **columns})


def seconds(work: Callable[[], object]) -> float:
    """How long some work takes."""
    start_time = time.perf_counter()
    work()
    return time.perf_counter() - start_time


@contextmanager
def covey_store(folder: Path) -> Iterator[tuple[Write, Read]]:
    """A node of Covey."""
    from measured_node import running

    import covey

    with running(None, folder / "node") as node:
        client = node.client
        client.apply(covey.Entity(name="key", join_keys={"key": "int64"}))
        for numbers in (NARROW, WIDE):
            columns = [covey.Column(f"n{index}", "float64") for index in range(numbers)]
            client.apply(covey.FeatureView(name=f"v{numbers}", entity="key", columns=columns))
        client.apply(covey.FeatureService(name="wide", views=[covey.Selection(f"v{WIDE}")]))
        yield (
            lambda rows, numbers: client.push(f"v{numbers}", rows),
            lambda keys: client.features("wide", keys).to_pandas(),
        )


@contextmanager
def redis_server(folder: Path) -> Iterator[str]:
    """Runs Redis without persistence and yields its address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as server:  # noqa: S603
        try:
            if not any("Ready to accept connections" in line for line in server.stdout or ()):
                raise SystemExit("redis-server did not start")
            yield f"127.0.0.1:{port}"
        finally:
            server.terminate()


@contextmanager
def feast_store(folder: Path) -> Iterator[tuple[Write, Read]]:
    """Feast's SDK with a Redis online store."""
    with redis_server(folder) as address:
        yield feast_client(folder, address)


def feast_client(folder: Path, redis: str) -> tuple[Write, Read]:
    """Creates a Feast repository that uses the Redis server at this address."""
    from feast import Entity, FeatureStore, FeatureView, Field, FileSource, ValueType
    from feast.types import Float64

    settings = "project: bench\nprovider: local\nregistry: registry.db\n"
    settings += f"online_store: {{type: redis, connection_string: '{redis}'}}\n"
    settings += "entity_key_serialization_version: 3\n"
    (folder / "feature_store.yaml").write_text(settings)
    store = FeatureStore(str(folder))
    key = Entity(name="key", join_keys=["key"], value_type=ValueType.INT64)
    objects: list[object] = [key]
    for numbers in (NARROW, WIDE):
        path = folder / f"v{numbers}.parquet"
        frame(1, numbers).to_parquet(path)
        objects.append(
            FeatureView(
                name=f"v{numbers}",
                entities=[key],
                ttl=timedelta(0),
                schema=[Field(name=f"n{index}", dtype=Float64) for index in range(numbers)],
                source=FileSource(path=str(path), timestamp_field="event_time"),
            )
        )
    store.apply(objects)
    features = [f"v{WIDE}:n{index}" for index in range(WIDE)]
    return (
        lambda rows, numbers: store.write_to_online_store(f"v{numbers}", rows),
        lambda keys: store.get_online_features(features, keys.to_dict("records")).to_df(),
    )


@contextmanager
def parquet_files(folder: Path) -> Iterator[tuple[Write, Read]]:
    """Plain files without keys or timestamps: the upper bound for the disk and pandas."""
    yield (
        lambda rows, numbers: rows.to_parquet(folder / f"v{numbers}.parquet"),
        lambda _keys: pd.read_parquet(folder / f"v{WIDE}.parquet"),
    )


if __name__ == "__main__":
    main()

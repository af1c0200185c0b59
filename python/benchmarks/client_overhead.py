"""Measures the time that the client adds to a single-row read, prediction and vector search.

Usage: python client_overhead.py BINARY [--rounds N]. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pyarrow as pa
from google.protobuf.message import Message
from measured_node import running

import covey
from covey.v1 import common_pb2 as common
from covey.v1 import features_pb2 as features
from covey.v1 import serving_pb2 as serving

ENTITIES, DIMENSION, NEIGHBORS, CALLS_PER_ROUND = 200, 128, 10, 50
NAMES = [f"f{index}" for index in range(50)]
WIDTHS = (10, 50)
RANDOM = np.random.default_rng(0)
VALUES = RANDOM.normal(size=(ENTITIES, len(NAMES)))
VECTORS = RANDOM.normal(size=(ENTITIES, DIMENSION)).astype(np.float32)
KEY = 7
LOCAL = common.Consistency(local=common.Consistency.Local())


@dataclass(frozen=True)
class Case:
    """The same request through the client, up to Python values, and as a bare call."""

    client: Callable[[], list[dict[str, Any]]]
    bare: Callable[[], Any]


def load(client: covey.Client) -> None:
    """Stores the features and vectors, and deploys a model of ten features and one request feature."""
    columns = [covey.Column(name, "float64") for name in NAMES]
    selections = {width: [covey.Selection("items", features=NAMES[:width])] for width in WIDTHS}
    client.apply(
        covey.Entity(name="item", join_keys={"item_id": "int64"}),
        covey.FeatureView(name="items", entity="item", columns=columns),
        covey.FeatureView(
            name="shapes", entity="item", columns=[covey.Column("shape", f"vector({DIMENSION})")]
        ),
        *(covey.FeatureService(name=f"read_{width}", views=views) for width, views in selections.items()),
        covey.FeatureService(name="sales", views=selections[10], request={"price": "float64"}),
    )
    keys = {"item_id": np.arange(ENTITIES), "event_time": np.datetime64("2025-01-01T00:00:00")}
    client.push("items", {**keys, **dict(zip(NAMES, VALUES.T, strict=True))})
    client.push("shapes", {**keys, "shape": VECTORS})
    examples = {**keys, "price": VALUES[:, -1], "sold": VALUES[:, 0] + VALUES[:, -2] > VALUES[:, -1]}
    examples["event_time"] = np.datetime64("2025-01-02T00:00:00")
    client.build_dataset("sales", examples, service="sales", label="sold", progress=False)
    client.train("sales", algorithm="logistic_regression", model="sales", alias="live", progress=False)
    client.apply(covey.Deployment(name="sales", model="sales", alias="live"))


def encoded(row: dict[str, Any]) -> common.Table:
    """One row in the format that the client sends, so that the node does the same work for both."""
    table, stream = pa.Table.from_pylist([row]), pa.BufferOutputStream()
    with pa.ipc.new_stream(stream, table.schema) as writer:
        writer.write_table(table)
    return common.Table(arrow=stream.getvalue().to_pybytes())


def bare(channel: grpc.Channel, method: str, request: Message, reply: type[Message]) -> Callable[[], Any]:
    """Sends a prepared message without headers or a deadline, and reads no value from the response."""
    call = channel.unary_unary(f"/covey.v1.{method}", type(request).SerializeToString, reply.FromString)
    return lambda: call(request)


def read(client: covey.Client, channel: grpc.Channel, width: int) -> Case:
    """Reads one entity's features."""
    service, row = f"read_{width}", {"item_id": KEY}
    request = features.GetOnlineFeaturesRequest(service=service, entities=encoded(row), consistency=LOCAL)
    case = Case(
        lambda: client.features(service, row).to_pylist(),
        bare(channel, "Features/GetOnlineFeatures", request, features.GetOnlineFeaturesReply),
    )
    np.testing.assert_array_equal(list(case.client()[0].values()), VALUES[KEY, :width])
    np.testing.assert_equal(
        pa.ipc.open_stream(case.bare().features.arrow).read_all().to_pylist(), case.client()
    )
    return case


def predict(client: covey.Client, channel: grpc.Channel) -> Case:
    """Scores one entity with a request feature."""
    row = {"item_id": KEY, "price": 0.5}
    request = serving.PredictRequest(deployment="sales", rows=encoded(row), consistency=LOCAL)
    case = Case(
        lambda: client.predict("sales", row).to_pylist(),
        bare(channel, "Serving/Predict", request, serving.PredictReply),
    )
    np.testing.assert_equal(case.client()[0]["prediction"], case.bare().predictions[0])
    return case


def search(client: covey.Client, channel: grpc.Channel, vector: Any) -> Case:
    """Finds the neighbors of one vector."""
    request = features.FindNearestRequest(
        view="shapes", column="shape", vector=vector, entity=encoded({}), count=NEIGHBORS, consistency=LOCAL
    )
    case = Case(
        lambda: client.nearest("shapes", "shape", vector=vector, count=NEIGHBORS).to_pylist(),
        bare(channel, "Features/FindNearest", request, features.FindNearestReply),
    )
    nearest = np.argsort(-(VECTORS @ vector) / np.linalg.norm(VECTORS, axis=1))[:NEIGHBORS]
    np.testing.assert_array_equal([row["item_id"] for row in case.client()], nearest)
    np.testing.assert_equal([row["similarity"] for row in case.client()], list(case.bare().scores))
    return case


def cases(client: covey.Client, channel: grpc.Channel) -> dict[str, Case]:
    """All cases, whose results have been checked."""
    return {
        **{f"read_{width}_features": read(client, channel, width) for width in WIDTHS},
        "predict": predict(client, channel),
        "search_with_array": search(client, channel, VECTORS[KEY]),
        "search_with_list": search(client, channel, VECTORS[KEY].tolist()),
    }


def measure(case: Case, rounds: int) -> dict[str, float]:
    """Median latency and CPU time of the calling thread. The two sides alternate, after a warm-up round."""
    samples: dict[str, list[float]] = {}
    for _ in range(rounds + 1):
        for side, call in (("bare", case.bare), ("client", case.client)):
            for _ in range(CALLS_PER_ROUND):
                cpu, wall = time.thread_time(), time.perf_counter()
                call()
                wall, cpu = time.perf_counter() - wall, time.thread_time() - cpu
                samples.setdefault(f"{side}_ms", []).append(wall)
                samples.setdefault(f"{side}_cpu_ms", []).append(cpu)
    medians = {name: statistics.median(each[CALLS_PER_ROUND:]) * 1e3 for name, each in samples.items()}
    medians |= {f"added_{it}": medians[f"client_{it}"] - medians[f"bare_{it}"] for it in ("ms", "cpu_ms")}
    return {name: round(value, 3) for name, value in medians.items()}


def main() -> None:
    """Runs the benchmark on one node."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=100)
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        running(arguments.binary, Path(directory, "node")) as node,
    ):
        client = node.client
        load(client)
        target = node.endpoint.removeprefix("http://")
        with grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
            results = {name: measure(case, arguments.rounds) for name, case in cases(client, channel).items()}
    print(json.dumps(results))


if __name__ == "__main__":
    main()

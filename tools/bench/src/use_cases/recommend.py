"""Ranks 500 nearest neighbors to a top 10: Covey against FAISS, Redis and LightGBM in a Python service.

Run as a script, this file is that service.
"""

from __future__ import annotations

import http.client
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import faiss
import lightgbm
import numpy as np
import orjson
import pyarrow as pa
import pyarrow.parquet as pq
import redis
import uvicorn
from node import Node, free_port, log

ITEMS, USERS, DIMENSION = 100_000, 10_000, 64
ITEM_FEATURES, USER_FEATURES, SEEN = 12, 8, 20
CANDIDATES, TOP, TREES = 500, 10, 100
# The HNSW parameters of both indexes. A search explores as many vectors as it returns.
CONNECTIVITY, BUILD_EFFORT = 16, 128
REQUESTS, WARM_UP, ROUNDS = 2_000, 200, 10
STARTUP_SECONDS = 120
EVENT_TIME = np.datetime64("2025-01-01", "us")
INPUTS = [f"items__f{n}" for n in range(ITEM_FEATURES)] + [f"users__f{n}" for n in range(USER_FEATURES)]

Call = Callable[[int], list[int]]


def columns(count: int) -> str:
    """The YAML of numeric columns."""
    return ", ".join(f"{{name: f{number}, type: float32}}" for number in range(count))


FEATURES = f"""
{{kind: Entity, name: user, join_keys: [{{name: user_id, type: int64}}]}}
---
{{kind: Entity, name: item, join_keys: [{{name: item_id, type: int64}}]}}
---
kind: FeatureView
name: users
entity: user
columns:
  [{{name: taste, type: vector({DIMENSION})}}, {{name: seen, type: list(int64)}}, {columns(USER_FEATURES)}]
---
kind: FeatureView
name: items
entity: item
columns: [{{name: in_stock, type: bool}}, {columns(ITEM_FEATURES)}]
---
kind: FeatureView
name: vectors
entity: item
columns: [{{name: embedding, type: vector({DIMENSION})}}]
indexes:
  - {{column: embedding, similarity: dot_product, connectivity: {CONNECTIVITY}, build_effort: {BUILD_EFFORT}}}
---
{{kind: FeatureService, name: shop, views: [{{view: items}}, {{view: users}}]}}
"""
SERVING = f"""
{{kind: Model, name: ranker, file: ranker.txt, service: shop, alias: champion}}
---
kind: Deployment
name: home
model: ranker
alias: champion
retrieval:
  item: item_id
  sources: [{{nearest: {{view: vectors, column: embedding, query: users__taste, count: {CANDIDATES}}}}}]
  filter: items__in_stock
  exclude: [users__seen]
  count: {TOP}
"""


class Data:
    """Generated users and items with clustered unit vectors, and a LambdaRank model."""

    def __init__(self, users: int, items: int) -> None:
        random = np.random.default_rng(0)
        centers = random.normal(size=(100, DIMENSION))

        def vectors(count: int) -> Any:
            points = centers[random.integers(0, len(centers), count)] + random.normal(size=(count, DIMENSION))
            return (points / np.linalg.norm(points, axis=1, keepdims=True)).astype(np.float32)

        self.taste, self.embedding = vectors(users), vectors(items)
        self.users = random.normal(size=(users, USER_FEATURES)).astype(np.float32)
        self.items = random.normal(size=(items, ITEM_FEATURES)).astype(np.float32)
        self.in_stock = random.random(items) < 0.9
        # A user has seen some of the items that a search finds.
        exact = faiss.IndexFlatIP(DIMENSION)
        exact.add(self.embedding)
        self.nearest = exact.search(self.taste, CANDIDATES + SEEN)[1]
        self.seen = np.ascontiguousarray(self.nearest[:, : 5 * SEEN : 5])
        rows = random.normal(size=(20_000, len(INPUTS))).astype(np.float32)
        relevance = (rows[:, :USER_FEATURES] * rows[:, ITEM_FEATURES:]).sum(1) + rows[:, :ITEM_FEATURES].sum(
            1
        )
        examples = lightgbm.Dataset(
            rows, np.digitize(relevance, [2, 5]), group=[20] * 1_000, feature_name=INPUTS
        )
        self.model = lightgbm.train({"objective": "lambdarank", "verbose": -1}, examples, TREES)

    def expected(self, user: int) -> list[int]:
        """The best items after an exact search."""
        items = self.nearest[user][~np.isin(self.nearest[user], self.seen[user])]
        items = items[self.in_stock[items]]
        rows = np.hstack([self.items[items], np.tile(self.users[user], (len(items), 1))])
        return list(items[np.argsort(-self.model.predict(rows), kind="stable")[:TOP]].tolist())


def load_covey(node: Node, data: Data, work: Path) -> None:
    """Pushes the data, and deploys the model."""
    node.apply(FEATURES)

    def push(view: str, key: str, numbers: Any, **others: Any) -> None:
        table = {key: np.arange(len(numbers)), "event_time": np.full(len(numbers), EVENT_TIME), **others}
        table |= {f"f{number}": column for number, column in enumerate(numbers.T)}
        pq.write_table(pa.table(table), work / "rows.parquet")
        node.command("feature", "push", view, "--file", work / "rows.parquet")

    push("users", "user_id", data.users, taste=pa.array(list(data.taste)), seen=pa.array(list(data.seen)))
    push("items", "item_id", data.items, in_stock=data.in_stock)
    push("vectors", "item_id", data.items[:, :0], embedding=pa.array(list(data.embedding)))
    node.command("feature", "index", "vectors", "--wait")
    node.apply(SERVING)
    node.wait_until_idle()


def load_peer(store: redis.Redis, data: Data, work: Path) -> None:
    """Builds the index, and stores each user and item as one packed value."""
    index = faiss.IndexHNSWFlat(DIMENSION, CONNECTIVITY, faiss.METRIC_INNER_PRODUCT)
    index.hnsw.efConstruction = BUILD_EFFORT
    index.add(data.embedding)
    faiss.write_index(index, str(work / "index.faiss"))
    items = np.column_stack([data.items, data.in_stock]).astype(np.float32)
    store.mset({b"i%d" % item: row.tobytes() for item, row in enumerate(items)})
    users = enumerate(zip(data.seen, data.taste, data.users, strict=True))
    store.mset({b"u%d" % user: b"".join(part.tobytes() for part in parts) for user, parts in users})


def serve(work: Path, port: int, redis_port: int) -> None:
    """Runs the peer: a bare ASGI application with two Redis calls per request and vectorized features."""
    faiss.omp_set_num_threads(1)
    index = faiss.read_index(str(work / "index.faiss"))
    index.hnsw.efSearch = CANDIDATES + SEEN
    model = lightgbm.Booster(model_file=work / "ranker.txt")
    store: Any = redis.Redis("127.0.0.1", redis_port)
    keys = np.array([b"i%d" % item for item in range(index.ntotal)], dtype=object)

    def recommend(user: int) -> bytes:
        packed = store.get(b"u%d" % user)
        seen, numbers = (
            np.frombuffer(packed, np.int64, SEEN),
            np.frombuffer(packed, np.float32, offset=8 * SEEN),
        )
        items = index.search(numbers[None, :DIMENSION], CANDIDATES + SEEN)[1][0]
        items = items[(items >= 0) & (items[:, None] != seen).all(1)][:CANDIDATES]
        stored = np.frombuffer(b"".join(store.mget(keys[items].tolist())), np.float32).reshape(len(items), -1)
        in_stock = stored[:, -1] > 0
        items = items[in_stock]
        rows = np.empty((len(items), len(INPUTS)), np.float32)
        rows[:, :ITEM_FEATURES], rows[:, ITEM_FEATURES:] = stored[in_stock, :-1], numbers[DIMENSION:]
        scores: Any = model.predict(rows, num_threads=1)
        best = np.argsort(-scores, kind="stable")[:TOP]
        return orjson.dumps({"items": items[best].tolist(), "scores": scores[best].tolist()})

    async def application(_scope: Any, receive: Any, send: Any) -> None:
        body = recommend(orjson.loads((await receive())["body"])["user_id"])
        headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    uvicorn.run(
        application, host="127.0.0.1", port=port, lifespan="off", log_level="warning", timeout_keep_alive=600
    )


@contextmanager
def process(port: int, *command: object) -> Iterator[None]:
    """Runs a server until the block ends."""
    with subprocess.Popen([str(word) for word in command], stdout=subprocess.DEVNULL) as server:
        try:
            deadline = time.monotonic() + STARTUP_SECONDS
            while not is_listening(port):
                if server.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"`{command[0]}` did not start")
                time.sleep(0.1)
            yield
        finally:
            server.terminate()


def is_listening(port: int) -> bool:
    """Whether a loopback port accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def post(connection: http.client.HTTPConnection, path: str, request: object) -> Any:
    """Sends JSON on a persistent connection, and returns the response."""
    connection.request("POST", path, orjson.dumps(request), {"Content-Type": "application/json"})
    response = connection.getresponse()
    body = response.read()
    if response.status != http.HTTPStatus.OK:
        sys.exit(f"{path} returned {response.status}: {body!r}")
    return orjson.loads(body)


def covey_call(address: str) -> Call:
    """Requests recommendations from Covey."""
    connection = http.client.HTTPConnection(address)

    def call(user: int) -> list[int]:
        context = {"columns": [{"name": "user_id", "values": [{"int64Value": user}]}]}
        reply = post(connection, "/covey.v1.Serving/Recommend", {"deployment": "home", "context": context})
        return [int(value["int64Value"]) for value in reply["items"]["columns"][0]["values"]]

    return call


def peer_call(port: int) -> Call:
    """Requests recommendations from the Python service."""
    connection = http.client.HTTPConnection("127.0.0.1", port)
    return lambda user: list(post(connection, "/recommend", {"user_id": user})["items"])


def compare(calls: dict[str, Call], data: Data, requests: int) -> dict[str, float]:
    """Measures the systems in alternating rounds with the same users, and compares their results."""
    users = np.random.default_rng(1).integers(0, len(data.users), WARM_UP + requests)
    millis: dict[str, list[float]] = {name: [] for name in calls}
    found: dict[str, list[list[int]]] = {name: [] for name in calls}
    for batch in [users[:WARM_UP], *np.array_split(users[WARM_UP:], ROUNDS)]:
        for name, call in calls.items():
            for user in batch.tolist():
                started = time.perf_counter()
                items = call(user)
                millis[name].append((time.perf_counter() - started) * 1e3)
                found[name].append(items)
    expected = [set(data.expected(user)) for user in users.tolist()]
    results = {}
    for name in calls:
        p50, p99 = np.percentile(millis[name][WARM_UP:], [50, 99]).tolist()
        shared = [len(best.intersection(items)) for best, items in zip(expected, found[name], strict=True)]
        results |= {f"recommend_{name}_p50_ms": p50, f"recommend_{name}_p99_ms": p99}
        results[f"recommend_{name}_agreement"] = sum(shared) / (TOP * len(shared))
    results["recommend_speedup"] = results["recommend_peer_p50_ms"] / results["recommend_covey_p50_ms"]
    return results


def measure(binary: Path, work: Path, scale: float) -> dict[str, float]:
    """Runs the phase."""
    data = Data(max(100, int(USERS * scale)), max(2_000, int(ITEMS * scale)))
    data.model.save_model(work / "ranker.txt")
    redis_port = free_port()
    redis_server = ["redis-server", "--bind", "127.0.0.1", "--port", redis_port, "--save", "", "--dir", work]
    with process(redis_port, *redis_server), Node(binary, work / "node", "--memory=4GiB") as node:
        log("loading", len(data.items), "items")
        load_peer(redis.Redis("127.0.0.1", redis_port), data, work)
        load_covey(node, data, work)
        port = free_port()
        with process(port, sys.executable, __file__, work, port, redis_port):
            calls = {"covey": covey_call(node.api), "peer": peer_call(port)}
            return compare(calls, data, max(100, int(REQUESTS * scale)))


if __name__ == "__main__":
    serve(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))

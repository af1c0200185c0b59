"""The vector index against FAISS HNSW: latency at equal recall, and recall under filters."""

from __future__ import annotations

import statistics
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import faiss
import grpc
import numpy as np
import numpy.typing as npt
import pyarrow as pa
from node import Node, log

import covey
from covey.wire import features_pb2 as features

Floats = npt.NDArray[np.float32]
Integers = npt.NDArray[np.int64]

VECTORS, DIMENSION, COUNT = 1_000_000, 128, 10
QUERIES, FILTERED_QUERIES, ROUNDS = 1_000, 200, 5
# Embeddings have clusters, and fewer degrees of freedom than dimensions.
CLUSTER_ROWS, LATENT_DIMENSION, NOISE = 1_000, 24, 0.5
# Covey's defaults, which FAISS uses too.
CONNECTIVITY, BUILD_EFFORT = 16, 100
FAISS_EFFORTS = range(COUNT, 513, 2)
# A row's bucket is independent of its vector. The filters pass this many of the buckets.
BUCKETS = 1_000
FILTERS = {"100pct": 1_000, "10pct": 100, "1pct": 10, "0_1pct": 1}
# Indexes may use an eighth of this.
MEMORY = "12GiB"
DEFINITIONS = f"""
kind: Entity
name: item
join_keys: [{{name: item_id, type: int64}}]
---
kind: FeatureView
name: items
entity: item
columns: [{{name: embedding, type: vector({DIMENSION})}}, {{name: bucket, type: int64}}]
"""
INDEX = "indexes: [{column: embedding, similarity: cosine}]\n"
# A view without rows, for the cost of the client, the transport and the request itself.
EMPTY = f"""---
kind: FeatureView
name: empty
entity: item
columns: [{{name: embedding, type: vector({DIMENSION})}}]
{INDEX}"""


def measure(binary: Path, work: Path, scale: float, spread: float) -> dict[str, float]:
    """Builds both indexes over the same vectors, and searches them one query at a time."""
    rows = max(int(VECTORS * scale), 20_000)
    log(f"generating {rows} vectors with a spread of {spread}")
    vectors, queries = _generate(rows, rows, spread, seed=1), _generate(QUERIES, rows, spread, seed=2)
    buckets = np.random.default_rng(3).integers(BUCKETS, size=rows)
    truth = _exact(vectors, queries, np.arange(rows))
    file = work / f"faiss-{rows}-{spread}-{CONNECTIVITY}-{BUILD_EFFORT}.index"
    peer, peer_build_s = _faiss_index(vectors, file)
    results = {"ann_vectors": float(rows), "ann_spread": spread, "ann_faiss_build_s": peer_build_s}
    with (
        Node(binary, work / "node", f"--memory={MEMORY}") as node,
        grpc.insecure_channel(node.api) as channel,
    ):
        results |= _load(node, vectors, buckets)
        call = channel.unary_unary("/covey.v1.Features/FindNearest")
        for name, passing in FILTERS.items():
            log(f"searching with the filter {name}")
            selected = queries[:FILTERED_QUERIES]
            requests = _requests("items", selected, f"bucket < {passing}")
            expected = _exact(vectors, selected, np.flatnonzero(buckets < passing))
            results[f"ann_first_search_{name}_us"] = _p50_us(call, requests[:1])
            results[f"ann_recall_{name}"] = _recall(_found(call, requests, vectors), expected)
            results[f"ann_p50_{name}_us"] = _p50_us(call, requests)
        recall = _recall(_found(call, _requests("items", queries), vectors), truth)
        results["ann_recall"] = min(recall, *(results[f"ann_recall_{name}"] for name in FILTERS))
        results["ann_recall_unfiltered"] = recall
        log(f"recall is {recall:.3f}; tuning FAISS and comparing latencies")
        results |= _tune(peer, queries, truth, recall)
        results |= _latencies(call, peer, queries)
    return results


def _generate(count: int, rows: int, spread: float, *, seed: int) -> Floats:
    """Unit vectors from a Gaussian mixture in a latent space, with noise in all dimensions."""
    shape, random = np.random.default_rng(0), np.random.default_rng(seed)
    centers = shape.standard_normal((rows // CLUSTER_ROWS, LATENT_DIMENSION), dtype=np.float32)
    projection = shape.standard_normal((LATENT_DIMENSION, DIMENSION), dtype=np.float32)
    latent = centers[random.integers(len(centers), size=count)]
    latent += spread * random.standard_normal(latent.shape, dtype=np.float32)
    vectors: Floats = latent @ projection + NOISE * random.standard_normal(
        (count, DIMENSION), dtype=np.float32
    )
    faiss.normalize_L2(vectors)
    return vectors


def _exact(vectors: Floats, queries: Floats, passing: Integers) -> Integers:
    found: Integers = passing[faiss.knn(queries, vectors[passing], COUNT, faiss.METRIC_INNER_PRODUCT)[1]]
    return found


def _recall(found: Any, expected: Integers) -> float:
    return statistics.fmean(
        len(set(one) & set(other)) / COUNT for one, other in zip(found, expected, strict=True)
    )


def _faiss_index(vectors: Floats, file: Path) -> tuple[Any, float]:
    """The FAISS index and its build time, from an earlier run if there was one."""
    seconds = file.with_suffix(".seconds")
    if not seconds.exists():
        log(f"building a FAISS index over {len(vectors)} vectors")
        started = time.perf_counter()
        index = faiss.IndexHNSWFlat(DIMENSION, CONNECTIVITY, faiss.METRIC_INNER_PRODUCT)
        index.hnsw.efConstruction = BUILD_EFFORT
        index.add(vectors)
        elapsed = time.perf_counter() - started
        faiss.write_index(index, str(file))
        seconds.write_text(str(elapsed))
    return faiss.read_index(str(file)), float(seconds.read_text())


def _load(node: Node, vectors: Floats, buckets: Integers) -> dict[str, float]:
    """Pushes the rows, then declares the index and waits for it."""
    node.apply(DEFINITIONS + EMPTY)
    embeddings = pa.FixedSizeListArray.from_arrays(pa.array(vectors.ravel()), DIMENSION)
    table = pa.table({"item_id": np.arange(len(vectors)), "embedding": embeddings, "bucket": buckets})
    with covey.connect(node.url, timeout=600) as client:
        log("pushing the vectors")
        client.push("items", table, event_time="2026-01-01", strict=True)
        node.wait_until_idle()
        log("building Covey's index")
        started, rss_mib = time.perf_counter(), node.rss_mib()
        node.apply(DEFINITIONS + INDEX)
        (status,) = client.wait_for_index("items", timeout="2h")
        elapsed = time.perf_counter() - started
    node.wait_until_idle()
    return {
        "ann_build_s": elapsed,
        "ann_index_mib": status["memory_bytes"] / (1 << 20),
        "ann_rss_growth_mib": node.rss_mib() - rss_mib,
    }


def _requests(view: str, queries: Floats, condition: str = "") -> list[bytes]:
    return [
        features.FindNearestRequest(
            view=view, column="embedding", vector=query.tolist(), count=COUNT, filter=condition
        ).SerializeToString()
        for query in queries
    ]


def _found(call: Callable[[bytes], bytes], requests: list[bytes], vectors: Floats) -> list[list[int]]:
    """The results of the requests. Exits unless the index was ready and every score is exact."""
    found = []
    for request in requests:
        reply = features.FindNearestReply.FromString(call(request))
        items = [value.int64_value for value in reply.entities.columns[0].values]
        query = np.array(features.FindNearestRequest.FromString(request).vector)
        if reply.index_state != features.VECTOR_INDEX_STATE_READY:
            sys.exit(f"the index is in state {reply.index_state}")
        if not np.allclose(vectors[items] @ query, list(reply.scores), atol=1e-5):
            sys.exit(f"the scores of items {items} differ from their similarities")
        found.append(items)
    return found


def _tune(peer: Any, queries: Floats, truth: Integers, recall: float) -> dict[str, float]:
    """Gives FAISS the highest effort whose recall does not exceed Covey's, which favors FAISS."""
    chosen = (FAISS_EFFORTS[0], 0.0)
    for effort in FAISS_EFFORTS:
        peer.hnsw.efSearch = effort
        reached = _recall(peer.search(queries, COUNT)[1], truth)
        if reached <= recall or effort == FAISS_EFFORTS[0]:
            chosen = (effort, reached)
        if reached >= recall:
            break
    peer.hnsw.efSearch = chosen[0]
    return {"ann_faiss_effort": chosen[0], "ann_faiss_recall": chosen[1]}


def _latencies(call: Callable[[bytes], bytes], peer: Any, queries: Floats) -> dict[str, float]:
    """The median over alternating rounds of each system's p50, and of its p50 on an empty index."""
    faiss.omp_set_num_threads(1)
    empty = faiss.IndexHNSWFlat(DIMENSION, CONNECTIVITY, faiss.METRIC_INNER_PRODUCT)
    rows = list(queries[:, None, :])
    cases: dict[str, tuple[Callable[[Any], object], Sequence[Any]]] = {
        "ann_p50_us": (call, _requests("items", queries)),
        "ann_empty_call_us": (call, _requests("empty", queries)),
        "ann_faiss_p50_us": (lambda query: peer.search(query, COUNT), rows),
        "ann_faiss_empty_call_us": (lambda query: empty.search(query, COUNT), rows),
    }
    rounds = [{name: _p50_us(*case) for name, case in cases.items()} for _ in range(ROUNDS)]
    results = {name: statistics.median(each[name] for each in rounds) for name in cases}
    ours = results["ann_p50_us"] - results["ann_empty_call_us"]
    theirs = results["ann_faiss_p50_us"] - results["ann_faiss_empty_call_us"]
    return results | {"ann_latency_ratio": ours / theirs}


def _p50_us(call: Callable[[Any], object], arguments: Sequence[Any]) -> float:
    latencies = []
    for argument in arguments:
        started = time.perf_counter()
        call(argument)
        latencies.append(time.perf_counter() - started)
    return statistics.median(latencies) * 1e6

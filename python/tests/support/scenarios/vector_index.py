"""Views of random vectors, and a NumPy reference for their searches."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

import covey

ROWS, DIMENSION = 3_000, 32
VECTORS = np.random.default_rng(1).standard_normal((ROWS, DIMENSION), dtype=np.float32)
QUERIES = np.random.default_rng(2).standard_normal((20, DIMENSION), dtype=np.float32)
IDS = np.arange(ROWS)
NOW = datetime.now(timezone.utc)
ENTITY = covey.Entity(name="vi_item", join_keys={"vi_id": "int64"})


def view(name: str, *indexes: covey.VectorIndex, dimension: int = DIMENSION) -> covey.FeatureView:
    columns = [covey.Column("embedding", f"vector({dimension})"), covey.Column("bucket", "int64")]
    return covey.FeatureView(name=name, entity="vi_item", columns=columns, indexes=indexes, ttl="30d")


def rows(ids: Any, vectors: npt.NDArray[Any], buckets: Any = None) -> pa.Table:
    embeddings = pa.FixedSizeListArray.from_arrays(pa.array(vectors.ravel()), vectors.shape[1])
    buckets = np.asarray(ids) % 1_000 if buckets is None else buckets
    return pa.table({"vi_id": ids, "embedding": embeddings, "bucket": buckets})


def fill(client: covey.Client, definition: covey.FeatureView, count: int = ROWS) -> None:
    client.apply(ENTITY, definition)
    client.push(definition.name, rows(IDS[:count], VECTORS[:count]), event_time=NOW - timedelta(days=1))
    if definition.indexes:
        client.wait_for_index(definition.name, timeout="60s")


def search(client: covey.Client, name: str, vector: Any, **options: Any) -> list[int]:
    return list(client.nearest(name, "embedding", vector=vector, **options)["vi_id"].to_pylist())


def similarities(query: npt.NDArray[Any], by: str) -> Any:
    vectors, query = VECTORS.astype(np.float64), query.astype(np.float64)
    if by == "euclidean":
        return np.linalg.norm(vectors - query, axis=1)
    norms = np.linalg.norm(vectors, axis=1) * np.linalg.norm(query)
    return vectors @ query / (norms if by == "cosine" else 1)


def expected(query: npt.NDArray[Any], passing: Any = IDS, by: str = "cosine") -> list[int]:
    distances = similarities(query, by)[passing] * (1 if by == "euclidean" else -1)
    return list(passing[np.argsort(distances)[:10]].tolist())

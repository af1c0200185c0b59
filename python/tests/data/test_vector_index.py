"""Filtered vector search, with and without an index, against NumPy."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from support.launcher import cli, enable_auth, running, wait_until
from support.scenarios.vector_index import (
    DIMENSION,
    ENTITY,
    IDS,
    NOW,
    QUERIES,
    ROWS,
    VECTORS,
    expected,
    fill,
    rows,
    search,
    similarities,
    view,
)

import covey


@pytest.fixture(scope="module")
def items(client: covey.Client) -> covey.Client:
    fill(client, view("vi_plain"))
    fill(client, view("vi_indexed", covey.VectorIndex("embedding")))
    return client


@pytest.mark.parametrize("by", ["cosine", "dot_product", "euclidean"])
def test_an_index_has_high_recall_and_exact_scores(client: covey.Client, by: Any) -> None:
    fill(client, view(f"vi_{by}", covey.VectorIndex("embedding", similarity=by, search_effort=128)))
    hits = 0
    for query in QUERIES:
        result = client.nearest(f"vi_{by}", "embedding", vector=query)
        found = result["vi_id"].to_pylist()
        assert (result.approximate, result.index_state) == (True, "ready")
        assert result["similarity"].to_pylist() == pytest.approx(similarities(query, by)[found], abs=1e-9)
        hits += len(set(found) & set(expected(query, by=by)))
    assert hits >= 0.95 * 10 * len(QUERIES)


@pytest.mark.parametrize("passing", [1_000, 700, 100, 10, 1, 0])
def test_filters_apply_before_the_nearest_rows_are_chosen(items: covey.Client, passing: int) -> None:
    condition, selected, hits, total = f"bucket < {passing}", IDS[passing > IDS % 1_000], 0, 0
    assert search(items, "vi_plain", QUERIES[0], filter=condition) == expected(QUERIES[0], selected)
    for query in QUERIES:
        truth, found = (
            expected(query, selected),
            search(items, "vi_indexed", query, filter=condition, effort=100),
        )
        assert search(items, "vi_indexed", query, filter=condition, exact=True) == truth
        assert len(found) == len(truth)
        assert set(found) <= set(selected)
        hits, total = hits + len(set(found) & set(truth)), total + len(truth)
    assert hits >= 0.95 * total


@pytest.mark.parametrize("name", ["vi_plain", "vi_indexed"])
def test_a_search_without_neighbors_concatenates_with_other_results(items: covey.Client, name: str) -> None:
    found = items.nearest(name, "embedding", vector=QUERIES[0], filter="bucket < 0")
    assert found.to_pylist() == []
    other = items.nearest(name, "embedding", vector=QUERIES[0], exact=True)
    both = pa.concat_tables([found.arrow, other.arrow], promote_options="default")
    assert both.schema == pa.schema({"vi_id": pa.int64(), "similarity": pa.float64()})
    assert both["vi_id"].to_pylist() == expected(QUERIES[0])


@pytest.mark.parametrize("timeout", [60, 60.0, "1m", timedelta(minutes=1)])
def test_waiting_for_an_index_takes_seconds_or_a_duration(items: covey.Client, timeout: Any) -> None:
    assert items.wait_for_index("vi_indexed", timeout=timeout)["rows"].to_pylist() == [ROWS]


@pytest.mark.parametrize("name", ["vi_plain", "vi_indexed"])
def test_excluded_entities_are_replaced_by_the_next_nearest(items: covey.Client, name: str) -> None:
    nearest = expected(VECTORS[7])
    remaining = expected(VECTORS[7], np.setdiff1d(IDS, nearest[:4]))
    found = items.nearest(name, "embedding", entity={"vi_id": 7}, exclude={"vi_id": nearest[1:4]}, effort=200)
    assert set(found["vi_id"].to_pylist()).isdisjoint(nearest[:4])
    assert len(set(found["vi_id"].to_pylist()) & set(remaining)) >= 8
    excluded = [f"--exclude=vi_id={each}" for each in nearest[1:4]]
    listed = cli(
        items, "feature", "nearest", name, "--entity=vi_id=7", "--exact", "--filter=vi_id >= 0", *excluded
    )
    assert [row["vi_id"] for row in listed] == remaining


def test_another_metric_is_searched_exactly(items: covey.Client) -> None:
    result = items.nearest("vi_indexed", "embedding", vector=QUERIES[0], by="euclidean")
    assert not result.approximate
    assert result["vi_id"].to_pylist() == expected(QUERIES[0], by="euclidean")


def test_changes_are_visible_at_once(client: covey.Client) -> None:
    name = "vi_changing"
    fill(client, view(name, covey.VectorIndex("embedding")), 1_000)
    assert search(client, name, QUERIES[0], filter="bucket = -1") == []
    for step, query in enumerate(QUERIES[:5]):
        client.push(name, rows([step], query[None], [-1]), event_time=NOW)
        assert search(client, name, query)[0] == step
        assert step not in search(client, name, VECTORS[step], count=1)
        assert sorted(search(client, name, query, filter="bucket = -1")) == list(range(step + 1))
    client.push(name, rows([5_000], QUERIES[6:7]), event_time=NOW - timedelta(days=31))
    assert 5_000 not in search(client, name, QUERIES[6])
    client.push(name, rows([1, 2], VECTORS[1:3]), event_time=NOW, replace=True)
    assert search(client, name, VECTORS[2]) == [2, 1]
    assert client.wait_for_index(name, timeout="60s")["rows"].to_pylist() == [2]
    assert search(client, name, VECTORS[2]) == [2, 1]


def test_every_row_of_a_small_index_is_its_own_nearest_neighbor(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        fill(client, view("vi_small", covey.VectorIndex("embedding")), 1_000)
        results = [client.nearest("vi_small", "embedding", vector=vector) for vector in VECTORS[:1_000]]
    assert all(result.approximate for result in results)
    assert [result["vi_id"].to_pylist()[0] for result in results] == list(range(1_000))


def test_an_erased_vector_is_gone_before_and_after_a_restart(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        fill(client, view("vi_erased", covey.VectorIndex("embedding")), 1_000)
        assert search(client, "vi_erased", VECTORS[9])[0] == 9
        cli(client, "feature", "erase", "--entity=vi_id=9")
        assert 9 not in search(client, "vi_erased", VECTORS[9], consistency="linearizable")
    with covey.start(tmp_path / "node", timeout=60) as client:
        (status,) = cli(client, "feature", "index", "vi_erased", "--wait")
        assert (status["state"], status["rows"]) == ("ready", 999)
        result = client.nearest("vi_erased", "embedding", vector=VECTORS[9], consistency="linearizable")
        assert result.approximate
        assert len(result) == 10
        assert 9 not in result["vi_id"].to_pylist()


def has_ready_index(address: str, name: str) -> bool:
    with suppress(covey.Error), covey.connect(address, timeout=2) as client:
        return len(client.wait_for_index(name, timeout="2s")) == 1
    return False


def test_a_node_that_joins_sees_earlier_rows_updates_and_erasures(tmp_path: Path) -> None:
    name = "vi_joined"
    with covey.start(tmp_path / "first", timeout=60) as first:
        fill(first, view(name, covey.VectorIndex("embedding")), 300)
        with running(tmp_path / "second", join=first) as node:
            wait_until(lambda: has_ready_index(node.endpoint, name))
            with node.connect() as second:
                fresh = {"consistency": "linearizable"}
                found = search(second, name, QUERIES[0], filter="bucket < 100", **fresh)
                assert found == expected(QUERIES[0], IDS[:100])
                first.push(name, rows([5], QUERIES[1:2]), event_time=NOW)
                assert search(second, name, QUERIES[1], **fresh)[0] == 5
                cli(first, "feature", "erase", "--entity=vi_id=5")
                found = search(second, name, QUERIES[1], exact=True, **fresh)
                assert found == expected(QUERIES[1], np.delete(IDS[:300], 5))


def test_an_index_that_does_not_fit_leaves_the_search_exact(tmp_path: Path) -> None:
    # Indexes may use 64 MiB, and each of these rows takes 128 KiB.
    vectors = np.random.default_rng(3).standard_normal((520, 16_384), dtype=np.float32)
    plain = view("vi_large", dimension=16_384)
    with covey.start(tmp_path / "node", timeout=60, options=["--memory", "512MiB"]) as client:
        client.apply(ENTITY, plain)
        for ids in np.split(IDS[:520], 13):
            client.push("vi_large", rows(ids, vectors[ids]), event_time=NOW)
        client.apply(replace(plain, indexes=[covey.VectorIndex("embedding", similarity="euclidean")]))
        with pytest.raises(covey.StateError, match="does not fit in memory"):
            client.wait_for_index("vi_large", timeout="60s")
        result = client.nearest("vi_large", "embedding", vector=vectors[3], count=1)
        assert (result.approximate, result.index_state) == (False, "out_of_memory")
        assert result.to_pylist() == [{"vi_id": 3, "similarity": 0.0}]


def test_a_filter_on_personal_data_needs_permission(tmp_path: Path) -> None:
    columns = [covey.Column("embedding", f"vector({DIMENSION})"), covey.Column("bucket", "int64", pii=True)]
    with covey.start(tmp_path / "node", timeout=60) as anonymous:
        assert anonymous.node
        fill(anonymous, replace(view("vi_pii", covey.VectorIndex("embedding")), columns=columns), 20)
        tokens = enable_auth(anonymous, analyst="scientist")
        with covey.connect(anonymous.node.endpoint, token=tokens["root"]) as client:
            assert search(client, "vi_pii", QUERIES[0], filter="bucket = 3") == [3]
        with covey.connect(anonymous.node.endpoint, token=tokens["analyst"]) as client:
            assert search(client, "vi_pii", QUERIES[0], filter="vi_id = 3") == [3]
            with pytest.raises(covey.PermissionDeniedError, match="`bucket` has personal data"):
                search(client, "vi_pii", QUERIES[0], filter="bucket = 3")


def test_a_filter_on_a_column_that_the_index_omits_scans_the_stored_rows(client: covey.Client) -> None:
    fill(client, view("vi_omitted", covey.VectorIndex("embedding", filter_columns=["embedding"])), 100)
    assert search(client, "vi_omitted", QUERIES[0], filter="bucket < 50") == expected(QUERIES[0], IDS[:50])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"filter": "price > 1"}, "has no column `price`"),
        ({"filter": "bucket + 1"}, "must be bool"),
        ({"effort": 5_000}, "5000 candidates requested, the limit is 4096"),
        ({"exclude": {"bucket": [1]}}, "row 0 needs `vi_id`"),
        ({"exclude": {"vi_id": list(range(10_001))}}, "10001 entities excluded"),
    ],
)
def test_invalid_searches_are_rejected(items: covey.Client, options: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        search(items, "vi_indexed", QUERIES[0], **options)


@pytest.mark.parametrize(
    ("indexes", "message"),
    [
        ([covey.VectorIndex("bucket")], "only a vector column can be indexed"),
        ([covey.VectorIndex("embedding", connectivity=1)], "1 is not between 4 and 128"),
        ([covey.VectorIndex("embedding", filter_columns=["price"])], "there is no column `price`"),
        ([covey.VectorIndex("embedding")] * 2, "already has an index"),
    ],
)
def test_invalid_indexes_are_rejected(
    items: covey.Client, indexes: list[covey.VectorIndex], message: str
) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        items.apply(view("vi_invalid", *indexes))

"""Recommendations equal a NumPy reference, and only the returned items count as served."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.launcher import cli, enable_auth, running, wait_until
from support.scenarios.recommendations import (
    BUDGET,
    DISCOUNT,
    EMBEDDING,
    INPUTS,
    ITEMS,
    LOADED,
    NEAREST,
    RETRIEVAL,
    SELLER,
    SERVED,
    TASTE,
    USERS,
    WEIGHTS,
    deployment,
    load,
    ranked,
    retrieved,
    score,
)

import covey


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    directory = tmp_path_factory.mktemp("recommendations") / "node"
    with covey.start(directory, timeout=60, python_runtime=True) as client:
        load(client)
        yield client


def test_merged_sources_are_filtered_and_ranked(shop: covey.Client) -> None:
    for user in range(USERS):
        expected = ranked(user, retrieved(user))
        assert shop.recommend("home", {"user_id": user}).items == expected[:10]
        # The search continues until the view is exhausted.
        everything = shop.recommend("home", {"user_id": user}, count=1_000)
        expected = ranked(user, range(ITEMS))
        assert everything.items == expected
        assert everything["score"].to_pylist() == pytest.approx([score(user, item) for item in expected])


def test_a_search_continues_until_enough_candidates_pass_the_filter(shop: covey.Client) -> None:
    condition = "items__stock > 0 and items__seller_id = 0"
    retrieval = replace(RETRIEVAL, sources=[replace(NEAREST, count=10)], filter=condition)
    shop.apply(deployment("selective", retrieval=retrieval))
    for user in range(USERS):
        shown = shop.recommend("selective", {"user_id": user}).items
        assert len(shown) == 10
        assert shown == ranked(user, [item for item in map(int, shown) if SELLER[item] == 0])


def test_a_search_that_reaches_the_candidate_limit_fails_instead_of_returning_too_few(
    shop: covey.Client,
) -> None:
    shop.apply(covey.FeatureView(name="all", entity="item", columns=[covey.Column("embedding", "vector(4)")]))
    vectors = np.random.default_rng(2).normal(size=(5_100, 4)).astype(np.float32)
    shop.push("all", {"item_id": np.arange(5_100), "embedding": vectors.tolist()}, event_time=LOADED)
    source = replace(NEAREST, view="all", count=1_000)
    shop.apply(
        deployment("sparse", retrieval=replace(RETRIEVAL, sources=[source], filter="items__stock > 9"))
    )
    with pytest.raises(covey.InvalidError, match="only 0 of 5000 candidates are eligible"):
        shop.recommend("sparse", {"user_id": 1})


def test_the_query_vector_can_come_from_the_request_or_from_a_step(shop: covey.Client) -> None:
    def count_letters(rows: Any) -> Any:
        return np.column_stack([rows["text"].astype("str").str.count(each).astype(float) for each in "abcd"])

    shop.log_model(count_letters, name="letters", example=pd.DataFrame({"text": ["ab", "cd"]}), vector=True)
    shop.apply(
        covey.FeatureService(
            name="search",
            views=[covey.Selection("items")],
            request={"text": "string", "wish": "vector(4)"},
            transformations={"relevance": "dot_product(wish, items__embedding)"},
        )
    )
    rows = pd.DataFrame({"relevance": np.linspace(-5, 5, 50)})
    shop.log_model(LinearRegression().fit(rows, rows.relevance), name="match", service="search", example=rows)
    retrieval = covey.Retrieval(item="item_id", sources=[replace(NEAREST, query="wish", count=10)])
    given = covey.Deployment(name="given", model="match", version=1, retrieval=retrieval)
    steps = [covey.Step("wish", covey.Member("letters", version=1))]
    shop.apply(given, replace(given, name="encoded", steps=steps))
    wish = [2.0, 0.0, 1.0, 0.0]
    relevance = EMBEDDING @ wish
    nearest = np.argsort(-relevance / np.linalg.norm(EMBEDDING, axis=1))[:10].tolist()
    expected = sorted(nearest, key=lambda item: -relevance[item])
    assert shop.recommend("given", [{"wish": wish}]).items == expected
    assert shop.recommend("encoded", {"text": "aca"}).items == expected
    with pytest.raises(covey.InvalidError, match=r"vector\(4\)|`wish`"):
        shop.recommend("given", [{"wish": wish[:3]}])


def test_a_node_without_a_replica_forwards_the_request(tmp_path: Path) -> None:
    def is_serving(address: str) -> bool:
        with suppress(covey.Error), covey.connect(address, timeout=2) as client:
            return bool(client.recommend("home", {"user_id": 0}).items)
        return False

    with covey.start(tmp_path / "first", timeout=60) as first:
        load(first)
        with running(tmp_path / "second", join=first) as node:
            wait_until(lambda: is_serving(node.endpoint))
            with node.connect() as second:
                one, other = (
                    client.recommend("home", {"user_id": 1}, candidates=range(50), count=3, request_id="r")
                    for client in (first, second)
                )
                assert second.recommend("home", {"user_id": 1}, candidates=[]).items == []
    assert other.items == ranked(1, range(50))[:3]
    assert (other.node, other.to_pylist()) == (one.node, one.to_pylist())


def test_selecting_items_by_personal_data_needs_permission(tmp_path: Path) -> None:
    selectors: dict[str, dict[str, Any]] = {
        "searched": {"sources": [NEAREST]},
        "compared": {"filter": "affinity > 0"},
    }
    with covey.start(tmp_path / "node", timeout=60) as anonymous:
        assert anonymous.node
        load(anonymous, pii="taste")
        for name, settings in {**selectors, "plain": {}}.items():
            anonymous.apply(deployment(name, retrieval=covey.Retrieval(item="item_id", **settings)))
        tokens = enable_auth(anonymous, analyst="scientist")
        with covey.connect(anonymous.node.endpoint, token=tokens["root"]) as client:
            assert len(client.recommend("searched", {"user_id": 1})) == 10
        with covey.connect(anonymous.node.endpoint, token=tokens["analyst"]) as client:
            for name in selectors:
                with pytest.raises(covey.PermissionDeniedError, match="which has personal data"):
                    client.recommend(name, {"user_id": 1}, candidates=[1])
            [row] = client.recommend("plain", {"user_id": 1}, candidates=[1], features=True).to_pylist()
            assert (row["users__taste"], row["affinity"], row["users__budget"]) == (None, None, BUDGET[1])


def test_features_and_scores_are_those_of_a_prediction(shop: covey.Client) -> None:
    shown = shop.recommend("home", {"user_id": 3}, features=True).to_pylist()
    rows = [{"user_id": 3, "item_id": row["item_id"]} for row in shown]
    for row, predicted in zip(shown, shop.predict("home", rows, features=True).to_pylist(), strict=True):
        assert row["score"] == predicted.pop("prediction")
        assert {name: row[name] for name in predicted} == predicted


def test_given_candidates_replace_the_sources(shop: covey.Client) -> None:
    given = [*range(50), *range(50)]
    assert shop.recommend("home", {"user_id": 1}, candidates=given).items == ranked(1, given)[:10]
    assert shop.recommend("home", {"user_id": 1}, candidates=[]).items == []
    # An unknown item has a null stock, and an unknown user has no vector and no list.
    assert shop.recommend("home", {"user_id": 1}, candidates=[ITEMS]).items == []
    assert shop.recommend("home", {"user_id": USERS}).items == []


def test_filters_see_user_features_and_compare_float32_as_declared(shop: covey.Client) -> None:
    retrieval = covey.Retrieval(item="item_id", filter="items__discount = 0.1 and affinity > users__budget")
    shop.apply(deployment("filtered", retrieval=retrieval))
    shown = shop.recommend("filtered", {"user_id": 2}, candidates=range(ITEMS), count=ITEMS)
    expected = np.flatnonzero(np.isin(DISCOUNT, 0.1) & (EMBEDDING @ TASTE[2] > BUDGET[2])).tolist()
    assert expected
    assert sorted(shown.items) == expected
    with pytest.raises(covey.InvalidError, match="declares no candidate sources"):
        shop.recommend("filtered", {"user_id": 2})


def test_only_returned_items_are_logged_and_counted(shop: covey.Client) -> None:
    labels = covey.LabelPolicy(maturity="1h", default=0)
    shop.apply(deployment("logged", log_predictions=True, labels=labels))
    with pytest.warns(Warning, match="impressions are compared with the training rows"):
        shop.apply(covey.Monitor(name="logged", deployment="logged", window="1d", rows_min=1))
    assert shop.recommend("logged", {"user_id": 0}, candidates=[], as_of=SERVED).ids == []
    expected = []
    for user in range(4):
        shown = shop.recommend("logged", {"user_id": user}, count=3, request_id=f"r{user}", as_of=SERVED)
        assert shown.ids == [f"r{user}/{item}" for item in shown.items]
        shop.label("logged", shown.ids[1], 1)
        expected += [[f"r{user}", rank, user, item, rank == 2] for rank, item in enumerate(shown.items, 1)]
    assert {row["rows"] for row in shop.drift("logged", flush=True).to_pylist()} == {12}
    shop.apply(covey.Dataset(name="shown", service="shop", spine=covey.Spine(deployment="logged"), label="y"))
    rows = shop.dataset("shown").to_pandas().sort_values(["request_id", "position"])
    assert rows[["request_id", "position", "user_id", "item_id", "y"]].to_numpy().tolist() == expected
    scores = [score(user, item) for user, item in zip(rows.user_id, rows.item_id, strict=True)]
    assert (rows[INPUTS] @ WEIGHTS).tolist() == pytest.approx(scores)
    [quality] = shop.performance("logged").to_pylist()
    assert (quality["metric"], quality["value"]) == ("ndcg_at_10", pytest.approx(1 / np.log2(3)))


def test_a_rollout_serves_each_request_with_one_version_and_gates_on_ndcg(shop: covey.Client) -> None:
    rollout = covey.Rollout([(0.5, "1s")], quality={"ndcg_at_10": 0.05}, requests_min=1, labels_min=100)
    labels = covey.LabelPolicy(maturity="1h", default=0)
    spec = deployment("canary", rollout=rollout, log_predictions=True, labels=labels)
    shop.apply(spec)
    shop.recommend("canary", {"user_id": 0})
    shop.apply(replace(spec, version=2))
    wait_until(lambda: shop.rollout("canary")["stage"] == "step")
    versions = set()

    def is_rolled_back() -> bool:
        clicks = []
        for user in range(USERS):
            shown = shop.recommend("canary", {"user_id": user}, as_of=SERVED)
            best = ranked(user, retrieved(user))
            assert shown.items == (best if shown.version == 1 else best[::-1])[:10]
            clicks.append(shown.ids[0 if shown.version == 1 else -1])
            versions.add(shown.version)
        shop.label("canary", clicks, 1)
        return bool(shop.rollout("canary")["stage"] == "rolled_back")

    wait_until(is_rolled_back)
    assert versions == {1, 2}
    assert "ndcg_at_10" in shop.rollout("canary")["history"][-1]["reason"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"candidates": range(1_000, 6_001)}, "too many candidates: .* limit of 5000"),
        ({"candidates": ["a"]}, r"list\(string\), but a list of items is list\(int64\)"),
        ({"count": 1_001}, "1001 items requested, the limit is 1000"),
        ({"count": 0}, "`count` is 0"),
        ({"request_id": "a/b"}, "contains `/`"),
        ({"context": {"user_id": [1, 2]}}, "it has 2 rows"),
        ({"context": {"user_id": 1, "item_id": 2}}, "it has the column `item_id`"),
        ({"context": None}, "`user_id` .* is missing"),
    ],
)
def test_invalid_requests_are_rejected(shop: covey.Client, arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        shop.recommend("home", **{"context": {"user_id": 1}, **arguments})


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"item": "sku"}, "`sku` is not a join key"),
        ({"filter": "items__stock + 1"}, "not a condition"),
        ({"filter": "stock > 0"}, "`stock`"),
        ({"exclude": "users__budget"}, "`users__budget` is float64"),
        ({"sources": [replace(NEAREST, query="items__embedding")]}, "depends on the item"),
        ({"sources": [replace(NEAREST, column="stock")]}, "`stock` is int64"),
        ({"sources": [replace(NEAREST, view="users", column="taste")]}, "has the entity `user`"),
        ({"sources": [replace(NEAREST, count=1_001)]}, "1001 is not a number from 1 to 1000"),
    ],
)
def test_invalid_settings_are_rejected(shop: covey.Client, changes: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        shop.apply(deployment("invalid", retrieval=replace(RETRIEVAL, **changes)))


def test_the_command_line_returns_the_same_items(shop: covey.Client) -> None:
    given = ",".join(map(str, range(30)))
    rows = cli(shop, "recommend", "home", "--row", "user_id=5", "--candidates", given, "--count=4")
    assert [row["item_id"] for row in rows] == ranked(5, range(30))[:4]


def test_a_training_set_has_the_impressions_that_were_just_served(shop: covey.Client) -> None:
    shop.apply(deployment("fresh", log_predictions=True))
    for user in range(3):
        shop.recommend("fresh", {"user_id": user}, count=2)
    shop.apply(covey.Dataset(name="fresh", service="shop", spine=covey.Spine(deployment="fresh")))
    assert len(shop.dataset("fresh").to_pandas()) == 6


def test_retrieval_keeps_the_columns_and_request_features_that_it_reads(shop: covey.Client) -> None:
    def extras(*columns: covey.Column) -> covey.FeatureView:
        return covey.FeatureView(name="extras", entity="item", columns=list(columns))

    look, listed = covey.Column("look", "vector(4)"), covey.Column("listed", "bool")
    safe, unused = covey.Column("safe", "bool"), covey.Column("unused", "bool")
    views = [covey.Selection(name) for name in ("users", "extras")]
    service = covey.FeatureService(name="extras", views=views, request={"hidden": "list(int64)"})
    shop.apply(extras(look, listed, safe, unused), service)
    items = {"item_id": [1, 2], "look": EMBEDDING[:2].tolist(), "listed": True, "safe": True}
    shop.push("extras", {**items, "unused": True}, event_time=LOADED)
    rows = pd.DataFrame({"users__budget": BUDGET})
    shop.log_model(LinearRegression().fit(rows, BUDGET), name="extras", service="extras", example=rows)
    search = replace(NEAREST, view="extras", column="look", filter="listed")
    retrieval = covey.Retrieval(item="item_id", sources=[search], filter="extras__safe", exclude="hidden")
    shop.apply(deployment("extras", model="extras", retrieval=retrieval))
    renamed = covey.Column("style", "vector(4)", renamed_from="look")
    for columns in [(listed, safe), (look, safe), (look, listed)]:
        with pytest.raises(covey.Error, match="used by deployment `extras`"):
            shop.apply(extras(*columns))
    for vector in (renamed, look):
        shop.apply(extras(vector, listed, safe))
        assert shop.recommend("extras", [{"user_id": 0, "hidden": [1]}]).items == [2]
    with pytest.raises(covey.InvalidError, match="`hidden`") as error:
        shop.recommend("extras", {"user_id": 0})
    assert "retrieval" not in str(error.value)

"""Recommendations equal a NumPy reference, and only the returned items count as served."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from test_changes import wait_until

import covey
from covey.node import find_binary

USERS, ITEMS, NEIGHBORS = 20, 200, 40
RANDOM = np.random.default_rng(0)
TASTE, EMBEDDING = (RANDOM.normal(size=(rows, 4)).astype(np.float32) for rows in (USERS, ITEMS))
SEEN, SAVED = (RANDOM.integers(0, ITEMS, (USERS, 30)) for _ in range(2))
BUDGET, REPUTATION = RANDOM.uniform(1, 2, USERS), RANDOM.uniform(size=5)
STOCK, SELLER = RANDOM.integers(0, 3, ITEMS), RANDOM.integers(0, 5, ITEMS)
DISCOUNT = RANDOM.choice([0.1, 0.2], ITEMS)
INPUTS = ["affinity", "users__budget", "sellers__reputation"]
WEIGHTS = np.array([1.0, 0.5, 3.0])
LOADED, SERVED = "2025-01-01", "2025-01-02"

NEAREST = covey.Nearest(view="items", column="embedding", query="users__taste", count=NEIGHBORS)
RETRIEVAL = covey.Retrieval(
    item="item_id", sources=[NEAREST, "users__saved"], filter="items__stock > 0", exclude="users__seen"
)
SERVICE = covey.FeatureService(
    name="shop",
    views=[
        covey.Selection("users"),
        covey.Selection("items"),
        covey.Selection("sellers", keys={"seller_id": "items__seller_id"}),
    ],
    transformations={"affinity": "dot_product(users__taste, items__embedding)"},
)


def view(entity: str, **columns: str) -> list[covey.Definition]:
    declared = [covey.Column(name, kind) for name, kind in columns.items()]
    return [
        covey.Entity(name=entity, join_keys={f"{entity}_id": "int64"}),
        covey.FeatureView(name=f"{entity}s", entity=entity, columns=declared),
    ]


def register(client: covey.Client, sign: int) -> None:
    rows = pd.DataFrame(np.random.default_rng(1).normal(size=(200, 3)), columns=INPUTS)
    model = LinearRegression().fit(rows, sign * rows @ WEIGHTS)
    client.log_model(model, name="ranker", service="shop", example=rows)


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A node with version 1 of `ranker`, its inverse as version 2, and the deployment `home`."""
    with covey.start(tmp_path_factory.mktemp("recommendations") / "node", timeout=60) as client:
        client.apply(
            *view("user", taste="vector(4)", budget="float64", seen="list(int64)", saved="list(int64)"),
            *view("item", embedding="vector(4)", stock="int64", discount="float32", seller_id="int64"),
            *view("seller", reputation="float64"),
            SERVICE,
        )
        users = {"taste": TASTE.tolist(), "budget": BUDGET, "seen": SEEN.tolist(), "saved": SAVED.tolist()}
        items = {"embedding": EMBEDDING.tolist(), "stock": STOCK, "discount": DISCOUNT, "seller_id": SELLER}
        client.push("users", {"user_id": np.arange(USERS), **users}, event_time=LOADED, strict=True)
        client.push("items", {"item_id": np.arange(ITEMS), **items}, event_time=LOADED, strict=True)
        client.push("sellers", {"seller_id": np.arange(5), "reputation": REPUTATION}, event_time=LOADED)
        register(client, 1)
        register(client, -1)
        client.apply(deployment("home"))
        yield client


def deployment(name: str, **changes: Any) -> covey.Deployment:
    return replace(covey.Deployment(name=name, model="ranker", version=1, retrieval=RETRIEVAL), **changes)


def score(user: int, item: int) -> float:
    affinity = TASTE[user].astype(float) @ EMBEDDING[item]
    return float(WEIGHTS @ [affinity, BUDGET[user], REPUTATION[SELLER[item]]])


def retrieved(user: int) -> list[int]:
    cosine = EMBEDDING @ TASTE[user] / np.linalg.norm(EMBEDDING, axis=1)
    unseen = [item for item in np.argsort(-cosine).tolist() if item not in SEEN[user]]
    return [*unseen[:NEIGHBORS], *SAVED[user].tolist()]


def ranked(user: int, candidates: Iterable[int]) -> list[int]:
    eligible = {item for item in candidates if STOCK[item] > 0 and item not in SEEN[user]}
    return sorted(eligible, key=lambda item: -score(user, item))


def test_merged_sources_are_filtered_and_ranked(shop: covey.Client) -> None:
    for user in range(USERS):
        expected = ranked(user, retrieved(user))
        assert shop.recommend("home", {"user_id": user}).items == expected[:10]
        everything = shop.recommend("home", {"user_id": user}, count=1_000)
        assert everything.items == expected
        assert everything["score"].to_pylist() == pytest.approx([score(user, item) for item in expected])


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
    shop.apply(
        deployment("logged", log_predictions=True, labels=labels),
        covey.Monitor(name="logged", deployment="logged", window="1d", rows_min=1),
    )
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
        ({"sources": [replace(NEAREST, count=1_001)]}, "1001 is not a number from 1 to 1000"),
    ],
)
def test_invalid_settings_are_rejected(shop: covey.Client, changes: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        shop.apply(deployment("invalid", retrieval=replace(RETRIEVAL, **changes)))


def test_the_command_line_returns_the_same_items(shop: covey.Client) -> None:
    assert shop.node
    given = ",".join(map(str, range(30)))
    command = [find_binary(), "--endpoint", shop.node.endpoint, "--output=json", "recommend", "home"]
    command += ["--row", "user_id=5", "--candidates", given, "--count=4"]
    rows = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    assert [row["item_id"] for row in rows] == ranked(5, range(30))[:4]

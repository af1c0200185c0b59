"""A vector search ranks the rows that a feature read returns, also after changes for the future."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest
from support.launcher import Cluster, wait_until

import covey

ITEM = covey.Entity(name="item", join_keys={"item_id": "int64"})


def view(
    name: str, *, indexed: bool, flag: str = "on_sale", renamed_from: str | None = None, **fields: Any
) -> covey.FeatureView:
    columns = [covey.Column("embedding", "vector(2)"), covey.Column(flag, "bool", renamed_from=renamed_from)]
    indexes = [covey.VectorIndex("embedding")] if indexed else []
    return covey.FeatureView(
        name=name, entity="item", future_tolerance="30d", columns=columns, indexes=indexes, **fields
    )


def row(item: int, slope: float, at: datetime, *, on_sale: bool = True) -> dict[str, Any]:
    return {"item_id": item, "embedding": [1.0, slope], "on_sale": on_sale, "event_time": at}


def found(client: covey.Client, name: str, **options: Any) -> list[int]:
    target = options or {"vector": [1, 0]}
    items: list[int] = client.nearest(name, "embedding", filter="on_sale", **target)["item_id"].to_pylist()
    return items


@pytest.mark.parametrize("indexed", [False, True])
def test_changes_take_effect_at_their_time(tmp_path: Path, *, indexed: bool) -> None:
    with Cluster(tmp_path) as cluster:
        client, now = cluster.client, datetime.now(timezone.utc)
        past, future = now - timedelta(days=1), now + timedelta(days=7)
        client.apply(
            ITEM, view("items", indexed=indexed), view("keyed", indexed=indexed, event_key="item_id")
        )
        for name in ("items", "keyed"):
            client.push(
                name,
                [row(1, 0.1, past), row(2, 0.2, past, on_sale=False), row(3, 0.3, past), row(5, 0.5, past)],
            )
        client.push(
            "items",
            [row(1, 0.9, future), row(2, 0.2, future), row(3, 0.3, future, on_sale=False), row(4, 0, future)],
        )
        client.push(
            "items",
            [
                {
                    "item_id": 5,
                    "on_sale": False,
                    "event_time": past + timedelta(hours=1),
                    "created_time": future,
                }
            ],
            partial=True,
        )
        client.push(
            "keyed",
            [
                row(1, 0.9, past) | {"created_time": future, "deleted": False},
                row(3, 0.3, past) | {"created_time": future, "deleted": True},
            ],
        )

        def check() -> None:
            for node in cluster.nodes:
                with node.connect() as each:
                    for name in ("items", "keyed"):
                        assert found(each, name) == [1, 3, 5], name
                        assert found(each, name, entity={"item_id": 1}) == [3, 5], name

        check()
        cluster.restart()
        check()

        client = cluster.client
        client.push("items", [row(6, 0, datetime.now(timezone.utc) + timedelta(seconds=1))])
        wait_until(lambda: found(client, "items") == [6, 1, 3, 5])
        client.apply(view("items", indexed=indexed, flag="available", renamed_from="on_sale"))
        assert found(client, "items") == [6, 1, 3, 5]


def test_a_previous_name_stays_while_a_deployment_searches_by_it(client: covey.Client) -> None:
    selection = covey.Selection("stock", ["embedding"])
    service = covey.FeatureService(
        name="stock", views=[selection], request={"taste": "vector(2)", "boost": "float64"}
    )
    client.apply(ITEM, view("stock", indexed=False), service)
    past = datetime(2025, 1, 1, tzinfo=timezone.utc)
    client.push("stock", [row(1, 0.1, past), row(2, 0.2, past, on_sale=False)])
    request = {"taste": [1.0, 0.0], "boost": 1.0}
    examples = [
        request | {"item_id": 1, "boost": y, "y": y, "event_time": past + timedelta(days=1)}
        for y in (1.0, 2.0)
    ]
    client.build_dataset("stock", examples, service="stock", label="y")
    client.train(
        "stock",
        algorithm="linear_regression",
        model="stock",
        alias="live",
        exclude=["taste", "stock__embedding"],
    )
    search = covey.Nearest(view="stock", column="embedding", query="taste", filter="on_sale")
    client.apply(
        covey.Deployment(
            name="stock",
            model="stock",
            alias="live",
            retrieval=covey.Retrieval(item="item_id", sources=[search]),
        )
    )
    client.apply(view("stock", indexed=False, flag="available", renamed_from="on_sale"))
    with pytest.raises(covey.Error, match="used by deployment `stock`"):
        client.apply(view("stock", indexed=False, flag="available"))
    reused = view("stock", indexed=False, flag="available")
    with pytest.raises(covey.Error, match="`on_sale` in its search is another column"):
        client.apply(
            replace(reused, columns=[*reused.columns, covey.Column("on_sale", "bool", nullable=True)])
        )
    assert client.recommend("stock", [request]).items == [1]

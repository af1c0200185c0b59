"""Versions of events, recorded events, corrections in streams, and reads with two cutoffs."""

from __future__ import annotations

import itertools
import random
import warnings
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from support.launcher import cli

import covey
from covey.transport import api, effects
from covey.values import columns

START = datetime.now(timezone.utc).replace(microsecond=0) - timedelta(days=30)
CARD = covey.Entity(name="card", join_keys={"card_id": "string"})
SHOP = covey.Entity(name="shop", join_keys={"shop_id": "string"})
Row = dict[str, Any]


def at(seconds: float) -> datetime:
    return START + timedelta(seconds=seconds)


def declare(client: covey.Client, name: str, entity: str = "card", **fields: Any) -> None:
    """A view of payments with the features `total` and `n`, and a service of the same name."""
    view = covey.FeatureView(
        name=name,
        entity=entity,
        columns=[covey.Column("id", "int64"), covey.Column("amount", "float64")],
        aggregates=[
            covey.Aggregate("amount", "sum", "lifetime", name="total"),
            covey.Aggregate("amount", "count", "lifetime", name="n"),
        ],
        **fields,
    )
    selection = covey.Selection(name, ["total", "n"])
    client.apply(
        CARD, SHOP, view, covey.FeatureService(name=name, views=[selection], request={"amount": "float64"})
    )


def deploy(client: covey.Client, name: str) -> None:
    rows = {"card_id": "none", "amount": [1.0, 2.0, 3.0], "y": [1.0, 2.0, 4.0], "event_time": START}
    client.build_dataset(name, rows, service=name, label="y")
    client.train(name, algorithm="linear_regression", model=name, alias="live")
    client.apply(covey.Deployment(name=name, model=name, alias="live", log_predictions=True))


def total(client: covey.Client, name: str, key: str, as_of: datetime | None = None) -> float:
    row = {"card_id": key, "shop_id": key, "amount": 0.0}
    found: float = client.features(name, row, as_of=as_of)[f"{name}__total"][0].as_py()
    return found


def payment(card: str, amount: float, **fields: Any) -> Row:
    return {"card_id": card, "id": 1, "amount": amount, "event_time": at(0)} | fields


@pytest.mark.parametrize("route", ["python", "one by one", "cli"])
def test_the_latest_created_version_wins_in_any_order(
    client: covey.Client, tmp_path: Path, route: str
) -> None:
    name = f"versions_{route[0]}"
    declare(client, name, event_key="id")
    # The first version is created at its event time, as in most databases.
    orders = list(itertools.permutations([(10.0, 0), (20.0, 60), (30.0, 120)]))
    rows = [payment(f"c{n}", amount, created_time=at(s)) for n, it in enumerate(orders) for amount, s in it]
    # A row without a created time still follows all stored versions.
    rows += [payment("null", 1.0, created_time=at(60)), payment("null", 2.0, created_time=None)]
    if route == "cli":
        lines = [",".join(rows[0]), *(",".join(str(it or "") for it in row.values()) for row in rows)]
        (tmp_path / "rows.csv").write_text("\n".join(lines))
        cli(client, "feature", "push", name, "--file", tmp_path / "rows.csv")
    else:
        for part in [rows] if route == "python" else [[row] for row in rows]:
            client.push(name, part, strict=True)
    for number in range(len(orders)):
        assert [total(client, name, f"c{number}", at(s)) for s in (30, 90, 150)] == [10, 20, 30]
    assert total(client, name, "null") == 2


def test_an_unmarked_request_keeps_the_released_rule(client: covey.Client) -> None:
    declare(client, "unmarked", event_key="id")
    rows = [payment("c", 30.0, created_time=at(120)), payment("c", 10.0, created_time=at(0))]
    table = columns.encode(pa.Table.from_pylist(rows))
    request = covey.wire.features_pb2.PushRequest(view="unmarked", rows=table)
    client._connection.run(effects.call(api.PUSH, request))  # noqa: SLF001
    assert total(client, "unmarked", "c") == 10


def test_a_join_key_identifies_the_only_event_of_its_entity(client: covey.Client) -> None:
    declare(client, "single", event_key="card_id")
    client.push("single", [payment("a", 1.0), payment("b", 5.0)])
    client.push("single", [payment("a", 2.0, id=2, event_time=at(-5), created_time=at(60))])
    client.push("single", [{"card_id": "b", "event_time": at(0), "created_time": at(60), "deleted": True}])
    assert [total(client, "single", card, at(s)) or 0 for s in (30, 90) for card in "ab"] == [1, 5, 2, 0]


def test_a_recorded_event_counts_once_whichever_route_is_first(client: covey.Client) -> None:
    declare(client, "once", stream="paid")
    deploy(client, "once")

    def record(card: str, request_id: str = "") -> None:
        client.predict("once", payment(card, 10.0), record="paid", request_id=request_id or card)

    client.push("paid", [payment("batch", 10.0)])
    record("batch")
    record("replace")
    record("backfill")
    declare(client, "added", stream="paid")
    client.push("added", [payment("backfill", 10.0)])
    record("backfill")
    assert [total(client, "once", "batch"), total(client, "added", "backfill")] == [10, 10]
    client.push("once", [payment("replace", 10.0)], replace=True)
    record("replace")
    assert total(client, "once", "replace") == 10

    # Equal events of two requests are distinct, and a batch with both adds nothing.
    record("twice", "first")
    record("twice", "second")
    client.push("paid", [payment("twice", 10.0)] * 2, strict=True)
    assert total(client, "once", "twice") == 20


def test_a_correction_that_misses_a_view_of_its_stream_is_reported(client: covey.Client) -> None:
    declare(client, "cards", stream="booked", event_key="id")
    declare(client, "shops", "shop", stream="booked", event_key="id")

    def reported(*rows: Row) -> list[str]:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            client.push("booked", rows, strict=True)
        return [
            view
            for view in ("cards", "shops")
            if any(f"view `{view}` does not have" in str(it.message) for it in caught)
        ]

    paid = [payment("c", 10.0, id=number, shop_id="s") for number in range(4)]
    assert reported(*paid) == reported(*paid) == []
    assert reported(paid[0] | {"amount": 7.0}) == []
    assert reported(paid[1] | {"shop_id": "t", "created_time": at(9)}) == ["shops"]
    assert reported({"card_id": "c", "id": 2, "event_time": at(0), "deleted": True}) == ["shops"]
    only_key = payment("c", 1.0, id=8, shop_id="s")
    assert [reported(only_key), reported(only_key | {"shop_id": "t"})] == [[], ["shops"]]
    without_key = payment("c", 1.0, id=9, shop_id=None)
    assert reported(without_key) == reported(without_key) == []
    # One change of each key: the numbers of corrections are equal in both views.
    moved = [
        paid[0] | {"card_id": "d", "created_time": at(9)},
        paid[3] | {"shop_id": "t", "created_time": at(9)},
    ]
    assert reported(*moved) == ["cards", "shops"]


def test_a_late_correction_does_not_see_the_version_that_it_replaces(client: covey.Client) -> None:
    declare(client, "moved", event_key="id")
    deploy(client, "moved")
    for happened in (0, 600):
        event = payment("c", 1.0, event_time=at(happened), created_time=at(happened + 60))
        assert not client.predict("moved", event, record="moved", features=True)["moved__n"][0].as_py()


@pytest.mark.parametrize("seed", range(2))
def test_a_late_event_sees_those_that_arrived_before_it_and_so_do_its_examples(
    client: covey.Client, seed: int
) -> None:
    name, draw = f"late{seed}", random.Random(seed)  # noqa: S311
    declare(client, name, event_key="id" if seed else ())
    deploy(client, name)
    times = [(second * 7, second * 7 + draw.choice([0.5, 30.25, 200.75])) for second in range(40)]
    events = [
        payment(draw.choice("ab"), float(n), id=n, event_time=at(happened), created_time=at(arrived))
        for n, (happened, arrived) in enumerate(times)
    ]

    def count(event: Row, known: str) -> int:
        earlier = [
            it
            for it in events
            if it["card_id"] == event["card_id"] and it["event_time"] < event["event_time"]
        ]
        return sum(it["created_time"] < event[known] for it in earlier)

    served = {}
    for event in sorted(events, key=lambda it: it["created_time"]):
        result = client.predict(name, event, record=name, request_id=str(event["id"]), features=True)
        served[event["id"]] = result[f"{name}__n"][0].as_py() or 0
    expected = [count(it, "created_time") for it in events]
    assert [served[it["id"]] for it in events] == expected

    def examples(feature: str, service: str = name, **spine: Any) -> list[int]:
        client.apply(covey.Dataset(name=f"{name}_set", service=service, spine=covey.Spine(**spine)))
        assert cli(client, "dataset", "verify", f"{name}_set")
        return [
            row[feature] or 0
            for row in sorted(client.dataset(f"{name}_set").to_pylist(), key=lambda it: it["event_time"])
        ]

    rows: Row = {"view": name, "since": START, "until": at(1000)}
    assert examples(f"{name}__n", **rows, at_arrival=True) == expected
    assert examples(f"{name}__n", **rows) == [count(it, "event_time") for it in events] != expected

    selection = covey.Selection(name, ["id"])
    client.apply(covey.FeatureService(name=f"{name}_new", views=[selection]))
    previous = [
        max(
            (
                it["id"]
                for it in events[: event["id"]]
                if it["card_id"] == event["card_id"] and it["created_time"] < event["created_time"]
            ),
            default=0,
        )
        for event in events
    ]
    assert examples(f"{name}__id", f"{name}_new", deployment=name, recompute=True) == previous

"""Grids tell missing labels from zero, and are rejected before they are counted if they are too large."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from support.launcher import cli

import covey

START = datetime(2025, 1, 1, tzinfo=timezone.utc)
# The units of each store by day. A day can have several rows, or none.
SALES: dict[int, dict[int, list[float | None]]] = {
    0: {-1: [1], 0: [5], 1: [None], 2: [None, 3], 4: [0], 5: [2]},
    1: {-1: [1], 0: [4], 2: [6]},
}


def day(number: int) -> datetime:
    return START + timedelta(days=number)


def declare(client: covey.Client, view: str, column: str = "units", renamed_from: str | None = None) -> None:
    client.apply(
        covey.Entity(name="store", join_keys={"store": "int64"}),
        covey.FeatureView(
            name=view,
            entity="store",
            columns=[covey.Column(column, "float64", nullable=True, renamed_from=renamed_from)],
        ),
        covey.FeatureService(name="horizon", request={"horizon": "int64"}),
    )


def labels(client: covey.Client, view: str, days: int = 6, **options: Any) -> dict[tuple[int, int], float]:
    grid = covey.Grid(period="1d", horizons=[1], **options)
    spine = covey.Spine(view=view, since=START, until=day(days), grid=grid)
    client.apply(covey.Dataset(name=view, service="horizon", label="units", spine=spine))
    return {
        (it["store"], (it["target_time"] - START).days): it["units"]
        for it in client.dataset(view).to_pylist()
    }


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_missing_empty_and_inactive_periods_are_left_out(client: covey.Client) -> None:
    declare(client, "sales")
    rows = [
        {"store": store, "units": units, "event_time": day(number) + timedelta(hours=hour)}
        for store, days in SALES.items()
        for number, values in days.items()
        for hour, units in enumerate(values)
    ]
    client.push("sales", rows, strict=True)
    observed = {(0, 0): 5, (0, 2): 3, (0, 4): 0, (0, 5): 2, (1, 0): 4, (1, 2): 6}
    empty, closed = {(0, 3): 0, (1, 1): 0}, {(1, 3): 0, (1, 4): 0, (1, 5): 0}
    assert labels(client, "sales") == observed | empty | closed
    assert labels(client, "sales", skip_empty=True) == observed
    assert labels(client, "sales", skip_inactive=True) == observed | empty
    cli(client, "dataset", "verify", "sales")
    assert labels(client, "sales", function="count", skip_empty=True) == dict.fromkeys(observed, 1) | {
        (0, 1): 0
    }

    # The definition of a training set may keep the label's previous name.
    declare(client, "sales", "sold", renamed_from="units")
    assert labels(client, "sales", skip_empty=True) == observed


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_grid_has_all_of_many_entities_and_a_size_limit(client: covey.Client) -> None:
    declare(client, "many")
    # More entities than a page of any group has.
    stores = list(range(40_000))
    client.push("many", {"store": stores, "units": [1.0] * len(stores)}, event_time=day(-1))
    assert labels(client, "many", days=1) == {(store, 0): 0 for store in stores}
    with pytest.raises(
        covey.InvalidError, match=r"about \d{10,} examples, from 40000 entities, 525600 origins"
    ):
        labels(client, "many", days=365, every="1m")


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_an_example_has_the_plan_for_its_target_day_as_known_at_its_origin(client: covey.Client) -> None:
    declare(client, "planned")
    client.apply(
        covey.Entity(name="store_day", join_keys={"store": "int64", "target_date": "int64"}),
        covey.FeatureView(name="plans", entity="store_day", columns=[covey.Column("discount", "float64")]),
        covey.FeatureService(name="plans", views=[covey.Selection("plans")]),
    )
    client.push("planned", [{"store": 0, "units": 1.0, "event_time": day(n)} for n in range(-1, 6)])
    # The target day, the day of the decision, and the discount. The plan for day 3 changes.
    plans = [(1, -3, 0.1), (3, 0, 0.2), (3, 2, 0.3), (4, 4, 0.4)]
    decided = timedelta(hours=9)
    client.push(
        "plans",
        [
            {
                "store": 0,
                "target_date": 20250101 + target,
                "event_time": day(at) + decided,
                "discount": discount,
            }
            for target, at, discount in plans
        ],
    )
    spine = covey.Spine(
        view="planned", since=START, until=day(5), grid=covey.Grid(period="1d", horizons=[1, 2, 4])
    )
    client.apply(covey.Dataset(name="planned", service="plans", label="units", spine=spine))
    rows = client.dataset("planned").to_pylist()
    found = {((it["event_time"] - START).days, it["horizon"]): it["plans__discount"] for it in rows}
    known = {(0, 2): 0.1, (1, 1): 0.1, (2, 2): 0.2, (3, 1): 0.3}
    assert found == {
        (origin, horizon): known.get((origin, horizon))
        for origin in range(5)
        for horizon in (1, 2, 4)
        if origin + horizon <= 5
    }


def test_a_target_date_of_another_type_is_rejected(client: covey.Client) -> None:
    declare(client, "spelled")
    client.apply(
        covey.Entity(name="spelled_day", join_keys={"store": "int64", "target_date": "string"}),
        covey.FeatureView(name="offers", entity="spelled_day", columns=[covey.Column("discount", "float64")]),
        covey.FeatureService(name="offers", views=[covey.Selection("offers")]),
    )
    client.push("spelled", [{"store": 0, "units": 1.0, "event_time": day(n)} for n in range(-1, 6)])
    spine = covey.Spine(view="spelled", since=START, until=day(5), grid=covey.Grid(period="1d", horizons=[1]))
    with pytest.raises(covey.InvalidError, match=r"`target_date` is string.*declare it as int64"):
        client.apply(covey.Dataset(name="spelled", service="offers", label="units", spine=spine))

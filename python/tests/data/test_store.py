"""Pushing data frames and reading features."""

from __future__ import annotations

import asyncio
import warnings

import numpy as np
import pandas as pd
import pytest

import covey

READINGS = covey.FeatureView(
    name="readings",
    entity="station",
    columns=[
        covey.Column("wind", "float64", nullable=True, min=0),
        covey.Column("gusts", "int64", nullable=True),
        covey.Column("sky", "string", nullable=True, one_of=["clear", "cloudy"]),
        covey.Column("calm", "bool", nullable=True),
        covey.Column("seen_at", "timestamp", nullable=True),
    ],
    aggregates=[covey.Aggregate("gusts", "sum", "1h")],
)
NOON = pd.Timestamp("2026-01-01 12:00", tz="UTC")


@pytest.fixture(scope="module")
def store(client: covey.Client) -> covey.Client:
    client.apply(
        covey.FeatureService(name="weather", views=[covey.Selection("readings")], request={"hour": "int64"}),
        READINGS,
        covey.Entity(name="station", join_keys={"station": "string"}),
    )
    return client


def test_a_frame_round_trips(store: covey.Client) -> None:
    rows = pd.DataFrame(
        {
            "station": ["a", "b", "c"],
            "event_time": [NOON] * 3,
            "wind": [1.5, np.nan, 0.0],
            "gusts": pd.array([3, None, -7], dtype="Int64"),
            "sky": pd.Categorical(["clear", None, "cloudy"]),
            "calm": [True, None, False],
            "seen_at": [NOON, pd.NaT, NOON + pd.Timedelta("1us")],
        }
    )
    pushed = store.push("readings", rows)
    assert (pushed.accepted, pushed.present, pushed.refused) == (3, 0, {})
    requested = pd.DataFrame(
        {"station": ["c", "b", "a", "nowhere"], "hour": [1, 2, 3, 4], "note": "left out"}
    )
    result = store.features("weather", requested, as_of="2026-01-01T12:30:00Z")
    assert result["readings__wind"].to_pylist() == [0.0, None, 1.5, None]
    assert result["readings__gusts"].to_pylist() == [-7, None, 3, None]
    assert result["readings__sky"].to_pylist() == ["cloudy", None, "clear", None]
    assert result["readings__calm"].to_pylist() == [False, None, True, None]
    assert result["readings__seen_at"].to_pylist() == [NOON + pd.Timedelta("1us"), None, NOON, None]
    assert result["readings__gusts_sum_1h"].to_pylist() == [-7.0, 0.0, 3.0, 0.0]
    assert result["hour"].to_pylist() == [1, 2, 3, 4]
    assert result.statuses["readings__wind"].to_pylist() == ["present", "null", "present", "not found"]
    assert list(result.to_pandas().columns) == list(result.to_polars().columns) == result.columns


def test_each_row_may_have_its_own_timestamp(store: covey.Client) -> None:
    times = pd.date_range("2026-02-01", periods=3, freq="h", tz="UTC")
    store.push("readings", {"station": ["t"] * 3, "event_time": times, "gusts": [1, 2, 3]})
    request = pd.DataFrame({"station": "t", "hour": 0, "at": times + pd.Timedelta("1min")})
    by_name = store.features("weather", request, as_of="at")
    by_value = store.features("weather", request, as_of=request["at"])
    assert by_name["readings__gusts"].to_pylist() == by_value["readings__gusts"].to_pylist() == [1, 2, 3]


def test_a_view_is_read_in_two_roles_with_windows_of_their_own(store: covey.Client) -> None:
    windows = [
        covey.Aggregate("price", "quantile", "1d", quantile=0.5, name="median_price"),
        covey.Aggregate("price", "count", "1d", where="price > 10", name="dear"),
    ]
    readings = {
        role: covey.Selection("trades", ["median_price", "dear"], role=role, keys={"trader_id": f"{role}_id"})
        for role in ("buyer", "seller")
    }
    store.apply(
        covey.Entity(name="trader", join_keys={"trader_id": "int64"}),
        covey.FeatureView(
            name="trades", entity="trader", columns=[covey.Column("price", "float64")], aggregates=windows
        ),
        covey.FeatureService(name="trade", views=list(readings.values())),
    )
    store.push("trades", {"trader_id": [1, 1, 1, 2], "price": [1.0, 20.0, 30.0, 5.0]}, event_time=NOON)
    result = store.features("trade", {"buyer_id": [1], "seller_id": [2.0]}, as_of="2026-01-01T13:00:00Z")
    assert result.to_pylist() == [
        {
            "buyer__trades__median_price": 20.0,
            "buyer__trades__dear": 2,
            "seller__trades__median_price": 5.0,
            "seller__trades__dear": 0,
        }
    ]


def test_stored_rows_are_deduplicated(store: covey.Client) -> None:
    rows = pd.DataFrame({"station": ["twice"] * 3, "event_time": [NOON] * 3, "gusts": [1, 1, 2]})
    assert store.push("readings", rows).accepted == 3
    again = store.push("readings", pd.concat([rows, rows.tail(1)]))
    assert (again.accepted, again.present) == (1, 3)
    assert store.push("readings", rows, count_again=True).accepted == 3
    result = store.features("weather", {"station": "twice", "hour": 0}, as_of="2026-01-01T12:30:00Z")
    assert result["readings__gusts_sum_1h"].to_pylist() == [4 + 2 + 4]


def test_identical_rows_with_vectors_keep_their_multiplicity(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="place", join_keys={"place": "string"}),
        covey.FeatureView(name="places", entity="place", columns=[covey.Column("spot", "vector(2)")]),
    )
    rows = pd.DataFrame({"place": "twice", "event_time": NOON, "spot": [[1.0, 2.0], [1.0, 2.0], [1.0, 3.0]]})
    assert client.push("places", rows).accepted == 3
    assert client.push("places", rows).present == 3


def test_an_empty_result_has_columns(store: covey.Client) -> None:
    result = store.features("weather", pd.DataFrame({"station": [], "hour": []}))
    assert (len(result), result.columns[0], result.columns[-1]) == (0, "readings__wind", "hour")
    assert store.push("readings", pd.DataFrame({"station": [], "event_time": []})).accepted == 0


def test_paginated_rows_keep_their_order(store: covey.Client) -> None:
    names = [f"s{number}" for number in range(25_000)]
    wind = np.arange(25_000) / 8
    rows = pd.DataFrame({"station": names, "wind": wind, "event_time": NOON})
    assert store.push("readings", rows).accepted == 25_000
    result = store.features("weather", {"station": names, "hour": [0] * 25_000}, as_of="2026-01-02")
    assert result["readings__wind"].to_pylist() == wind.tolist()


def test_rejected_rows_are_reported_by_their_number(store: covey.Client) -> None:
    rows = {"station": ["a", "b", "c"], "event_time": [NOON] * 3, "wind": [1.0, -1.0, 2.0]}
    with pytest.warns(UserWarning, match="row 1"):
        pushed = store.push("readings", rows)
    assert pushed.accepted == 2
    assert list(pushed.refused) == [1]
    with pytest.raises(covey.InvalidError, match="`sky`"):
        store.push("readings", {"station": "a", "event_time": NOON, "sky": "green"})


def test_columns_that_a_view_does_not_have_are_reported(store: covey.Client) -> None:
    with pytest.warns(UserWarning, match="`windy`") as caught:
        store.push("readings", {"station": "a", "event_time": NOON, "windy": 1.0})
    assert caught[0].filename == __file__
    with pytest.raises(covey.InvalidError, match="event_time"):
        store.push("readings", {"station": "a", "wind": 1.0})
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        row = {"station": "moved"} | dict.fromkeys(("gusts", "sky", "calm", "seen_at"))
        store.push("readings", {"wind": 1.0, **row}, event_time="2026-01-01")
        times = {"event_time": NOON, "seen": "2026-01-03"}
        store.push("readings", {"wind": 3.0, **row, **times}, event_time="seen")
    result = store.features("weather", {"station": "moved", "hour": 0}, as_of="2026-01-02")
    assert result["readings__wind"].to_pylist() == [1.0]


def test_missing_resources_are_named(store: covey.Client) -> None:
    with pytest.raises(covey.NotFoundError, match="`rain`"):
        store.push("rain", {"station": "a", "event_time": NOON})
    with pytest.raises(covey.NotFoundError, match="`rain`"):
        store.features("rain", {"station": "a"})
    with pytest.raises(covey.InvalidError, match="hour"):
        store.features("weather", {"station": "a"})


def test_a_changed_service_invalidates_the_schema_cache(store: covey.Client) -> None:
    def service(**request: str) -> covey.FeatureService:
        views = [covey.Selection("readings", ["wind"])]
        return covey.FeatureService(name="changing", views=views, request=request)

    store.apply(service())
    row = {"station": "a", "hour": 1}
    assert store.features("changing", row).columns == ["readings__wind"]
    with covey.connect(store.node.endpoint if store.node else None) as other:
        other.apply(service(hour="int64"))
    assert store.features("changing", row).columns == ["readings__wind", "hour"]


def test_the_asyncio_client_pushes_and_reads(store: covey.Client) -> None:
    assert store.node

    async def push_and_read(endpoint: str) -> list[float | None]:
        async with await covey.connect_async(endpoint) as client:
            times = [NOON] * 12_000
            names = [f"async{number}" for number in range(12_000)]
            await client.push("readings", {"station": names, "event_time": times, "gusts": range(12_000)})
            result = await client.features("weather", {"station": names[::4_000], "hour": [0] * 3})
            with pytest.raises(covey.NotFoundError):
                await client.features("rain", {"station": "a"})
            return list(result["readings__gusts"].to_pylist())

    assert asyncio.run(push_and_read(store.node.endpoint)) == [0, 4_000, 8_000]


def test_a_frame_replaces_all_rows_or_none(store: covey.Client) -> None:
    store.apply(
        covey.FeatureView(name="ratings", entity="station", columns=[covey.Column("stars", "int64", min=0)]),
        covey.FeatureService(name="rated", views=[covey.Selection("ratings")]),
    )

    def stars() -> object:
        return store.features("rated", {"station": ["a", "b"]})["ratings__stars"].to_pylist()

    store.push("ratings", {"station": ["a", "b"], "stars": [1, 2]}, event_time=NOON)
    with pytest.raises(covey.InvalidError, match="keeps its existing rows"):
        store.push("ratings", {"station": ["a", "b"], "stars": [3, -1]}, event_time=NOON, replace=True)
    assert stars() == [1, 2]
    store.push("ratings", {"station": ["b"], "stars": [4]}, event_time="2025-01-01T00:00:00Z", replace=True)
    assert stars() == [None, 4]

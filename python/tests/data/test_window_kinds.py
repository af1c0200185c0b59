"""Lifetime, multi-year and offset windows match pandas, online and in training sets."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest

import covey

AGGREGATES = [
    covey.Aggregate("units", "sum", "lifetime"),
    covey.Aggregate("units", "max", "730d"),
    covey.Aggregate("units", "sum", "1d", offset="6d"),
    covey.Aggregate("units", "mean", "28d", offset="364d"),
    covey.Aggregate("region", "first", "lifetime"),
    covey.Aggregate("region", "time_since_first", "lifetime"),
    covey.Aggregate("units", "time_since_last", "30d", where="units > 7"),
]


def expected(rows: pd.DataFrame, at: pd.Timestamp) -> dict[str, Any]:
    known = rows[rows.event_time < at]

    def between(start: int, end: int, step: str) -> pd.DataFrame:
        first, until = ((at - pd.Timedelta(days=days)).floor(step) for days in (start, end))
        return known[(known.event_time >= first) & (known.event_time < (until if end else at))]

    month = between(30, 0, "D")
    values = {
        "units_sum_lifetime": known.units.sum(),
        "units_max_730d": between(730, 0, "D").units.max(),
        "units_sum_1d_offset_6d": between(7, 6, "h").units.sum(),
        "units_mean_28d_offset_364d": between(392, 364, "D").units.mean(),
        "region_first_lifetime": known.region.iloc[0] if len(known) else None,
        "region_time_since_first_lifetime": (at - known.event_time.min()).total_seconds(),
        "units_time_since_last_30d": (at - month[month.units > 7].event_time.max()).total_seconds(),
    }
    return {f"shop_sales__{name}": None if pd.isna(value) else value for name, value in values.items()}


def test_long_and_offset_windows_match_pandas(client: covey.Client) -> None:
    random = np.random.default_rng(5)
    quiet = pd.date_range("2021-01-01", periods=1_200, freq="D", tz="UTC")
    # A busy day has tiles.
    times = quiet.append(pd.date_range("2020-12-30", periods=200, freq="min", tz="UTC")).sort_values()
    rows = pd.DataFrame(
        {
            "shop_id": "a",
            "event_time": times,
            "units": random.integers(0, 10, len(times)),
            "region": [f"r{number}" for number in range(len(times))],
        }
    )
    columns = [covey.Column("units", "int64"), covey.Column("region", "string")]
    shop = covey.Entity(name="shop", join_keys={"shop_id": "string"})
    client.apply(shop, covey.FeatureView(name="shop_sales", entity="shop", columns=columns))
    client.push("shop_sales", rows.iloc[100:])
    client.apply(
        covey.FeatureView(name="shop_sales", entity="shop", columns=columns, aggregates=AGGREGATES),
        covey.FeatureService(name="shop_windows", views=[covey.Selection("shop_sales")]),
    )
    client.push("shop_sales", rows.iloc[:100])

    examples = [times[0], *quiet[::40], *(quiet[7::40] + pd.Timedelta("90min"))]
    spine = pd.DataFrame({"shop_id": "a", "event_time": examples})
    joined = client.build_dataset("shop_examples", spine, service="shop_windows").to_pandas()
    assert sorted(joined.event_time) == sorted(examples)
    for example in joined.astype(object).where(joined.notna(), None).to_dict("records"):
        at = example["event_time"]
        online = client.features("shop_windows", {"shop_id": "a"}, as_of=at)
        for name, value in expected(rows, at).items():
            assert online[name][0].as_py() == example[name] == pytest.approx(value), (name, at)


def test_lifetime_window_after_a_retention_is_incomplete(client: covey.Client) -> None:
    view = covey.FeatureView(
        name="kiosk_sales", entity="kiosk", columns=[covey.Column("units", "int64")], ttl="1d", retention="9d"
    )
    client.apply(covey.Entity(name="kiosk", join_keys={"kiosk_id": "string"}), view)
    yesterday = pd.Timestamp.now("UTC") - pd.Timedelta(days=1)
    client.push("kiosk_sales", {"kiosk_id": "a", "event_time": yesterday, "units": 1})
    client.apply(
        replace(view, retention=None, aggregates=AGGREGATES[:1]),
        covey.FeatureService(name="kiosk", views=[covey.Selection("kiosk_sales", ["units_sum_lifetime"])]),
    )
    assert client.features("kiosk", {"kiosk_id": "a"})["kiosk_sales__units_sum_lifetime"].to_pylist() == [
        None
    ]
    spine = covey.Spine(view="kiosk_sales", since=yesterday, until=pd.Timestamp.now("UTC"))
    with pytest.raises(covey.InvalidError, match="lifetime windows lack rows"):
        client.apply(covey.Dataset(name="kiosk", service="kiosk", spine=spine))

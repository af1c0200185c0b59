"""Forecasts on a calendar have the periods, labels and lags that pandas computes."""

from __future__ import annotations

import warnings

import numpy as np
import pandas as pd
import pytest
from support.launcher import run
from support.orders import BERLIN, SMALL

import covey

pytestmark = pytest.mark.filterwarnings("ignore:.*null")

# The arguments of a grid, the lag of two periods, pandas' rule for its periods, and the days with sales.
CALENDARS = {
    "days": ({"period": "1d", "time_zone": BERLIN}, "2d", "D", 260),
    "weeks": ({"period": "1w", "time_zone": "America/New_York"}, "2w", "W-MON", 260),
    "sundays": ({"period": "7d", "anchor": "2024-01-07"}, "14d", "W-SUN", 260),
    "months": ({"period": "1mo", "time_zone": BERLIN}, "2mo", "MS", 700),
}


def sales(zone, days):
    """Each shop sells at every local midnight and afternoon. The second one opens later."""
    midnights = pd.date_range("2024-03-01", periods=days, freq="D", tz=zone)
    times = midnights.union(midnights + pd.Timedelta(hours=15))
    rows = pd.concat(
        [
            pd.DataFrame({"ts": times, "shop": "a"}),
            pd.DataFrame({"ts": times[times >= midnights[122]], "shop": "b"}),
        ]
    )
    return rows.assign(id=range(len(rows)), units=np.random.default_rng(1).integers(1, 50, len(rows)))


def totals(rows, rule):
    """The units by shop and start of a period."""
    by_shop = rows.set_index("ts").groupby("shop")["units"]
    return by_shop.resample(rule, closed="left", label="left").sum()


@pytest.mark.parametrize("name", CALENDARS)
def test_labels_lags_and_forecasts_follow_the_calendar(client, name, tmp_path):
    grid, lag, rule, days = CALENDARS[name]
    zone = grid.get("time_zone", "UTC")
    rows = sales(zone, days)
    expected = totals(rows, rule)
    events = client.events(name, rows, id="id", time="ts")
    shop = events.by("shop")
    features = [shop["units"].lag(lag).alias("lag"), covey.target_date.alias("date"), covey.horizon]

    data = shop.training_set(features, label="units", horizons=2, **grid)

    found = data.to_pandas()
    targets = pd.MultiIndex.from_arrays([found["shop"], found["target_time"].dt.tz_convert(zone)])
    lagged = expected.groupby("shop").shift(2)
    assert found["units"].tolist() == expected[targets].tolist()
    np.testing.assert_array_equal(found["lag"], lagged[targets])
    assert found["lag"].isna().any()
    assert found["date"].tolist() == [int(f"{it:%Y%m%d}") for _, it in targets]
    # A shop's first period has no origin that knows it.
    assert set(targets) == set(expected.groupby("shop").tail(-1).index)

    endpoint = data.train(parameters=SMALL).deploy()
    starts = expected["a"].index
    served = client.endpoint(endpoint.name).forecast(
        {"shop": ["a"]}, time=starts[-4] + pd.Timedelta(hours=3), features=True
    )
    assert served["target_time"].to_pylist() == list(starts[-4:-2])
    assert (
        endpoint.forecast({"shop": ["a"]}, time=f"{starts[-4]:%Y-%m-%d}")["target_time"][0].as_py()
        == starts[-4]
    )
    assert served["lag"].to_pylist() == lagged["a"].iloc[-4:-2].tolist()

    (tmp_path / "all.yaml").write_text(endpoint.to_yaml())
    assert [it.kind for it in client.plan(tmp_path / "all.yaml") if it.action != "unchanged"] == ["Training"]


def test_a_backtest_and_the_cli_use_calendar_months(client):
    rows = sales(BERLIN, 700)
    events = client.events("tested", rows, id="id", time="ts")
    shop = events.by("shop")
    data = shop.training_set(
        [shop["units"].lag("1y"), covey.horizon],
        label="units",
        period="1mo",
        time_zone=BERLIN,
        horizons=1,
        until="2026-01-01",
        name="tested_months",
    )
    expected = totals(rows, "MS")

    found = client.backtest(
        "tested_months", folds=2, step="3mo", season="1y", parameters=SMALL
    ).predictions.to_pandas()

    first = found[found["shop"] == "a"]
    months = [pd.Timestamp(it, tz=BERLIN) for it in ("2025-09-01", "2025-12-01")]
    assert first["target_time"].tolist() == months
    assert first["actual"].tolist() == expected["a"][months].tolist()
    assert first["naive"].tolist() == expected["a"].shift(12)[months].tolist()

    flags = [
        "--spine-view",
        shop.view,
        "--label",
        "units",
        "--horizons",
        "1",
        "--from",
        "2024-02-01",
        "--until",
        "2026-01-01",
    ]
    run(
        "dataset",
        "build",
        "flagged",
        "--service",
        "tested_months",
        *flags,
        "--period",
        "1mo",
        "--period-time-zone",
        BERLIN,
        on=client,
    )
    assert client.dataset("flagged")["units"].to_pylist() == data["units"].to_pylist()
    assert "1mo in Europe/Berlin" in run("dataset", "show", "flagged", on=client).stdout


@pytest.mark.parametrize(("rule", "period"), [("D", "1d"), ("W-MON", "7d"), ("MS", "1mo")])
def test_totals_that_miss_the_periods_cause_a_warning_until_the_zone_is_given(client, rule, period):
    times = pd.date_range("2024-01-01", periods=20, freq=rule, tz=BERLIN)
    rows = pd.DataFrame({"id": range(20), "ts": times, "shop": "a", "units": range(20)})
    shop = client.events(f"totals_{period}", rows, id="id", time="ts").by("shop")

    def build(**grid):
        return shop.training_set([covey.horizon], label="units", period=period, horizons=1, **grid)

    with pytest.warns(UserWarning, match="do not line up with the periods.*`time_zone`"):
        build()
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert build(time_zone=BERLIN)["target_time"].to_pylist() == list(times[1:])

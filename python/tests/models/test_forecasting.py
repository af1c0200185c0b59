"""Grid spines and backtests, compared with pandas."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import mean_absolute_error, mean_pinball_loss, root_mean_squared_error
from support.launcher import cli, enable_auth

import covey

START, DAY = pd.Timestamp("2024-01-01", tz="UTC"), pd.Timedelta(days=1)
HORIZONS = [1, 2, 4]
SETTINGS: dict[str, Any] = {
    "parameters": {"n_estimators": 5, "min_child_samples": 5},
    "exclude": ["target_time"],
}


def generated_sales() -> pd.DataFrame:
    """Sparse events over 40 days, of which some arrive three days late. `new` is first known on day 23."""
    random = np.random.default_rng(0)
    times = START + pd.to_timedelta(random.choice(40 * 24, 200, replace=False), unit="h")
    rows = pd.DataFrame({"fc_shop": random.choice(list("abc"), 200), "event_time": times})
    rows["created_time"] = times + pd.to_timedelta(random.choice([0, 0, 0, 3], 200), unit="D")
    new = {"fc_shop": ["new"], "event_time": [START + 20 * DAY], "created_time": [START + 22.5 * DAY]}
    rows = pd.concat([rows, pd.DataFrame(new)], ignore_index=True)
    return rows.assign(units=random.integers(1, 9, len(rows)))


SALES = generated_sales()


def known(at: pd.Timestamp) -> pd.DataFrame:
    return SALES[(SALES.event_time < at) & (SALES.created_time < at)]


def units(shop: str, start: pd.Timestamp, as_of: pd.Timestamp) -> pd.Series[int]:
    """The values of one day that were known at a time, oldest first."""
    rows = known(as_of).sort_values("event_time")
    return rows.units[(rows.fc_shop == shop) & rows.event_time.between(start, start + DAY, inclusive="left")]


def reference(until: int, function: str = "sum", every: int = 1, delay: int = 0) -> list[tuple[object, ...]]:
    rows: list[tuple[object, ...]] = []
    end = START + until * DAY
    for origin in (START + day * DAY for day in range(0, until, every)):
        for shop in sorted(set(known(origin).fc_shop)):
            lag = units(shop, origin - 2 * DAY, origin).sum()
            for horizon in HORIZONS:
                target = origin + (horizon - 1) * DAY
                values = units(shop, target, end)
                if target + (1 + delay) * DAY <= end and (len(values) or function in ("sum", "count")):
                    label = values.iloc[-1] if function == "last" else values.agg(function)
                    rows.append((shop, horizon, target, origin, lag, target.isoweekday() % 7, label))
    return rows


def dataset(name: str, until: int, label: str | None = "units", **grid: Any) -> covey.Dataset:
    spine = covey.Spine(
        view="fc_sales",
        since=START,
        until=START + until * DAY,
        grid=covey.Grid(**{"period": "1d", "horizons": HORIZONS, **grid}),
    )
    return covey.Dataset(name=name, service="fc_demand", spine=spine, label=label)


def examples(client: covey.Client, name: str) -> list[tuple[object, ...]]:
    columns = ["fc_shop", "horizon", "target_time", "event_time", "fc_sales__lag2", "weekday", "units"]
    return [tuple(row[column] for column in columns) for row in client.dataset(name)]


@pytest.fixture(scope="module", autouse=True)
def _sales(client: covey.Client) -> None:
    fill(client)


def fill(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="fc_shop", join_keys={"fc_shop": "string"}),
        covey.FeatureView(
            name="fc_sales",
            entity="fc_shop",
            columns=[covey.Column("units", "int64")],
            aggregates=[covey.Aggregate("units", "sum", "1d", offset="1d", name="lag2")],
        ),
        covey.FeatureService(
            name="fc_demand",
            views=[covey.Selection("fc_sales", ["lag2"])],
            request={"horizon": "int64", "target_time": "timestamp"},
            transformations={"weekday": "dayofweek(target_time)"},
        ),
    )
    client.push("fc_sales", SALES)
    client.apply(dataset("fc_all", 40))


@pytest.mark.parametrize("function", ["sum", "count", "mean", "min", "max", "last"])
def test_features_and_labels_use_only_rows_that_were_known(client: covey.Client, function: str) -> None:
    client.apply(dataset(f"fc_{function}", 30, function=function, every="3d", delay="1d"))
    assert examples(client, f"fc_{function}") == reference(30, function, every=3, delay=1)


def test_grid_in_parts_has_the_same_examples_and_can_be_verified(client: covey.Client) -> None:
    spine = [
        "--spine-view=fc_sales",
        "--from=2024-01-01",
        "--until=2024-02-10",
        "--period=1d",
        "--horizons=1,2,4",
    ]
    built = cli(
        client,
        "dataset",
        "build",
        "fc_parts",
        "--service=fc_demand",
        "--label=units",
        "--part-rows=100",
        *spine,
    )
    assert built["partitions"] > 1
    assert examples(client, "fc_parts") == examples(client, "fc_all") == reference(40)
    client.push("fc_sales", {"fc_shop": "later", "event_time": START + 50 * DAY, "units": 1})
    assert cli(client, "dataset", "verify", "fc_parts")["identical"]


def test_grid_without_a_label_has_all_horizons(client: covey.Client) -> None:
    client.apply(dataset("fc_unlabeled", 30, label=None, every="29d"))
    rows = [(row["fc_shop"], row["horizon"]) for row in client.dataset("fc_unlabeled")]
    assert rows == [(shop, horizon) for shop in ("a", "b", "c", "new") for horizon in HORIZONS]


def test_periods_after_the_last_row_cause_a_warning(client: covey.Client) -> None:
    with pytest.warns(Warning, match="all later labels are zero"):
        client.apply(dataset("fc_ended", 45))


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"horizons": [0]}, "grid.horizons"),
        ({"period": "0s"}, "grid.period"),
        ({"function": "median"}, "`median` is not one of"),
        ({"every": "1s"}, "3456000 origins"),
        ({"label": "price"}, "no column `price`"),
    ],
)
def test_invalid_grid_is_rejected(client: covey.Client, changes: dict[str, Any], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        client.apply(dataset("fc_invalid", 40, **changes))


def test_holdout_trains_only_on_labels_from_before_its_first_origin(client: covey.Client) -> None:
    rows = client.dataset("fc_all").to_pandas()
    first = rows.event_time.iloc[-round(len(rows) * 0.25)]
    excluded = ["target_time", "horizon", "weekday"]
    trained = client.train(
        "fc_all", algorithm="linear_regression", model="fc_held", holdout_fraction=0.25, exclude=excluded
    )
    allowed = rows[rows.event_time + max(HORIZONS) * DAY <= first]
    line = np.polyfit(allowed.fc_sales__lag2, allowed.units, 1)
    held_out = rows.tail(round(len(rows) * 0.25))
    expected = root_mean_squared_error(held_out.units, np.polyval(line, held_out.fc_sales__lag2))
    assert trained.holdout_metrics["rmse"] == pytest.approx(expected, rel=1e-6)


def test_early_stopping_needs_labels_from_before_its_first_origin(client: covey.Client) -> None:
    client.apply(dataset("fc_short", 5))
    parameters = {"early_stopping_rounds": 2, "validation_fraction": 0.3}
    with pytest.raises(covey.Error, match="known before the first validation row"):
        client.train(
            "fc_short", algorithm="gradient_boosting_regression", model="fc_short", parameters=parameters
        )


def leftovers(client: covey.Client) -> list[str]:
    lists = [client.list("dataset"), client.list("model"), client.list("deployment")]
    return [row["name"] for each in lists for row in each if "-backtest-" in row["name"]]


def test_backtest_matches_a_manual_fold_and_reference_metrics(client: covey.Client) -> None:
    result = client.backtest("fc_all", folds=2, quantiles=[0.9, 0.1], **SETTINGS)
    assert not leftovers(client)
    rows = result.predictions.to_pandas()
    assert sorted(set(rows.origin)) == [START + 32 * DAY, START + 36 * DAY]
    for row in result.predictions:
        assert row["actual"] == units(row["fc_shop"], row["target_time"], START + 40 * DAY).sum()
        assert row["naive"] == units(row["fc_shop"], row["target_time"] - 7 * DAY, row["origin"]).sum()
        assert row["p10"] <= row["p90"]

    client.apply(dataset("fc_fold", 32))
    client.train("fc_fold", algorithm="gradient_boosting_regression", model="fc_fold", **SETTINGS)
    client.apply(covey.Deployment(name="fc_fold", model="fc_fold", version=1))
    fold = rows[rows.origin == START + 32 * DAY]
    served = client.predict("fc_fold", fold[["fc_shop", "horizon", "target_time"]], as_of=START + 32 * DAY)
    assert served["prediction"].to_pylist() == fold.prediction.tolist()

    assert len(result) == 3 * (1 + len(HORIZONS))
    for metrics in result:
        part = rows if metrics["origin"] is None else rows[rows.origin == metrics["origin"]]
        part = part if metrics["horizon"] is None else part[part.horizon == metrics["horizon"]]
        losses = [mean_pinball_loss(part.actual, part[f"p{level}"], alpha=level / 100) for level in (10, 90)]
        expected = {
            "rows": len(part),
            "mae": mean_absolute_error(part.actual, part.prediction),
            "rmse": root_mean_squared_error(part.actual, part.prediction),
            "pinball": np.mean(losses),
            "coverage": part.actual.between(part.p10, part.p90).mean(),
            "naive_mae": mean_absolute_error(part.actual, part.naive),
        }
        assert {name: metrics[name] for name in expected} == pytest.approx(expected)
    assert result.overall["wape"] == pytest.approx(
        (rows.actual - rows.prediction).abs().sum() / rows.actual.sum()
    )


def test_backtest_command_prints_the_metrics(client: covey.Client) -> None:
    options = ["--folds=1", "--set=n_estimators=2", "--exclude=target_time", f"--python={sys.executable}"]
    printed = cli(client, "dataset", "backtest", "fc_all", *options)
    assert [(row["horizon"], row["rows"]) for row in printed[:4]] == [(None, 12), (1, 4), (2, 4), (4, 4)]


def test_failed_backtest_leaves_nothing_behind(client: covey.Client) -> None:
    with pytest.raises(covey.InvalidError, match="fewer folds"):
        client.backtest("fc_all", folds=10)
    with pytest.raises(covey.InvalidError, match="unknown_feature"):
        client.backtest("fc_all", folds=1, exclude=["unknown_feature"])
    assert not leftovers(client)


def test_backtest_without_permission_creates_nothing(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert client.node
        fill(client)
        token = cli(client, "token", "create", "scientist", "--role", "scientist")["token"]
        enable_auth(client)
        with covey.connect(client.node.endpoint, token=token) as scientist:
            with pytest.raises(covey.PermissionDeniedError, match="a backtest creates and deletes"):
                scientist.backtest("fc_all", folds=1, **SETTINGS)
            assert not leftovers(scientist)


def test_scheduled_forecast_continues_after_an_erasure(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        fill(client)
        client.train("fc_all", algorithm="gradient_boosting_regression", model="fc_daily", **SETTINGS)
        client.apply(
            covey.Entity(name="fc_step", join_keys={"fc_shop": "string", "horizon": "int64"}),
            covey.FeatureView(
                name="fc_out", entity="fc_step", columns=[covey.Column("prediction", "float64")]
            ),
            covey.Deployment(name="fc_daily", model="fc_daily", version=1),
        )
        predict = covey.Predict("fc_daily", grid="fc_all", into="fc_out")
        client.apply(covey.Pipeline(name="fc_daily", predict=predict))
        cli(client, "feature", "erase", "--entity", "fc_shop=new")
        client.start_pipeline("fc_daily", as_of=START + 40 * DAY)
        assert client.wait_for_pipeline("fc_daily")["rows"] == 3 * len(HORIZONS)

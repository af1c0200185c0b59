"""Monitors and pipelines keep working under the previous name of a column."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from support.launcher import wait_until

import covey
from covey import Column

RANDOM = np.random.default_rng(5)
COUNT = 3000


def view(*columns: Column) -> covey.FeatureView:
    return covey.FeatureView(name="cards", entity="card", columns=[Column("y", "float64"), *columns])


def cards(first: int, shift: float = 0) -> pd.DataFrame:
    amount, country = RANDOM.normal(size=COUNT) + shift, RANDOM.choice(["DE", "NZ"], COUNT)
    return pd.DataFrame(
        {"card": range(first, first + COUNT), "amount": amount, "country": country, "y": amount}
    )


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_monitor_and_a_pipeline_follow_a_rename(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="card", join_keys={"card": "int64"}),
        view(Column("amount", "float64"), Column("country", "string")),
        covey.FeatureService(name="s", views=[covey.Selection("cards")]),
    )
    times = pd.date_range("2026-01-01", periods=COUNT, freq="10min", tz="UTC")
    rows = cards(0)
    client.push("cards", rows, event_time="2025-12-31")
    client.push("cards", rows.assign(event_time=times))
    client.apply(
        covey.Dataset(
            name="d",
            service="s",
            spine=covey.Spine(view="cards", since="2026-01-01", until="2026-01-15"),
            label="y",
        )
    )
    settings: dict[str, Any] = {
        "algorithm": "linear_regression",
        "model": "m",
        "alias": "live",
        "exclude": ["cards__y"],
    }
    client.train("d", **settings)
    monitor = covey.Monitor(
        name="m", deployment="m", window="1d", watch=["cards__amount"], segments=["cards__country"]
    )
    pipeline = covey.Pipeline(
        name="p", dataset="d", holdout="3d", gate=covey.Gate("rmse"), cooldown="1h", **settings
    )
    client.apply(covey.Deployment(name="m", model="m", version=1), monitor, pipeline)

    renamed = [
        Column("price", "float64", renamed_from="amount"),
        Column("land", "string", renamed_from="country"),
    ]
    changed = replace(view(), columns=[Column("target", "float64", renamed_from="y"), *renamed])
    (planned,) = client.plan(changed)
    users = "monitor `m` (cards__amount), monitor `m` (cards__country), pipeline `p` (cards__y)"
    assert f"these follow the rename while `renamed_from` is set: {users}" in planned.warnings
    client.apply(changed)

    client.start_pipeline("p", as_of="2026-01-21")
    client.wait_for_pipeline("p")
    client.push("cards", cards(COUNT, shift=2), event_time="2026-02-01")
    client.apply(covey.Deployment(name="m", model="m", version=2))
    wait_until(lambda: client.predict("m", {"card": COUNT}, as_of="2026-02-09").version == 2)
    client.predict("m", {"card": range(COUNT, 2 * COUNT)}, as_of="2026-02-02")
    scores = client.drift("m", flush=True).to_pandas()
    assert set(scores["feature"][scores["window"].dt.day == 2]) == {
        "cards__price",
        "cards__land",
        "prediction",
    }
    (alert,) = client.drift_alerts("m").to_pylist()
    assert sorted(alert["segments"]) == ["cards__land=DE", "cards__land=NZ"]

    (planned,) = client.plan(
        replace(changed, columns=[replace(it, renamed_from=None) for it in changed.columns])
    )
    assert f"these use a previous name that no longer applies: {users}" in planned.warnings

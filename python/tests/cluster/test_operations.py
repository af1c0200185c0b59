"""Pipelines, alias approvals and dead letters work without the CLI."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from datetime import date, datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from sklearn.linear_model import LinearRegression
from support.launcher import enable_auth

import covey
from covey.values import cells

NEW_YEAR = datetime(2025, 1, 1, tzinfo=timezone.utc)
PIPELINE = covey.Pipeline(
    name="retrained",
    model="retrained",
    alias="live",
    dataset="retrained",
    algorithm="logistic_regression",
    holdout="2d",
    gate=covey.Gate("auc", 0.1),
    cooldown="1h",
)


@pytest.fixture(scope="module")
def retraining(client: covey.Client) -> covey.Client:
    """A client with a dataset whose label is the sign of `x`, and a deployed model that is always wrong."""
    columns = [covey.Column("x", "float64"), covey.Column("y", "bool")]
    client.apply(
        covey.Entity(name="retrained", join_keys={"id": "int64"}),
        covey.FeatureView(name="retrained", entity="retrained", columns=columns),
        covey.FeatureService(name="retrained", views=[], request={"x": "float64"}),
    )
    x = np.random.default_rng(0).normal(size=240)
    times = pd.date_range(NEW_YEAR, periods=240, freq="h")
    rows = pd.DataFrame({"id": range(240), "x": x, "y": x > 0, "event_time": times})
    client.push("retrained", rows)
    spine = covey.Spine(view="retrained", since="2025-01-01", until="2025-01-05")
    client.apply(covey.Dataset(name="retrained", service="retrained", spine=spine, label="y"))
    client.build_dataset("inverted", rows[:48].assign(y=x[:48] < 0), service="retrained", label="y")
    client.train("inverted", algorithm="logistic_regression", model="retrained", alias="live")
    client.apply(covey.Deployment(name="retrained", model="retrained", alias="live"))
    return client


def test_a_pipeline_trains_on_predictions_that_are_still_buffered(retraining: covey.Client) -> None:
    client, name = retraining, "buffered"
    client.train("inverted", algorithm="logistic_regression", model=name, alias="live")
    policy = covey.LabelPolicy(maturity="1d", default=0)
    client.apply(covey.Deployment(name=name, model=name, alias="live", log_predictions=True, labels=policy))
    served_at = datetime.now(timezone.utc) - timedelta(days=5)
    client.predict(name, {"x": [1.0, -1.0]}, ids=["a", "b"], as_of=served_at)
    spine = covey.Spine(deployment=name)
    client.apply(covey.Dataset(name=name, service="retrained", spine=spine, label="y"))
    client.apply(replace(PIPELINE, name=name, model=name, dataset=name))
    client.predict(name, {"x": [2.0, -2.0]}, ids=["c", "d"], as_of=served_at)
    client.start_pipeline(name)
    # All labels have the default value, so training fails after the build.
    with suppress(covey.Error):
        client.wait_for_pipeline(name)
    assert sorted(client.dataset(name, 2)["x"].to_pylist()) == [-2, -1, 1, 2]


def test_a_pipeline_promotes_only_a_better_candidate(retraining: covey.Client) -> None:
    client = retraining
    client.apply(PIPELINE, replace(PIPELINE, name="retrained_again"))
    assert len(client.pipeline_runs("retrained")) == 0
    started = client.start_pipeline("retrained", as_of="2025-01-08", reason="new data")
    assert (started["number"], started["trigger"]) == (1, "new data")
    assert started["as_of"] == NEW_YEAR.replace(day=8)

    run = client.wait_for_pipeline("retrained")
    assert (run["stage"], run["champion"], run["candidate"]) == ("promoted", 1, 2)
    assert (run["champion_metric"], run["candidate_metric"]) == pytest.approx((0, 1), abs=0.01)
    assert client.predict("retrained", {"x": 1.0}).version == 2
    assert client.pipeline_runs("retrained").to_pylist() == [run]
    with pytest.raises(covey.StateError, match="cool"):
        client.start_pipeline("retrained", as_of="2025-01-08")

    async def run_again(endpoint: str) -> Any:
        async with await covey.connect_async(endpoint, timeout=60) as other:
            started = await other.start_pipeline("retrained_again", as_of="2025-01-10")
            return await other.wait_for_pipeline("retrained_again", started["number"], timeout="10m")

    assert client.node
    kept = asyncio.run(run_again(client.node.endpoint))
    assert (kept["stage"], kept["candidate"], kept["champion"]) == ("kept", 3, 2)
    assert run["comparison"]["outcome"] == "pass" != kept["comparison"]["outcome"]
    assert client.get("model", "retrained", alias="live")["version"] == 2
    names = [each["pipeline"] for each in client.pipeline_runs()]
    assert names.index("retrained_again") < names.index("retrained")


def test_a_failed_or_unknown_run_raises(retraining: covey.Client) -> None:
    retraining.apply(replace(PIPELINE, name="without_rows", lookback="4d"))
    retraining.start_pipeline("without_rows", as_of="2020-01-01")
    with pytest.raises(covey.StateError, match=r"run 1 of pipeline `without_rows` failed: \S"):
        retraining.wait_for_pipeline("without_rows")
    with pytest.raises(covey.NotFoundError, match="has no run 2"):
        retraining.wait_for_pipeline("without_rows", 2)
    for call in (retraining.pipeline_runs, retraining.start_pipeline, retraining.wait_for_pipeline):
        with pytest.raises(covey.NotFoundError, match="misspelled"):
            call("misspelled")


def test_a_protected_alias_moves_once_per_approval_of_another_user(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as anonymous:
        assert anonymous.node
        for _ in range(2):
            anonymous.log_model(LinearRegression().fit([[0], [1]], [0, 1]), name="risk", alias="live")
        tokens = enable_auth(anonymous, admin="admin", engineer="engineer").values()
        admin, engineer = (covey.connect(anonymous.node.endpoint, token=each, timeout=60) for each in tokens)
        with admin, engineer:
            check_approvals(admin, engineer)


def check_approvals(admin: covey.Client, engineer: covey.Client) -> None:
    def pending() -> list[tuple[object, ...]]:
        return [tuple(each.values()) for each in admin.protected_aliases()]

    admin.protect_alias("risk", "live")
    assert pending() == [("risk", "live", None, None)]
    admin.approve_alias("risk", "live", 1)
    assert pending() == [("risk", "live", "admin", 1)]
    with pytest.raises(covey.StateError, match="protected"):
        admin.set_alias("risk", "live", 1)
    engineer.set_alias("risk", "live", 1)
    assert pending() == [("risk", "live", None, None)]
    moves = admin.alias_history("risk", "live").to_pylist()
    assert [each["version"] for each in moves] == [1, 2, 1]
    assert admin.alias_history("risk", "live", at=moves[1]["at"]).to_pylist() == [moves[1]]

    with pytest.raises(covey.InvalidError, match="version is None and delete is False"):
        admin.approve_alias("risk", "live")
    admin.approve_alias("risk", "live", delete=True)
    assert pending() == [("risk", "live", "admin", 0)]
    engineer.delete_alias("risk", "live")
    admin.unprotect_alias("risk", "live")
    assert pending() == []
    engineer.set_alias("risk", "live", 2)


def test_dead_letters_have_the_rejected_values(client: covey.Client) -> None:
    values: dict[str, tuple[Any, object]] = {
        "reason": ("string", "late"),
        "day": ("date", date(2025, 3, 4)),
        "seen": ("timestamp", NEW_YEAR),
        "hash": ("bytes", b"\x00\xff"),
        "embedding": ("vector(2)", [0.5, 2.0]),
        "days": ("list(date)", [date(2025, 3, 5)]),
        "note": ("string", None),
    }
    columns = [covey.Column(name, kind, nullable=True) for name, (kind, _) in values.items()]
    client.apply(
        covey.Entity(name="lettered", join_keys={"id": "int64"}),
        covey.FeatureView(
            name="lettered", entity="lettered", columns=[covey.Column("amount", "float64", min=0), *columns]
        ),
    )
    empty = client.dead_letters("lettered")
    origin = ["source", "file", "line", "partition", "offset", "raw", "raw_key"]
    assert (empty.columns, len(empty)) == (["at", "event_time", "reason", "row", *origin], 0)
    rest = {name: value for name, (_, value) in values.items()}
    rows = [{"id": each, "amount": -float(each), **rest} for each in (1, 2)]
    for row in rows:
        with pytest.raises(covey.InvalidError, match=r'client\.dead_letters\("lettered"\)'):
            client.push("lettered", [row], event_time=NEW_YEAR)

    letters = client.dead_letters("lettered")
    assert letters["row"].to_pylist() == rows
    assert letters["event_time"].to_pylist() == [NEW_YEAR] * 2
    assert all("`amount`" in each["reason"] for each in letters)
    assert client.dead_letters("lettered", limit=1)["row"].to_pylist() == rows[1:]
    with pytest.raises(covey.InvalidError, match="limit: 0"):
        client.dead_letters("lettered", limit=0)
    with pytest.raises(covey.NotFoundError, match="misspelled"):
        client.dead_letters("misspelled")


def test_rejected_values_of_different_types_become_strings() -> None:
    column = cells.column([pa.scalar(-1.5), pa.NA, pa.scalar("many")])
    assert column.to_pylist() == ["-1.5", None, "many"]

"""A pipeline's gate is a one-look test, with the bounds of SciPy's paired t-test and of DeLong's method."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from typing import Any

import numpy as np
import pandas as pd
import pytest
from scipy import stats

import covey


def payments() -> pd.DataFrame:
    generator, rows = random.Random(3), []  # noqa: S311
    for number in range(2_800):
        a, b = round(generator.gauss(0, 1), 4), round(generator.gauss(0, 1), 4)
        rows.append((number, a, b, generator.random() < 1 / (1 + math.exp(2 - 1.5 * a - 0.9 * b))))
    times = pd.date_range("2026-01-01", periods=len(rows), freq="15min", tz="UTC")
    return pd.DataFrame(rows, columns=["id", "a", "b", "y"]).assign(event_time=times)


ROWS = payments()
HOLDOUT = ROWS[26 * 96 : 29 * 96]
LABELS = HOLDOUT.y.to_numpy()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("gate") / "node", timeout=60) as client:
        columns = [covey.Column("a", "float64"), covey.Column("b", "float64"), covey.Column("y", "bool")]
        client.apply(
            covey.Entity(name="payment", join_keys={"id": "int64"}),
            covey.FeatureView(name="outcomes", entity="payment", columns=columns),
            covey.FeatureService(name="risk", request={"a": "float64", "b": "float64"}),
        )
        client.push("outcomes", ROWS)
        spine = covey.Spine(view="outcomes", since="2026-01-01", until="2026-01-15")
        client.apply(covey.Dataset(name="risk", service="risk", spine=spine, label="y"))
        yield client


def retrain(client: covey.Client, name: str, gate: covey.Gate) -> tuple[Any, Any]:
    """Challenges a champion that lacks a feature. Returns the run, and both versions' holdout scores."""
    settings: dict[str, Any] = {"algorithm": "logistic_regression", "model": name, "alias": "live"}
    client.train("risk", dataset_version=1, exclude=["b"], **settings)
    client.apply(
        covey.Pipeline(name=name, dataset="risk", holdout="3d", gate=gate, cooldown="1h", **settings)
    )
    client.start_pipeline(name, as_of="2026-01-30")
    run, scores = client.wait_for_pipeline(name), []
    for version in (1, 2):
        client.apply(covey.Deployment(name=f"{name}-{version}", model=name, version=version))
        scores.append(client.predict(f"{name}-{version}", HOLDOUT[["a", "b"]])["prediction"].to_pylist())
    return run, np.array(scores)


@pytest.mark.parametrize(
    ("margin", "outcome", "stage"),
    [(0, "pass", "promoted"), (0.04, "insufficient", "kept"), (0.1, "fail", "kept")],
)
def test_a_moderate_auc_gain_is_decided_by_delong_bounds(
    node: covey.Client, margin: float, outcome: str, stage: str
) -> None:
    run, scores = retrain(node, outcome, covey.Gate("auc", margin))
    champion, candidate = (np.sign(each[LABELS, None] - each[None, ~LABELS]) / 2 for each in scores)
    gains = candidate - champion
    error = math.hypot(stats.sem(gains.mean(axis=0)), stats.sem(gains.mean(axis=1)))
    expected = stats.t.interval(0.9, LABELS.sum() - 1, gains.mean(), error)
    comparison = run["comparison"]
    assert (comparison["lower"], comparison["upper"]) == pytest.approx(expected, abs=2e-4)
    assert (comparison["outcome"], run["stage"]) == (outcome, stage)


def test_the_bounds_of_a_mean_loss_are_those_of_the_paired_t_test(node: covey.Client) -> None:
    run, scores = retrain(node, "brier", covey.Gate("brier"))
    expected = stats.ttest_rel(*(scores - LABELS) ** 2).confidence_interval(0.9)
    comparison = run["comparison"]
    assert (comparison["lower"], comparison["upper"]) == pytest.approx(tuple(expected), abs=2e-6)


def test_the_period_of_an_erased_training_set_stays_out_of_the_comparison(node: covey.Client) -> None:
    columns = [covey.Column("a", "float64"), covey.Column("b", "float64"), covey.Column("y", "bool")]
    node.apply(
        covey.Entity(name="order", join_keys={"order_id": "int64"}),
        covey.FeatureView(name="orders", entity="order", columns=columns),
    )
    node.push("orders", ROWS.rename(columns={"id": "order_id"}))
    spine = covey.Spine(view="orders", since="2026-01-01", until="2026-01-28")
    node.apply(covey.Dataset(name="orders", service="risk", spine=spine, label="y"))
    settings: dict[str, Any] = {"algorithm": "logistic_regression", "model": "erased", "alias": "live"}
    node.train("orders", exclude=["b"], **settings)
    node.erase({"order_id": [5]})
    gate = covey.Gate("brier")
    node.apply(
        covey.Pipeline(name="erased", dataset="orders", holdout="3d", gate=gate, cooldown="1h", **settings)
    )
    node.start_pipeline("erased", as_of="2026-01-20")
    with pytest.raises(covey.Error, match=r"is erased.*newer rows"):
        node.wait_for_pipeline("erased")
    node.start_pipeline("erased", as_of="2026-01-30")
    comparison, unseen, losses = node.wait_for_pipeline("erased")["comparison"], HOLDOUT[96:], []
    for version in (1, 3):
        node.apply(covey.Deployment(name=f"erased-{version}", model="erased", version=version))
        scores = node.predict(f"erased-{version}", unseen[["a", "b"]])["prediction"].to_numpy()
        losses.append((scores - unseen.y.to_numpy()) ** 2)
    expected = stats.ttest_rel(*losses).confidence_interval(0.9)
    assert (comparison["lower"], comparison["upper"]) == pytest.approx(tuple(expected), abs=2e-6)

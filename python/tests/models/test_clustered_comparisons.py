"""Rollouts and gates count repeated entities and unequal days as less evidence, and say what is missing."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pandas as pd
import pytest
from scipy import optimize, stats
from support.launcher import cli, wait_until

import covey

START = pd.Timestamp("2026-01-01", tz="UTC")
CUSTOMERS = 40


def orders() -> pd.DataFrame:
    """One order per customer and day. `taste` depends only on the customer, and `weather` only on the day."""
    random = np.random.default_rng(0)
    day, customer = np.divmod(np.arange(30 * CUSTOMERS), CUSTOMERS)
    taste, weather = random.normal(size=CUSTOMERS)[customer], random.normal(size=30)[day]
    rows = pd.DataFrame({"customer": customer, "taste": taste, "weather": weather, "one": 1.0})
    return rows.assign(by_taste=taste, by_weather=weather, event_time=START + pd.to_timedelta(day, unit="D"))


ROWS = orders()
INPUTS = ["customer", "taste", "weather"]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("clustered") / "node", timeout=60) as client:
        columns = [covey.Column(name, "float64") for name in ("taste", "weather", "by_taste", "by_weather")]
        request = {"taste": "float64", "weather": "float64"}
        client.apply(
            covey.Entity(name="customer", join_keys={"customer": "int64"}),
            covey.Entity(name="order", join_keys={"order_id": "int64"}),
            covey.FeatureView(
                name="orders", entity="order", columns=[*columns, covey.Column("customer", "int64")]
            ),
            covey.FeatureView(name="profiles", entity="customer", columns=[covey.Column("one", "float64")]),
            covey.FeatureService(name="spend", views=["profiles"], request=request),
        )
        client.push("orders", ROWS.drop(columns="one").assign(order_id=range(len(ROWS))))
        profiles = ROWS[["customer", "one"]].head(CUSTOMERS)
        client.push("profiles", profiles.assign(event_time=START - pd.Timedelta(days=1)))
        spine = covey.Spine(view="orders", since="2026-01-01", until="2026-01-15")
        for cause in request:
            client.apply(covey.Dataset(name=cause, service="spend", spine=spine, label=f"by_{cause}"))
        # Version 1 lacks the input that matters, and version 3 is a copy of version 2.
        for exclude in (["taste"], [], []):
            client.train("taste", algorithm="linear_regression", model="spend", exclude=exclude)
        yield client


def run_gate(client: covey.Client, name: str, cause: str, gate: covey.Gate, as_of: str) -> Any:
    """Challenges a champion that can only predict the mean of the first 14 days."""
    settings: dict[str, Any] = {"algorithm": "linear_regression", "model": name, "alias": "live"}
    client.train(cause, dataset_version=1, exclude=[cause], **settings)
    client.apply(covey.Pipeline(name, dataset=cause, holdout="10d", gate=gate, cooldown="0s", **settings))
    client.start_pipeline(name, as_of=as_of)
    return client.wait_for_pipeline(name)


def best_lower_bound(gains):
    """The largest t-bound among the samples whose gains are at most these."""

    def negated(smaller):
        return stats.t.ppf(0.95, len(smaller) - 1) * stats.sem(smaller) - smaller.mean()

    return -optimize.minimize(negated, gains, bounds=[(None, it) for it in gains]).fun


@pytest.mark.parametrize(("cause", "cluster"), [("taste", "customer"), ("weather", "event_time")])
def test_a_gate_has_the_bounds_of_a_t_test_on_cluster_means(
    node: covey.Client, cause: str, cluster: str
) -> None:
    comparison = run_gate(node, cause, cause, covey.Gate("mae"), "2026-01-31")["comparison"]
    holdout = ROWS.tail(10 * CUSTOMERS)
    gains = (holdout[cause] - ROWS[cause].head(14 * CUSTOMERS).mean()).abs()
    means = gains.groupby(holdout[cluster]).mean().to_numpy()
    low = best_lower_bound(means)
    high = -best_lower_bound(-means)
    assert (comparison["lower"], comparison["upper"]) == pytest.approx((low, high), abs=(high - low) / 100)
    assert (comparison["days"], comparison["entities"]) == (10, CUSTOMERS)


def test_a_gate_keeps_the_champion_if_the_holdout_lacks_days(node: covey.Client) -> None:
    run = run_gate(node, "short", "taste", covey.Gate("mae", days_min=7), "2026-02-05")
    comparison = run["comparison"]
    assert (run["stage"], comparison["days"], comparison["days_needed"]) == ("kept", 5, 2)
    assert comparison["lower"] > 0
    assert "needs about 2 more days" in comparison["reason"]


def start_rollout(client: covey.Client, name: str, version: int, loss: float, days_min: int = 0) -> None:
    rollout = covey.Rollout([(0, "0s")], quality={"mae": loss}, requests_min=1, days_min=days_min)
    for each in (2, version):
        client.apply(covey.Deployment(name, "spend", version=each, log_predictions=True, rollout=rollout))

    def is_mirroring() -> bool:
        client.predict(name, ROWS[INPUTS].head(1))
        return bool((client.rollout(name)["evidence"] or {}).get("asked"))

    wait_until(is_mirroring)


def serve(client: covey.Client, name: str, rows: pd.DataFrame) -> Any:
    """Serves and labels rows, of which the earlier ones may have been served. Returns their comparison."""

    def comparisons() -> Any:
        status = client.rollout(name)
        return (status if status["candidate"] else status["history"][-1])["evidence"]["comparisons"]

    def is_compared() -> bool:
        # Mirroring is rate limited, so a request may have to be repeated.
        client.predict(name, rows[[*INPUTS, "event_time"]], ids=range(len(rows)))
        client.label(name, range(len(rows)), rows.by_taste.tolist())
        return [each["labels"] for each in comparisons()] == [len(rows)]

    wait_until(is_compared)
    return comparisons()[0]


def test_a_rollout_asks_for_more_entities_where_as_many_distinct_ones_decide(node: covey.Client) -> None:
    repeated = ROWS.assign(event_time=START)
    # The loss is one standard error of 40 customers below the limit, which is 5.5 of 1,200.
    losses = (ROWS.taste - ROWS.taste.mean()).abs().head(CUSTOMERS)
    for name in ("repeated", "distinct"):
        start_rollout(node, name, 1, round(float(losses.mean() + stats.sem(losses)), 3))
    comparison = serve(node, "repeated", repeated)
    assert (comparison["outcome"], comparison["days"], comparison["entities"]) == ("insufficient", 1, 40)
    assert f"{comparison['entities_needed']} more entities" in comparison["reason"]
    comparison = serve(node, "distinct", repeated.assign(customer=range(len(ROWS))))
    assert (comparison["outcome"], comparison["entities"]) == ("pass", len(ROWS))


def test_a_rollout_waits_for_its_minimum_number_of_days(node: covey.Client) -> None:
    start_rollout(node, "weekly", 3, 0.1, days_min=7)
    for days in (2, 6):
        comparison = serve(node, "weekly", ROWS.head(days * CUSTOMERS))
        assert (comparison["outcome"], comparison["days"], comparison["days_needed"]) == (
            "insufficient",
            days,
            7 - days,
        )
    assert "needs about 1 more day" in node.rollout("weekly")["waits_for"]
    (shown,) = cli(node, "rollout", "status", "weekly")["comparisons"]
    assert (shown["days"], shown["entities"], shown["days_needed"]) == (6, CUSTOMERS, 1)
    serve(node, "weekly", ROWS.head(7 * CUSTOMERS))
    wait_until(lambda: node.rollout("weekly")["stable"] == 3)
    assert node.rollout("weekly")["history"][-1]["evidence"]["comparisons"][0]["days"] == 7
    last = cli(node, "rollout", "status", "weekly")["history"][-1]
    assert (last["days"], last["entities"]) == (7, CUSTOMERS)
    cli(node, "deploy", "weekly", "--rollout-days-min", "14")
    assert node.get("deployment", "weekly")["declared"]["rollout"]["limits"]["days_min"] == 14


def test_a_minimum_that_cannot_be_reached_is_rejected(node: covey.Client) -> None:
    with pytest.raises(covey.InvalidError, match=r"days_min.*91 is above the limit of 90"):
        start_rollout(node, "endless", 3, 0.1, days_min=91)
    with pytest.raises(covey.InvalidError, match=r"days_min.*shorter than 11 days"):
        run_gate(node, "endless", "taste", covey.Gate("mae", days_min=11), "2026-01-31")

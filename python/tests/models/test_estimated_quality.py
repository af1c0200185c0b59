"""Quality that is estimated without labels, and clustered intervals, compared with scikit-learn."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from scipy.special import expit
from scipy.stats import binomtest
from sklearn import metrics
from sklearn.linear_model import LinearRegression, LogisticRegression
from support.browser import Browser, assert_displays, needs_chromium
from support.launcher import cli, run, wait_for

import covey

SERVICE = "orders"
IDS = itertools.count()


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("estimates") / "node", timeout=60) as client:
        client.apply(covey.FeatureService(name=SERVICE, request={"size": "float64"}))
        yield client


@pytest.fixture
def browser(tmp_path: Path) -> Iterator[Browser]:
    browser = Browser(tmp_path)
    yield browser
    browser.close()
    assert not browser.errors


def june(day: int) -> pd.Timestamp:
    return pd.Timestamp("2024-06-01", tz="UTC") + pd.Timedelta(days=day - 1)


def orders(day: int, count: int, spread: float = 1.5) -> pd.DataFrame:
    """One day's orders. `rate` is the true probability of fraud."""
    random = np.random.default_rng([day, count])
    size = random.normal(scale=spread, size=count)
    rate = expit(size - 1)
    ids = [f"o{next(IDS)}" for _ in range(count)]
    fraud = (random.random(count) < rate).astype(int)
    return pd.DataFrame({"id": ids, "size": size, "rate": rate, "fraud": fraud, "event_time": june(day)})


def deploy(client: covey.Client, name: str, service: str = SERVICE) -> covey.Deployment:
    """Imports and deploys a classifier that ranks correctly, but is overconfident."""
    rows = orders(0, 300)
    model = LogisticRegression().fit(rows[["size"]], rows["fraud"])
    model.coef_[:], model.intercept_[:] = 3, 0
    version = client.log_model(model, name=name, service=service, example=rows[["size"]]).version
    deployment = covey.Deployment(name=name, model=name, version=version, log_predictions=True)
    client.apply(deployment)
    return deployment


def serve(client: covey.Client, name: str, rows: pd.DataFrame, *, label: bool = False) -> pd.DataFrame:
    scores = client.predict(name, rows, ids="id", as_of="event_time")["prediction"].to_pylist()
    client.drift(name, flush=True)
    if label:
        client.label(name, rows["id"], rows["fraud"])
    return rows.assign(score=scores)


def report(client: covey.Client, name: str, day: int) -> dict[str, dict[str, Any]]:
    rows = client.performance(name, estimate=True, since=june(day), until=june(day + 1))
    return {row["metric"]: row for row in rows}


def expected(rows: pd.DataFrame) -> dict[str, float]:
    """The metrics if each row has both labels, weighted by their true probabilities."""
    labels, scores = np.repeat([1, 0], len(rows)), np.tile(rows["score"], 2)
    weights = np.concatenate([rows["rate"], 1 - rows["rate"]])
    return {
        "auc": metrics.roc_auc_score(labels, scores, sample_weight=weights),
        "average_precision": metrics.average_precision_score(labels, scores, sample_weight=weights),
        "log_loss": metrics.log_loss(labels, scores, sample_weight=weights),
        "brier": metrics.brier_score_loss(labels, scores, sample_weight=weights),
        "precision": metrics.precision_score(labels, scores >= 0.5, sample_weight=weights),
        "recall": metrics.recall_score(labels, scores >= 0.5, sample_weight=weights),
        "accuracy": metrics.accuracy_score(labels, scores >= 0.5, sample_weight=weights),
    }


def assert_estimates(found: dict[str, dict[str, Any]], rows: pd.DataFrame) -> None:
    for name, value in expected(rows).items():
        assert found[name]["estimate"] == pytest.approx(value, abs=0.03), name
        assert (
            value - 0.15
            < found[name]["estimate_lower"]
            < value
            < found[name]["estimate_upper"]
            < value + 0.15
        )


def test_an_imported_model_is_calibrated_on_earlier_labels(shop: covey.Client) -> None:
    deploy(shop, "imported")
    earlier = serve(shop, "imported", orders(1, 8000))
    rows = serve(shop, "imported", orders(2, 1000, spread=0.7))
    assert len(shop.performance("imported")) == 0
    auc = report(shop, "imported", 2)["auc"]
    assert (auc["estimate"], auc["calibrated_on"]) == (None, None)
    assert "not calibrated" in auc["estimate_note"]

    shop.label("imported", earlier["id"], earlier["fraud"])
    found = report(shop, "imported", 2)
    assert_estimates(found, rows)
    auc = found["auc"]
    assert (auc["value"], auc["calibrated_on"], auc["calibration_labels"]) == (None, "labels", 8000)
    assert "concept drift" in auc["estimate_note"]
    assert "needs labels" in found["calibration_error"]["estimate_note"]
    assert report(shop, "imported", 1)["auc"]["estimate"] is None

    # Concept drift changes the measured value, and leaves the estimate.
    shop.label("imported", rows["id"], 1 - rows["fraud"])
    both = cli(shop, "drift", "performance", "imported", "--estimate")[-1]["metrics"]["auc"]
    assert both["value"] == pytest.approx(metrics.roc_auc_score(1 - rows["fraud"], rows["score"]))
    assert both["estimate"]["value"] == auc["estimate"]
    table = run("drift", "performance", "imported", "--estimate", on=shop)
    assert f"{auc['estimate']:.4f}" in table.stdout
    assert "concept drift" in table.stderr
    assert "not calibrated" in table.stderr

    rows = pd.concat([rows, serve(shop, "imported", orders(2, 900))])
    assert_estimates(report(shop, "imported", 2), rows)
    shop.label("imported", earlier["id"], 1 - earlier["fraud"], correct=True)
    inverted = pytest.approx(1 - expected(rows)["auc"], abs=0.03)
    assert report(shop, "imported", 2)["auc"]["estimate"] == inverted


@pytest.mark.parametrize("fraction", [None, 0.3])
def test_a_trained_model_is_calibrated_on_its_holdout(shop: covey.Client, fraction: float | None) -> None:
    name = "sampled" if fraction else "trained"
    examples = pd.concat([orders(day, 4000) for day in range(1, 9)])[["size", "fraud", "event_time"]]
    sampling = covey.NegativeSampling(fraction) if fraction else None
    shop.build_dataset(name, examples, service=SERVICE, label="fraud", negative_sampling=sampling)
    # Six trees are far from calibrated.
    settings: dict[str, Any] = {"algorithm": "gradient_boosting", "parameters": {"n_estimators": 6}}
    trained = shop.train(name, model=name, holdout_fraction=0.5, **settings)
    deployment = covey.Deployment(name=name, model=name, version=1, log_predictions=True)
    shop.apply(deployment)
    rows = serve(shop, name, orders(10, 2000, spread=1.2), label=True)
    found = report(shop, name, 10)
    assert_estimates(found, rows)
    assert found["auc"]["calibrated_on"] == "holdout"
    assert found["auc"]["calibration_labels"] == trained.holdout_metrics["rows"]
    serve(shop, name, orders(11, 200))
    assert report(shop, name, 11)["auc"]["calibrated_on"] == "labels"

    # Neither training rows nor another version's labels calibrate a version.
    shop.train(name, model=name, **settings)
    shop.apply(replace(deployment, version=2))
    wait_for(lambda: shop.predict(name, rows[["size"]][:1]).version, lambda version: version == 2)
    serve(shop, name, orders(8, 4000), label=True)
    serve(shop, name, orders(12, 200))
    assert "`holdout_fraction`" in report(shop, name, 12)["auc"]["estimate_note"]


def test_incomplete_or_immature_labels_do_not_calibrate(shop: covey.Client) -> None:
    deployment = deploy(shop, "partial")
    today = (pd.Timestamp.now(tz="UTC") - june(0)).days
    earlier = serve(shop, "partial", orders(1, 8000).assign(event_time=june(today - 5)))
    rows = serve(shop, "partial", orders(2, 1000).assign(event_time=june(today)))
    reported = earlier[(earlier["fraud"] == 1) | (earlier.index < 500)]
    shop.label("partial", reported["id"], reported["fraud"])
    assert report(shop, "partial", today)["auc"]["estimate"] is None
    shop.apply(replace(deployment, labels=covey.LabelPolicy(maturity="2d", default=0)))
    assert_estimates(report(shop, "partial", today), rows)
    shop.label("partial", earlier["id"], earlier["fraud"])
    shop.apply(replace(deployment, labels=covey.LabelPolicy(maturity="10d", default=0)))
    assert report(shop, "partial", today)["auc"]["estimate"] is None


def test_a_day_with_a_broken_input_does_not_calibrate(shop: covey.Client) -> None:
    deploy(shop, "repaired")
    shop.apply(covey.Monitor(name="repaired", deployment="repaired", window="1d"))
    serve(shop, "repaired", orders(1, 1000), label=True)
    serve(shop, "repaired", orders(2, 700).assign(size=2.0), label=True)
    serve(shop, "repaired", orders(3, 200))
    wait_for(lambda: len(shop.drift_alerts("repaired")), bool)
    assert report(shop, "repaired", 3)["auc"]["calibration_labels"] == 1000


def test_a_regression_model_says_why_it_has_no_estimate(shop: covey.Client) -> None:
    rows = orders(1, 200)
    model = LinearRegression().fit(rows[["size"]], rows["rate"])
    shop.log_model(model, name="rates", service=SERVICE, example=rows[["size"]])
    shop.apply(covey.Deployment(name="rates", model="rates", version=1, log_predictions=True))
    serve(shop, "rates", rows)
    assert "binary classifier" in report(shop, "rates", 1)["mae"]["estimate_note"]


def test_a_rule_alerts_before_labels_arrive(shop: covey.Client, tmp_path: Path) -> None:
    def wait_for_alert(text: str | None) -> None:
        wait_for(
            lambda: [it["what"] for it in cli(shop, "alert", "list") if not it["ended"]],
            lambda firing: any(text in it for it in firing) if text else not firing,
            poll=0.2,
        )

    deploy(shop, "watched")
    earlier = serve(shop, "watched", orders(1, 3000))
    rule, path = (
        "kind: AlertRule\nname: early\nwatch: estimated_quality\nof: watched\n",
        tmp_path / "rule.yaml",
    )
    path.write_text(f"{rule}metric: calibration_error\nabove: 0.1")
    with pytest.raises(covey.InvalidError, match="needs labels"):
        shop.apply(path)
    path.write_text(f"{rule}below: 0.7")
    shop.apply(path)
    wait_for_alert("not calibrated")
    shop.label("watched", earlier["id"], earlier["fraud"])
    assert expected(serve(shop, "watched", orders(2, 1000)))["auc"] > 0.8
    wait_for_alert(None)
    assert expected(serve(shop, "watched", orders(3, 1000, spread=0.2)))["auc"] < 0.6
    wait_for_alert("is estimated at 0.5")
    serve(shop, "watched", orders(4, 200, spread=150))
    wait_for_alert("outside the calibrated range")


@needs_chromium
def test_the_web_ui_shows_estimates_next_to_measured_values(shop: covey.Client, browser: Browser) -> None:
    deploy(shop, "shown")
    days = [serve(shop, "shown", orders(day, 500), label=day < 4) for day in range(1, 5)]
    assert shop.node
    assert "concept drift" in browser.open(f"http://{shop.node.endpoint}/#/drift/shown", "earlier labels")
    table = browser.table("Estimated quality")
    measured = float(metrics.roc_auc_score(days[2]["fraud"], days[2]["score"]))
    third, fourth = (report(shop, "shown", day)["auc"]["estimate"] for day in (3, 4))
    assert_displays(table["2024-06-03 00:00"], {"estimated": third, "measured": measured})
    assert_displays(browser.legend("auc of version 1"), {"estimated": fourth, "measured": measured})
    assert "not calibrated" in table["2024-06-01 00:00"]["estimated"]


@pytest.mark.parametrize("cluster", ["entity", "entity_feature", "day"])
def test_repeated_rows_do_not_narrow_an_interval(shop: covey.Client, cluster: str) -> None:
    request: dict[str, Any] = {"size": "float64"} | (
        {"buyer": "int64"} if cluster == "entity_feature" else {}
    )
    shop.apply(
        covey.Entity(name="buyer", join_keys={"buyer": "int64"}),
        covey.FeatureView(name="buyers", entity="buyer", columns=[covey.Column("age", "float64")]),
        covey.FeatureService(name=cluster, views=["buyers"], request=request),
    )
    deploy(shop, cluster, service=cluster)
    number = np.arange(1200)
    rows = orders(1, 60).iloc[number // 20].assign(id=number.astype(str), buyer=number // 20)
    if cluster == "day":
        rows = rows.assign(buyer=number, event_time=june(1).floor("90D") + pd.to_timedelta(number // 20, "D"))
    distinct = serve(shop, cluster, rows.reset_index(drop=True), label=True)[::20]
    (found,) = shop.performance(cluster, metrics="accuracy", window="90d")
    assert (found["days"], found["entities"]) == ((60, 1200) if cluster == "day" else (1, 60))
    hits = metrics.accuracy_score(distinct["fraud"], distinct["score"] >= 0.5, normalize=False)
    wilson = binomtest(int(hits), 60).proportion_ci(method="wilson")
    assert (found["lower"], found["upper"]) == pytest.approx((wilson.low, wilson.high), abs=0.01)

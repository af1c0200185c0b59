"""Labels, label policies and live quality, compared with scikit-learn."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from scipy.stats import binomtest
from sklearn import metrics
from sklearn.calibration import calibration_curve
from sklearn.linear_model import LinearRegression, LogisticRegression
from support.launcher import cli, run

import covey
from covey.frame import Frame

SERVICE = "quality"
JUNE, JULY = "2024-06-01T12:00:00Z", "2024-07-01T12:00:00Z"


@pytest.fixture(scope="module")
def shop(client: covey.Client) -> covey.Client:
    request: dict[str, Any] = {"size": "float64", "country": "string", "search": "int64"}
    client.apply(covey.FeatureService(name=SERVICE, request=request))
    return client


def requests(count: int) -> pd.DataFrame:
    random = np.random.default_rng(count)
    return pd.DataFrame(
        {
            "id": [f"p{number}" for number in range(count)],
            "size": random.normal(size=count),
            "country": random.choice(["DE", "FR", "NZ"], count),
            "search": np.arange(count) // 10,
            "noise": random.normal(size=count),
        }
    )


def deploy(client: covey.Client, name: str, model: Any, target: Any, **settings: Any) -> covey.Deployment:
    """Fits a model to 300 requests, with labels computed from them, and deploys it."""
    rows = requests(300)
    model.fit(rows[["size"]], target(rows))
    version = client.log_model(model, name=name, service=SERVICE, example=rows[["size"]]).version
    deployment = covey.Deployment(name=name, model=name, version=version, log_predictions=True, **settings)
    client.apply(deployment)
    return deployment


def serve(client: covey.Client, name: str, rows: pd.DataFrame, at: Any = JUNE) -> pd.DataFrame:
    """Requests predictions and commits them to the log."""
    when = pd.Timestamp(at).to_pydatetime()
    predictions = client.predict(name, rows, ids="id", as_of=when).to_pandas()
    client.drift(name, flush=True)
    return predictions


def values(report: Frame, segment: str | None = None) -> dict[str, float]:
    return {row["metric"]: row["value"] for row in report if row["segment"] == segment}


def counts(report: Frame) -> list[tuple[int, int, int, bool]]:
    """The predictions, labels, defaulted labels and maturity of each window."""
    columns = ("predictions", "labels", "defaulted_labels", "mature")
    return list({row["window"]: tuple(row[name] for name in columns) for row in report}.values())


def export(client: covey.Client, name: str, directory: Path) -> pd.DataFrame:
    cli(client, "predictions", "export", name, "--file", str(directory / "log.parquet"))
    return pd.read_parquet(directory / "log.parquet").set_index("id")


def is_fraud(rows: pd.DataFrame) -> Any:
    return (rows["size"] + rows["noise"] > 0.5).astype(int)


def price(rows: pd.DataFrame) -> Any:
    return 10 + 3 * rows["size"] + rows["noise"]


def grade(rows: pd.DataFrame) -> Any:
    return np.digitize(rows["size"] + rows["noise"] / 2, [-0.5, 0.5])


def binary_metrics(labels: Any, scores: Any) -> dict[str, float]:
    bins = pd.Series(np.asarray(scores) - np.asarray(labels)).groupby(np.floor(np.asarray(scores) * 10))
    return {
        "auc": metrics.roc_auc_score(labels, scores),
        "average_precision": metrics.average_precision_score(labels, scores),
        "log_loss": metrics.log_loss(labels, scores),
        "brier": metrics.brier_score_loss(labels, scores),
        "calibration_error": bins.sum().abs().sum() / len(labels),
        "precision": metrics.precision_score(labels, scores >= 0.5),
        "recall": metrics.recall_score(labels, scores >= 0.5),
        "accuracy": metrics.accuracy_score(labels, scores >= 0.5),
        "precision_at_0.7": metrics.precision_score(labels, scores >= 0.7),
    }


def test_binary_quality_matches_scikit_learn_per_window_and_segment(shop: covey.Client) -> None:
    deploy(shop, "q-binary", LogisticRegression(), is_fraud)
    quality = covey.Quality(metrics=["precision_at_0.7"])
    monitor = covey.Monitor(name="q-binary", deployment="q-binary", window="1d", quality=quality)
    with pytest.raises(covey.InvalidError, match="`precission`"):
        shop.apply(replace(monitor, quality=covey.Quality(metrics=["precission"])))
    shop.apply(monitor)
    rows = requests(900)
    june, july = rows[:600], rows[600:]
    scores, labels = serve(shop, "q-binary", june)["prediction"], is_fraud(june)
    serve(shop, "q-binary", july, JULY)
    shop.label("q-binary", rows["id"][:700], is_fraud(rows)[:700])
    assert counts(shop.performance("q-binary")) == [(600, 600, 0, True), (300, 100, 0, True)]
    assert counts(shop.performance("q-binary", since="2024-07-01")) == [(300, 100, 0, True)]

    report = shop.performance("q-binary", until="2024-06-02", segment="country")
    assert values(report) == pytest.approx(binary_metrics(labels, scores))
    for country in ("DE", "FR", "NZ"):
        mask = june["country"] == country
        assert values(report, f"country={country}") == pytest.approx(
            binary_metrics(labels[mask], scores[mask])
        )
    recall = next(row for row in report if row["metric"] == "recall")
    wilson = binomtest(int(labels[scores >= 0.5].sum()), int(labels.sum())).proportion_ci(method="wilson")
    assert (recall["lower"], recall["upper"]) == pytest.approx((wilson.low, wilson.high))
    bins = shop.calibration("q-binary", until="2024-06-02").to_pandas()
    observed, predicted = calibration_curve(labels, scores, n_bins=10)
    np.testing.assert_allclose(bins[["observed", "predicted"]], np.column_stack([observed, predicted]))

    window = cli(shop, "drift", "performance", "q-binary")[0]
    assert window["auc"] == window["metrics"]["auc"]["value"] == values(report)["auc"]
    table = run("drift", "performance", "q-binary", "--segment", "country", "--intervals", on=shop).stdout
    assert "country=NZ" in table
    with pytest.raises(covey.InvalidError, match="no column `county`"):
        shop.performance("q-binary", segment="county")
    assert all("does not apply" in row["reason"] for row in shop.performance("q-binary", metrics="mae"))


def test_corrections_reach_quality_and_exports_but_not_existing_training_sets(
    shop: covey.Client, tmp_path: Path
) -> None:
    deploy(shop, "q-chargebacks", LogisticRegression(), is_fraud)
    rows = requests(100)
    scores, labels = serve(shop, "q-chargebacks", rows)["prediction"], is_fraud(rows)
    shop.label("q-chargebacks", rows["id"], 0)
    spine = covey.Spine(deployment="q-chargebacks")
    shop.apply(covey.Dataset(name="q_chargebacks", service=SERVICE, spine=spine, label="fraud"))
    # The outcomes are stored by day, and the corrections arrive with hourly windows.
    shop.apply(covey.Monitor(name="q-chargebacks", deployment="q-chargebacks", window="1h"))
    assert values(shop.performance("q-chargebacks"))["auc"] is None

    charged = rows["id"][labels == 1]
    assert shop.label("q-chargebacks", charged, 1).repeated == len(charged)
    assert shop.label("q-chargebacks", charged[1:], 1, correct=True).corrected == len(charged) - 1
    (tmp_path / "late.csv").write_text(f"id,label\n{charged.iloc[0]},1\n")
    pushed = cli(shop, "label", "push", "q-chargebacks", "--file", str(tmp_path / "late.csv"), "--correct")
    assert pushed["corrected"] == 1

    report = shop.performance("q-chargebacks")
    assert counts(report) == [(100, 100, 0, True)]
    assert values(report)["auc"] == pytest.approx(metrics.roc_auc_score(labels, scores))
    log = export(shop, "q-chargebacks", tmp_path).loc[rows["id"]]
    assert log["label"].to_list() == labels.to_list()
    assert log["label_source"].to_list() == ["corrected" if each else "reported" for each in labels]
    assert cli(shop, "dataset", "verify", "q_chargebacks@1")["identical"]
    shop.rebuild_dataset("q_chargebacks")
    assert [sum(shop.dataset("q_chargebacks", it)["fraud"].to_pylist()) for it in (1, 2)] == [0, len(charged)]


def test_mature_predictions_get_the_default_and_a_late_label_wins(shop: covey.Client, tmp_path: Path) -> None:
    policy = covey.LabelPolicy(maturity="30d", default=0)
    deployment = deploy(shop, "q-policy", LogisticRegression(), is_fraud, labels=policy)
    with pytest.raises(covey.InvalidError, match="log_predictions"):
        shop.apply(replace(deployment, log_predictions=False))
    rows = requests(30)
    serve(shop, "q-policy", rows[:20])
    serve(shop, "q-policy", rows[20:], datetime.now(timezone.utc) - timedelta(days=3))
    assert counts(shop.performance("q-policy")) == [(20, 20, 20, True)]
    shop.label("q-policy", ["p0", "p20"], 1)
    assert counts(shop.performance("q-policy")) == [(20, 20, 19, True), (10, 1, 0, False)]
    sources = export(shop, "q-policy", tmp_path)["label_source"].fillna("none")
    assert sources[["p0", "p1", "p20", "p21"]].to_list() == ["reported", "default", "reported", "none"]

    spine = covey.Spine(deployment="q-policy")
    with pytest.warns(Warning, match="10 predictions are left out"):
        shop.apply(covey.Dataset(name="q_policy", service=SERVICE, spine=spine, label="fraud"))
    assert shop.dataset("q_policy")["fraud"].to_pylist() == [1] + [0] * 19
    shop.label("q-policy", "p1", 1)
    cli(shop, "deploy", "q-policy", "--label-maturity", "1d")
    assert counts(shop.performance("q-policy")) == [(20, 20, 18, True), (10, 10, 9, True)]
    assert cli(shop, "dataset", "verify", "q_policy@1")["identical"]


def test_regression_and_ranking_quality_match_scikit_learn(shop: covey.Client) -> None:
    deploy(shop, "q-price", LinearRegression(), price)
    rows = requests(200)
    scores, labels = serve(shop, "q-price", rows)["prediction"], price(rows).clip(lower=0)
    shop.label("q-price", rows["id"], labels)
    assert values(shop.performance("q-price")) == pytest.approx(
        {
            "mae": metrics.mean_absolute_error(labels, scores),
            "rmse": metrics.root_mean_squared_error(labels, scores),
            "r2": metrics.r2_score(labels, scores),
            "bias": (scores - labels).mean(),
        }
    )
    pinball = metrics.mean_pinball_loss(labels, scores, alpha=0.8)
    report = shop.performance("q-price", metrics=["pinball_at_0.8", "ndcg_at_3"])
    assert values(report) == {"pinball_at_0.8": pytest.approx(pinball), "ndcg_at_3": None}

    quality = covey.Quality(metrics=["ndcg_at_3"], query="search")
    shop.apply(covey.Monitor(name="q-price", deployment="q-price", window="1d", quality=quality))
    by_query = labels.to_numpy().reshape(-1, 10), scores.to_numpy().reshape(-1, 10)
    expected = {f"ndcg_at_{cutoff}": metrics.ndcg_score(*by_query, k=cutoff) for cutoff in (3, 10)}
    assert values(shop.performance("q-price")) == pytest.approx(expected)


def test_a_quantile_model_reports_the_pinball_loss_at_its_quantile(shop: covey.Client) -> None:
    rows = requests(400).assign(price=price, event_time=pd.Timestamp(JUNE))
    training_set = shop.build_dataset("q_quantile", rows, service=SERVICE, label="price")
    parameters: dict[str, Any] = {"objective": "quantile", "quantile": 0.75, "n_estimators": 5}
    shop.train(training_set, algorithm="gradient_boosting", model="q-quantile", parameters=parameters)
    shop.apply(covey.Deployment(name="q-quantile", model="q-quantile", version=1, log_predictions=True))
    scores = serve(shop, "q-quantile", rows)["prediction"]
    shop.label("q-quantile", rows["id"], rows["price"])
    expected = metrics.mean_pinball_loss(rows["price"], scores, alpha=0.75)
    assert values(shop.performance("q-quantile"))["pinball_at_0.75"] == pytest.approx(expected)


@pytest.mark.parametrize(("trained", "sent"), [(0, -1), (-1, -1), (-1, 0)])
def test_the_negative_class_can_be_sent_as_zero_or_minus_one(
    shop: covey.Client, tmp_path: Path, trained: int, sent: int
) -> None:
    name, rows = f"q-signed{trained}{sent}", requests(200)
    deploy(shop, name, LogisticRegression(), lambda rows: is_fraud(rows).replace(0, trained))
    scores, labels = serve(shop, name, rows)["prediction"], is_fraud(rows).replace(0, sent)
    assert shop.label(name, rows["id"], labels).joined == 200
    found, expected = values(shop.performance(name)), binary_metrics(is_fraud(rows), scores)
    for metric in ("auc", "log_loss"):
        assert found[metric] == pytest.approx(expected[metric])
    assert list(export(shop, name, tmp_path)["label"][rows["id"]]) == list(labels)


@pytest.mark.parametrize("classes", [("large", "medium", "small"), (10, 20, 30)], ids=["names", "numbers"])
def test_multiclass_quality_matches_scikit_learn(shop: covey.Client, classes: tuple[Any, ...]) -> None:
    name, names = f"q-class-{classes[0]}", np.array(classes)
    deploy(shop, name, LogisticRegression(), lambda rows: names[grade(rows)])
    rows = requests(200)
    predicted, labels = names[serve(shop, name, rows)["prediction"].astype(int)], names[grade(rows)]
    for invalid in ("huge", 7):
        with pytest.raises(covey.InvalidError, match="not a class"):
            shop.label(name, ["p0", "p1"], [classes[0], invalid])
    assert shop.label(name, rows["id"], labels).joined == 200
    precision, recall, _, _ = metrics.precision_recall_fscore_support(labels, predicted)
    assert values(shop.performance(name)) == pytest.approx(
        {
            "accuracy": metrics.accuracy_score(labels, predicted),
            "macro_f1": metrics.f1_score(labels, predicted, average="macro"),
            **{f"precision:{each}": value for each, value in zip(classes, precision, strict=True)},
            **{f"recall:{each}": value for each, value in zip(classes, recall, strict=True)},
        }
    )
    shop.apply(covey.Dataset(name=name, service=SERVICE, spine=covey.Spine(deployment=name), label="grade"))
    assert shop.dataset(name)["grade"].to_pylist() == labels.tolist()


def test_class_names_follow_the_version_that_made_the_prediction(shop: covey.Client) -> None:
    rows = requests(120)
    old, new = np.array(["b", "c", "d"]), np.array(["a", "b", "c"])
    deploy(shop, "q-renamed", LogisticRegression(), lambda rows: old[grade(rows)])
    predicted = old[serve(shop, "q-renamed", rows)["prediction"].astype(int)]
    deploy(shop, "q-renamed", LogisticRegression(), lambda rows: new[grade(rows)])
    shop.label("q-renamed", rows["id"], old[grade(rows)])
    expected = metrics.accuracy_score(old[grade(rows)], predicted)
    assert values(shop.performance("q-renamed"))["accuracy"] == pytest.approx(expected)

"""Anomaly scores from `gaussian_mixture`, compared with scikit-learn on real data."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn import datasets
from sklearn.impute import SimpleImputer
from sklearn.metrics import average_precision_score, roc_auc_score
from sklearn.mixture import GaussianMixture
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from support.launcher import Cluster, cli
from support.manual import ROOT

import covey
from covey.expressions.declaring import run
from covey.offline.training import Trained
from covey.registry.artifacts import download
from covey.registry.versions import find_version

START = pd.Timestamp("2025-01-01", tz="UTC")
TIMES = ["dep_delay", "air_time", "distance", "sched_dep_time"]
FLIGHTS = pd.read_parquet(ROOT / "examples/flights/data/flights.parquet")


def _tumors() -> tuple[pd.DataFrame, pd.DataFrame, Any]:
    """Rows to train on, in which malignant tumors are rare, then all rows and whether each is malignant."""
    values, is_benign = datasets.load_breast_cancer(return_X_y=True)
    rows = pd.DataFrame(values).add_prefix("x")
    return rows[(is_benign == 1) | (rows.index % 10 == 0)], rows, is_benign == 0


def _digits() -> tuple[pd.DataFrame, pd.DataFrame, Any]:
    """Like `_tumors`, for images of a 1 or a 7 among other digits. Several pixels are constant."""
    values, digit = datasets.load_digits(return_X_y=True)
    rows, is_other = pd.DataFrame(values).add_prefix("x"), ~np.isin(digit, [1, 7])
    return rows[~is_other | (rows.index % 100 == 0)], rows, is_other


def _flights() -> tuple[pd.DataFrame, pd.DataFrame, Any]:
    """Flights to train on, others, and whether these arrived two hours late."""
    rows = FLIGHTS.dropna(subset=[*TIMES, "arr_delay"]).sample(6000, random_state=0)
    return rows[:3000][TIMES].astype(float), rows[3000:][TIMES].astype(float), rows[3000:].arr_delay > 120


REAL = {"tumors": _tumors(), "digits": _digits(), "flights": _flights()}


def build(client: covey.Client, name: str, rows: pd.DataFrame, label: str | None = None) -> None:
    kinds = {it: "float64" if pd.api.types.is_numeric_dtype(rows[it]) else "string" for it in rows.columns}
    client.apply(covey.FeatureService(name=name, request={it: kinds[it] for it in kinds if it != label}))
    timed = rows.assign(event_time=START + pd.to_timedelta(np.arange(len(rows)), unit="s"))
    client.build_dataset(name, timed, service=name, label=label)


def train(client: covey.Client, name: str, **parameters: Any) -> Trained:
    return client.train(name, algorithm="gaussian_mixture", model=name, parameters=parameters)


def scores(client: covey.Client, trained: Trained, rows: pd.DataFrame) -> Any:
    return client.load_model(trained.model, trained.version).predict(rows)["prediction"].to_numpy()


def model_file(client: covey.Client, trained: Trained) -> bytes:
    version = run(client, find_version(trained.model, trained.version, None))
    return run(client, download(version.spec.artifacts[0]))


def reference(training: pd.DataFrame, rows: pd.DataFrame, **parameters: Any) -> Any:
    """scikit-learn's anomaly scores."""
    steps = StandardScaler(), SimpleImputer(), GaussianMixture(random_state=0, **parameters)
    return -make_pipeline(*steps).fit(training).score_samples(rows)


@pytest.fixture(scope="module", autouse=True)
def _datasets(client: covey.Client) -> None:
    for name, (training, _, _) in REAL.items():
        build(client, name, training)


@pytest.mark.parametrize("name", REAL)
def test_default_scores_equal_those_of_scikit_learns_fit(client: covey.Client, name: str) -> None:
    training, rows, _ = REAL[name]
    actual = scores(client, train(client, name), rows)
    np.testing.assert_allclose(actual, reference(training, rows), rtol=1e-6, atol=1e-6)


@pytest.mark.parametrize("name", REAL)
def test_scores_equal_scikit_learns_for_the_same_components(client: covey.Client, name: str) -> None:
    training, rows, _ = REAL[name]
    trained = train(client, name, n_components=3)
    components = json.loads(model_file(client, trained))["parameters"]["Mixture"]["components"]
    mixture = GaussianMixture(3)
    mixture.weights_ = np.array([it["weight"] for it in components])
    mixture.means_ = np.array([it["mean"] for it in components])
    lower = [[np.pad(row, (0, rows.shape[1] - len(row))) for row in it["whitening"]] for it in components]
    mixture.precisions_cholesky_ = np.array(lower).transpose(0, 2, 1)
    expected = -mixture.score_samples(StandardScaler().fit(training).transform(rows))
    assert len(components) == 3
    np.testing.assert_allclose(scores(client, trained, rows), expected, rtol=1e-9, atol=1e-9)


@pytest.mark.parametrize("components", [1, 2])
@pytest.mark.parametrize("name", REAL)
def test_auc_is_within_two_points_of_scikit_learns(client: covey.Client, name: str, components: int) -> None:
    training, rows, is_anomaly = REAL[name]
    actual = scores(client, train(client, name, n_components=components), rows)
    expected = reference(training, rows, n_components=components)
    assert roc_auc_score(is_anomaly, actual) == pytest.approx(roc_auc_score(is_anomaly, expected), abs=0.02)


def test_strings_and_nulls_add_the_logarithm_of_their_rarity(client: covey.Client) -> None:
    training = FLIGHTS.sample(2000, random_state=1)[[*TIMES, "carrier"]]
    training = training.astype(dict.fromkeys(TIMES, float)).assign(year=2013.0)
    build(client, "mixed", training)
    rows = training[:300].reset_index(drop=True)
    rows.loc[0, "carrier"], rows.loc[1, "carrier"], rows.loc[2, "distance"] = "unseen", None, None
    rows.loc[3, "year"] = 2014.0
    numbers = [*TIMES, "year"]
    expected = reference(training[numbers], rows[numbers])
    # A value that no training row has counts as half a row.
    for seen, given in [
        (training.carrier, rows.carrier),
        *((training[it].isna(), rows[it].isna()) for it in numbers),
    ]:
        expected += np.log(len(training) / given.map(seen.value_counts()).fillna(0.5).to_numpy(float))
    assert rows.dep_delay.isna().any()
    np.testing.assert_allclose(scores(client, train(client, "mixed"), rows), expected, rtol=1e-6)


def test_a_model_of_strings_alone_scores_their_rarity(client: covey.Client) -> None:
    rows = FLIGHTS[:500][["origin"]]
    build(client, "origins", rows)
    expected = -np.log(rows.origin.map(rows.origin.value_counts(normalize=True)))
    np.testing.assert_allclose(scores(client, train(client, "origins"), rows), expected)


@pytest.mark.parametrize("components", [1, 2])
def test_an_extreme_row_does_not_fail_the_fit_and_huge_inputs_have_scores(
    client: covey.Client, components: int
) -> None:
    rows = REAL["flights"][0].reset_index(drop=True)
    # This air time is in seconds.
    rows.loc[7, "air_time"] = 60 * rows.air_time[7]
    build(client, "extreme", rows)
    trained = train(client, "extreme", n_components=components)
    if components == 1:
        assert trained.metrics["trimmed_rows"] == 1
        assert scores(client, trained, rows).argmax() == 7
    huge = scores(client, trained, rows[:2].assign(distance=[1e308, -1e308], air_time=1e308))
    assert np.isfinite(huge).all()
    assert huge.min() > 1e12


def test_degenerate_fits_return_a_model_and_report_it(client: covey.Client) -> None:
    build(client, "flags", pd.DataFrame({"flag": [0.0] * 95 + [1.0] * 5}))
    trained = train(client, "flags", components=4)
    common, rare = scores(client, trained, pd.DataFrame({"flag": [0.0, 1.0]}))
    assert trained.metrics["components"] == 2
    assert rare - common == pytest.approx(np.log(19))
    assert train(client, "flights", components=3, max_iter=2, tol=1e-12).metrics["converged"] == 0


def test_the_sample_is_bounded_and_the_bytes_depend_on_the_seed_but_not_on_the_nodes(
    client: covey.Client, tmp_path: Path
) -> None:
    # These are two partitions.
    rows = FLIGHTS[:70_000][["dep_delay", "distance", "origin"]].astype({"distance": float})
    settings = {"components": 2, "sample_rows": 500, "random_state": 1}
    build(client, "many", rows)
    trained = train(client, "many", **settings)
    assert (trained.metrics["sample_rows"], trained.metrics["rows"]) == (500, 70_000)
    other = train(client, "many", **settings | {"random_state": 2})
    assert (scores(client, other, rows[:5]) != scores(client, trained, rows[:5])).all()
    with Cluster(tmp_path) as cluster:
        build(cluster.client, "many", rows)
        repeated = train(cluster.client, "many", **settings)
        assert model_file(cluster.client, repeated) == model_file(client, trained)


def test_labels_only_measure_the_model(client: covey.Client) -> None:
    _, rows, is_late = REAL["flights"]
    late = is_late.astype(float).where(np.arange(len(rows)) % 3 > 0)
    build(client, "labeled", rows.assign(late=late), "late")
    trained = train(client, "labeled", holdout_fraction=0.5)
    expected = reference(rows[:1500], rows[1500:])
    known = late[1500:].notna().to_numpy()
    held_out = trained.holdout_metrics
    assert held_out["rows"] == 1500
    assert held_out["auc"] == pytest.approx(roc_auc_score(late[1500:][known], expected[known]))
    precision = average_precision_score(late[1500:][known], expected[known])
    assert held_out["average_precision"] == pytest.approx(precision)
    assert (expected > held_out["score_p99"]).mean() == pytest.approx(0.01, abs=0.003)
    with pytest.warns(UserWarning, match="overlaps the training set"):
        unlabeled = client.evaluate(trained, "flights").metrics
    assert sorted(unlabeled) == ["rows", "score_mean", "score_p50", "score_p95", "score_p99"]

    build(client, "named", rows.assign(late=np.where(is_late, "late", "on time")), "late")
    assert "auc" not in train(client, "named", holdout_fraction=0.5).holdout_metrics


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"components": 0}, "components is 0: must be at least 1"),
        ({"n_components": 33}, "components is 33, over the limit of 32"),
        ({"reg_covar": 0}, "reg_covar is 0: must be above 0"),
        ({"tol": -1}, "tolerance is -1: must be above 0"),
        ({"sample_rows": 50_001}, "sample_rows is 50001, over the limit of 50000"),
        (
            {"sample_rows": 3, "components": 4},
            "sample_rows is 3: must be at least 2, and at least the number",
        ),
        ({"covariance_type": "diag"}, "gaussian_mixture has no parameter `covariance_type`"),
        ({"weight_column": "distance"}, "gaussian_mixture does not support sample weights"),
    ],
)
def test_an_invalid_parameter_is_named(
    client: covey.Client, parameters: dict[str, Any], message: str
) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        train(client, "flights", **parameters)


def test_unsupported_data_and_searches_are_rejected(client: covey.Client) -> None:
    build(client, "wide", pd.DataFrame(np.eye(101)).add_prefix("x"))
    with pytest.raises(covey.InvalidError, match="inputs of gaussian_mixture is 101, over the limit of 100"):
        train(client, "wide")
    build(client, "few", REAL["flights"][0][:3])
    with pytest.raises(covey.Error, match="3 found, at least 4 needed"):
        train(client, "few", components=4)
    with pytest.raises(covey.InvalidError, match="uses no label, so trials cannot be scored"):
        client.train("flights", algorithm="gaussian_mixture", model="flights", search=covey.Search("random"))


def test_events_without_labels_become_a_monitored_endpoint_with_reasons(client: covey.Client) -> None:
    columns = [*TIMES, "origin", "time_hour", "arr_delay"]
    rows = FLIGHTS.dropna(subset=columns).sample(3000, random_state=2)[columns].reset_index(names="id")
    history, live = rows[:2000].drop(columns="arr_delay"), rows[2000:].assign(time_hour=START)
    events = client.events("departures", history, id="id", time="time_hour")
    data = events.training_set([events[it] for it in (*TIMES, "origin")])
    model = data.train()
    threshold = model.holdout_metrics["score_p99"]
    endpoint = model.deploy(rules={"UNUSUAL": covey.prediction > threshold})

    usual = history.iloc[0].to_dict() | {"dep_delay": 0.0, "air_time": 150.0, "distance": 1000}
    changes: list[dict[str, Any]] = [{}, {"dep_delay": 600.0}, {"origin": "SWF"}, {"air_time": 500.0}]
    probes = [usual | change | {"id": -index} for index, change in enumerate(changes, 1)]
    result = endpoint.score(probes, explain=True)
    explained = result.explanations.to_pandas()
    np.testing.assert_allclose(explained.sum(axis=1), result["prediction"].to_numpy())
    assert [result["reasons"][it].as_py() for it in (0, 1, 3)] == [[], ["UNUSUAL"], ["UNUSUAL"]]
    assert [list(it) for it in result.top_contributions(1)[1:]] == [["dep_delay"], ["origin"], ["air_time"]]
    with pytest.raises(covey.InvalidError, match="pass explain=True"):
        endpoint.score(probes).top_contributions()

    # Air times arrive in seconds instead of minutes.
    served = endpoint.score(live.drop(columns="arr_delay").assign(air_time=60 * live.air_time))
    drift = endpoint.drift().to_pandas()
    assert set(drift[drift.drifted & (drift.window == START)].feature) == {"air_time", "prediction"}

    client.label(endpoint.name, live.id, live.arr_delay > 60)
    quality = endpoint.performance().to_pandas().set_index("metric").value
    assert set(quality.index) == {"auc", "average_precision"}
    assert quality["auc"] == pytest.approx(roc_auc_score(live.arr_delay > 60, served["prediction"]))
    with pytest.raises(covey.StateError, match="trained without a label"):
        endpoint.retrain()


def test_contributions_are_the_shapley_values_of_the_mahalanobis_distance(client: covey.Client) -> None:
    training, rows, _ = REAL["flights"]
    words = ("--dataset=flights", "--algorithm=gaussian_mixture", "--model=explained", "--alias=champion")
    cli(client, "train", *words, "--wait")
    cli(client, "deploy", "explained", "--model=explained", "--alias=champion")
    explained = client.predict("explained", rows[:50], explain=True).explanations.to_pandas()
    scaler = StandardScaler().fit(training)
    mixture = GaussianMixture().fit(scaler.transform(training))
    centered = scaler.transform(rows[:50]) - mixture.means_
    np.testing.assert_allclose(
        explained[TIMES], centered * (centered @ mixture.precisions_[0]) / 2, atol=1e-8
    )
    np.testing.assert_allclose(explained.expected, -mixture.score_samples(mixture.means_)[0])

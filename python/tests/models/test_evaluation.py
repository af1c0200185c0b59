"""Holdout metrics, evaluation and sample weights, compared with scikit-learn and LightGBM."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import pandas as pd
import pytest
from sklearn import metrics
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.neighbors import KNeighborsClassifier
from sklearn.preprocessing import StandardScaler
from sklearn.tree import DecisionTreeRegressor
from support.launcher import cli, enable_auth
from support.scenarios import risk_model

import covey
from covey.offline.training import Trained

INPUTS = ["a", "b"]
FEW = {"n_estimators": 8}


def _rows(count: int) -> pd.DataFrame:
    """Rows in random time order. The inputs have few values, so every library finds the same splits."""
    random = np.random.default_rng(0)
    rows = pd.DataFrame(random.integers(-10, 11, (count, 2)) / 5, columns=INPUTS)
    rows["amount"] = rows.a - rows.b**2 + random.normal(size=count)
    rows["flag"] = rows.amount > 0
    rows["grade"] = np.digitize(rows.amount, [-2, 0]) + 1
    rows["kind"] = rows.grade.map({1: "low", 2: "mid", 3: "top"})
    rows["w"] = random.uniform(0.1, 1, count) * np.where(rows.flag, 5, 1)
    hours = random.permutation(count)
    rows["q"] = hours // 10 * 1.0
    rows["event_time"] = pd.Timestamp("2025-01-01", tz="UTC") + pd.to_timedelta(hours, unit="h")
    return rows


ROWS = _rows(600)
EARLY, LATE = ROWS[ROWS.q < 45], ROWS[ROWS.q >= 45]


@pytest.fixture(scope="module", autouse=True)
def _datasets(client: covey.Client) -> None:
    client.apply(covey.FeatureService(name="scored", request=dict.fromkeys([*INPUTS, "w", "q"], "float64")))
    for label in ("flag", "amount", "kind", "grade"):
        for name, rows in {"all": ROWS, "early": EARLY, "late": LATE}.items():
            client.build_dataset(f"{name}_{label}", rows, service="scored", label=label)


def train(client: covey.Client, dataset: str, algorithm: str, **parameters: Any) -> Trained:
    search = parameters.pop("search", None)
    exclude = ["q"] if "weight_column" in parameters else ["q", "w"]
    return client.train(
        dataset, algorithm=algorithm, model="scored", parameters=parameters, exclude=exclude, search=search
    )


def model_hash(client: covey.Client, trained: Trained) -> str:
    return str(cli(client, "model", "show", f"scored@{trained.version}")["files"]["model.json"])


def predict(client: covey.Client, trained: Trained) -> Any:
    return client.load_model("scored", trained.version).predict(LATE[INPUTS])["prediction"].to_numpy()


@pytest.mark.parametrize(
    ("label", "algorithm", "parameters", "metric"),
    [
        ("flag", "logistic_regression", {}, "auc"),
        ("flag", "logistic_regression", {"search": covey.Search("random", trials=2, folds=2)}, "auc"),
        ("amount", "linear_regression", {"weight_column": "w"}, "rmse"),
        ("flag", "gradient_boosting", {**FEW, "early_stopping_rounds": 2, "calibration": "sigmoid"}, "auc"),
        ("amount", "gradient_boosting_regression", FEW, "r2"),
        ("grade", "gradient_boosting", {**FEW, "objective": "lambdarank", "group_column": "q"}, "ndcg"),
        ("kind", "decision_tree", {"class_weight": "balanced"}, "accuracy"),
        ("flag", "random_forest", FEW, "auc"),
        ("kind", "naive_bayes", {}, "log_loss"),
        ("flag", "k_means", {"clusters": 3}, "inertia"),
    ],
)
def test_a_holdout_equals_training_and_evaluating_on_separate_datasets(
    client: covey.Client, label: str, algorithm: str, parameters: dict[str, Any], metric: str
) -> None:
    held = train(client, f"all_{label}", algorithm, holdout_fraction=0.25, **parameters)
    separate = train(client, f"early_{label}", algorithm, **parameters)
    assert model_hash(client, held) == model_hash(client, separate)
    evaluation = client.evaluate(separate, f"late_{label}")
    assert not evaluation.in_sample
    assert held.metrics == separate.metrics | {
        f"holdout_{name}": value for name, value in evaluation.metrics.items()
    }
    assert (held.holdout_metrics["rows"], held.in_sample_metrics["rows"]) == (150, 450)
    report = client.report("scored", held.version)
    assert (report.held_out, report.rows, report.metrics[metric]) == (True, 150, evaluation.metrics[metric])


def test_a_holdout_can_cover_whole_partitions(client: covey.Client) -> None:
    rows = _rows(17_000).sort_values("event_time", ascending=False)
    client.build_dataset("all_large", rows, service="scored", label="amount")
    for algorithm, parameters in {
        "k_means": {"clusters": 2, "max_iter": 2},
        "gradient_boosting_regression": {"n_estimators": 2, "early_stopping_rounds": 1},
        "linear_regression": {},
    }.items():
        trained = train(client, "all_large", algorithm, holdout_fraction=0.6, **parameters)
        assert (trained.holdout_metrics["rows"], trained.in_sample_metrics["rows"]) == (10_200, 6_800)
    late, early = rows[:10_200], rows[10_200:]
    peer = LinearRegression().fit(early[INPUTS], early.amount)
    assert trained.holdout_metrics["r2"] == pytest.approx(peer.score(late[INPUTS], late.amount))


def test_metrics_match_scikit_learn_and_are_labelled(client: covey.Client) -> None:
    trained = train(client, "all_flag", "gradient_boosting", holdout_fraction=0.25, **FEW)
    scores = predict(client, trained)
    for name, metric in {
        "auc": metrics.roc_auc_score,
        "log_loss": metrics.log_loss,
        "average_precision": metrics.average_precision_score,
    }.items():
        assert trained.holdout_metrics[name] == pytest.approx(metric(LATE.flag, scores))
    shown = cli(client, "model", "show", "scored")
    assert (shown["metrics"], shown["in_sample_metrics"]) == (trained.metrics, trained.in_sample_metrics)
    assert "verification" not in shown
    assert (
        cli(client, "model", "evaluate", "scored", "--dataset", "late_flag")["metrics"]
        == shown["holdout_metrics"]
    )
    with pytest.warns(UserWarning, match="are in-sample"):
        assert client.evaluate(trained, "all_flag").in_sample
    with pytest.warns(UserWarning, match="overlaps the training set"):
        client.evaluate(trained, "early_flag")
    with pytest.raises(covey.InvalidError, match="`amount` are not the classes"):
        client.evaluate(trained, "late_amount")


def test_a_class_that_occurs_only_in_the_holdout_counts_as_wrong(client: covey.Client) -> None:
    rows = ROWS.assign(side=np.where(ROWS.q == 59, "new", np.where(ROWS.a > 0, "right", "left")))
    client.build_dataset("all_side", rows, service="scored", label="side")
    trained = train(client, "all_side", "decision_tree", holdout_fraction=0.25)
    assert trained.holdout_metrics["accuracy"] == pytest.approx(140 / 150)
    assert "auc_binned" not in client.report("scored", trained.version).metrics


@pytest.mark.parametrize(("label", "runtime"), [("grade", "native"), ("flag", "native"), ("kind", "python")])
def test_imported_versions_are_evaluated(client: covey.Client, label: str, runtime: Any) -> None:
    model: Any = KNeighborsClassifier(50)
    if runtime == "native":
        model = lightgbm.LGBMClassifier(n_estimators=8, n_jobs=1, verbose=-1)
    model.fit(EARLY[INPUTS], EARLY[label])
    logged = client.log_model(model, name="scored_elsewhere", example=EARLY[INPUTS], runtime=runtime)
    expected = metrics.log_loss(LATE[label], model.predict_proba(LATE[INPUTS]))
    assert client.evaluate(logged, f"late_{label}").metrics["log_loss"] == pytest.approx(expected)
    assert cli(client, "model", "versions", logged.model)[-1]["verification"].startswith("verified (")


def test_numeric_labels_are_not_taken_for_the_indexes_of_named_classes(client: covey.Client) -> None:
    model = LogisticRegression().fit(EARLY[INPUTS], np.where(EARLY["flag"], "churn", "stay"))
    with pytest.raises(covey.InvalidError, match="`flag` holds numbers"):
        client.evaluate(client.log_model(model, name="named_classes"), "late_flag")


@pytest.mark.parametrize(
    ("label", "algorithm", "parameters", "peer"),
    [
        ("amount", "linear_regression", {}, LinearRegression()),
        ("flag", "logistic_regression", {}, LogisticRegression(tol=1e-9)),
        # Deeper trees differ in their smallest leaves, whose row counts Covey estimates from the weights.
        (
            "amount",
            "decision_tree",
            {"objective": "regression", "max_depth": 2, "min_samples_leaf": 1},
            DecisionTreeRegressor(max_depth=2),
        ),
        (
            "flag",
            "gradient_boosting",
            {**FEW, "num_leaves": 4, "min_child_samples": 1},
            lightgbm.LGBMClassifier(
                n_estimators=8, num_leaves=4, min_child_samples=1, min_child_weight=1, reg_lambda=1, n_jobs=1
            ),
        ),
    ],
)
def test_sample_weights_match_other_libraries(
    client: covey.Client, label: str, algorithm: str, parameters: dict[str, Any], peer: Any
) -> None:
    scaler = StandardScaler().set_output(transform="pandas").fit(EARLY[INPUTS])
    peer.fit(scaler.transform(EARLY[INPUTS]), EARLY[label], sample_weight=EARLY.w)
    late = scaler.transform(LATE[INPUTS])
    expected = peer.predict_proba(late)[:, 1] if label == "flag" else peer.predict(late)
    trained = train(client, f"early_{label}", algorithm, weight_column="w", **parameters)
    assert predict(client, trained) == pytest.approx(expected, abs=1e-3)


def test_library_parameters_equal_their_covey_counterparts(client: covey.Client) -> None:
    theirs = train(client, "all_flag", "random_forest", trees=2, random_state=7, n_jobs=-1, max_depth=None)
    ours = client.train(
        "all_flag",
        algorithm="random_forest",
        model="scored",
        parameters={"trees": 2, "depth_max": 32},
        seed=7,
        exclude=["q", "w"],
    )
    assert model_hash(client, theirs) == model_hash(client, ours)
    theirs = train(client, "all_flag", "gradient_boosting", is_unbalance=True, max_depth=None, **FEW)
    ratio = (~ROWS.flag).sum() / ROWS.flag.sum()
    ours = train(client, "all_flag", "gradient_boosting", scale_pos_weight=ratio, **FEW)
    assert model_hash(client, theirs) == model_hash(client, ours)


@pytest.mark.parametrize(
    ("algorithm", "parameters", "message"),
    [
        ("naive_bayes", {"weight_column": "w"}, "naive_bayes does not support sample weights"),
        ("k_means", {"sample_weight": "w"}, "k_means does not support sample weights"),
        ("decision_tree", {"weight_column": "x"}, "`x` is not a column"),
        ("decision_tree", {"weight_column": "a"}, "a weight must be 0 or above"),
        ("decision_tree", {"sample_weight": np.ones(600)}, "sample weights are a column name"),
        ("decision_tree", {"holdout_fraction": 1}, "holdout_fraction.*1 is not"),
        ("decision_tree", {"holdout_fraction": 0.0001}, "0.0001 of 600 rows"),
        ("decision_tree", {"random_state": 1.5}, "random_state.*1.5 is not"),
        ("gradient_boosting", {"is_unbalance": True, "scale_pos_weight": 2}, "set only one"),
        ("gradient_boosting_regression", {"is_unbalance": True}, "needs two classes"),
        ("gradient_boosting", {"learning_rate": None}, "learning_rate is None"),
    ],
)
def test_invalid_parameters_are_rejected(
    client: covey.Client, algorithm: str, parameters: dict[str, Any], message: str
) -> None:
    with pytest.raises(covey.Error, match=message):
        train(client, "all_flag", algorithm, **parameters)


@pytest.mark.filterwarnings("ignore:.*in-sample")
def test_evaluation_rejects_other_definitions_and_hidden_pii(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as live:
        assert live.node
        risk_model.deploy_first_version(live)
        live.apply(risk_model.PERCENT, risk_model.DATASET)
        with pytest.raises(covey.InvalidError, match=r"`risk@2` was built with other.*`used`"):
            live.evaluate("risk", "risk", alias="live")
        cap, age = risk_model.CARDS.columns
        live.apply(replace(risk_model.CARDS, columns=[cap, replace(age, pii=True)]))
        admin, engineer = enable_auth(live, admin="admin", engineer="engineer").values()
        with covey.connect(live.node.endpoint, token=admin) as client:
            assert client.evaluate("risk@1", "risk@1").in_sample
        with covey.connect(live.node.endpoint, token=engineer) as client:
            with pytest.raises(covey.PermissionDeniedError, match="personal data"):
                client.evaluate("risk@1", "risk@1")
            with pytest.raises(covey.PermissionDeniedError, match="`cards__age` has personal data"):
                client.train("risk", algorithm="decision_tree", model="risk", weight_column="cards__age")
            pipeline = covey.Pipeline(
                name="risk",
                model="risk",
                alias="live",
                dataset="risk",
                algorithm="decision_tree",
                parameters={"sample_weight": "cards__age"},
                holdout="2d",
                gate=covey.Gate("auc"),
                cooldown="1h",
            )
            with pytest.raises(covey.PermissionDeniedError, match="personal data"):
                client.apply(pipeline)

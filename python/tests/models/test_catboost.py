"""CatBoost categories, outputs and SHAP values, compared with the library."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from catboost import CatBoostClassifier, CatBoostRegressor, Pool
from numpy.testing import assert_allclose

import covey
from covey.importing.native.catboost import serialize

RANDOM = np.random.default_rng(1)
ROWS = pd.DataFrame(
    {
        "city": RANDOM.choice(["a", "b", "c", "nan", "unknown"], 400),
        "amount": RANDOM.normal(size=400),
        "member": RANDOM.random(400) < 0.5,
        "code": RANDOM.choice([-11, 25, 2**40 + 1], 400),
    }
)
CATEGORIES = ["city", "member", "code"]
LABEL = (ROWS["city"].isin(["a", "nan"]) ^ (ROWS["code"] == 25) ^ (ROWS["amount"] > 0.5)).astype(int)
COUNT = LABEL + (ROWS["member"] & (ROWS["city"] == "unknown"))
# Includes unseen categories and missing numbers.
QUERIES = pd.concat(
    [ROWS[:20], ROWS[:5].assign(city="z"), ROWS[:5].assign(code=7), ROWS[:5].assign(amount=np.nan)],
    ignore_index=True,
)
OPTIONS = {
    "iterations": 25,
    "depth": 5,
    "cat_features": CATEGORIES,
    # CatBoost does not combine features in small models by default.
    "max_ctr_complexity": 4,
    "model_size_reg": 0,
    "thread_count": 1,
    "verbose": False,
    "allow_writing_files": False,
}


def deploy(client: covey.Client, name: str, model: Any, service: str | None = None) -> None:
    example = None if service else ROWS
    client.log_model(model, name=name, alias="live", example=example, service=service, runtime="native")
    client.apply(covey.Deployment(name=name, model=name, alias="live"))


def assert_predicts(client: covey.Client, name: str, rows: pd.DataFrame, expected: Any) -> None:
    assert_allclose(client.predict(name, rows)["prediction"].to_numpy(), expected, rtol=1e-9)


@pytest.fixture
def regressor() -> Any:
    return CatBoostRegressor(**OPTIONS).fit(ROWS, COUNT)


@pytest.mark.parametrize("kind", ["int64", "string"])
def test_a_service_determines_the_type_of_a_category(client: covey.Client, regressor: Any, kind: str) -> None:
    name = f"catboost_{kind}"
    request: dict[str, Any] = {"city": "string", "amount": "float64", "member": "bool", "code": kind}
    client.apply(covey.FeatureService(name=name, request=request))
    deploy(client, name, regressor, service=name)
    assert_predicts(client, name, QUERIES.astype({"code": kind}), regressor.predict(QUERIES))


@pytest.mark.parametrize("placeholder", ["nan", "unknown"])
def test_missing_categories_become_the_placeholder(
    client: covey.Client, regressor: Any, placeholder: str
) -> None:
    name = f"catboost-{placeholder}"
    if placeholder != "nan":
        regressor.get_metadata()["covey_inputs"] = json.dumps({"missing_category": placeholder})
    deploy(client, name, regressor)
    for column in CATEGORIES:
        expected = regressor.predict(QUERIES.assign(**{column: placeholder}))
        assert_predicts(client, name, QUERIES.assign(**{column: None}), expected)


def test_inexact_integer_categories_are_rejected(client: covey.Client, regressor: Any) -> None:
    deploy(client, "catboost-inexact", regressor)
    for code in (1.5, 2**53 + 1):
        with pytest.raises(covey.InvalidError, match="code"):
            client.predict("catboost-inexact", QUERIES.assign(code=code))


@pytest.mark.parametrize("has_options", [False, True])
def test_a_file_takes_strings_unless_its_metadata_lists_integers(
    client: covey.Client, regressor: Any, tmp_path: Path, has_options: bool
) -> None:
    name = f"catboost-file-{has_options:d}"
    rows = QUERIES.astype({"member": int}).astype({"member": str, "code": str})
    if has_options:
        regressor.get_metadata()["covey_inputs"] = '{"integer_categories": [2, 3]}'
        rows = QUERIES
    regressor.save_model(str(tmp_path / "model.json"), format="json")
    client.apply(covey.Model(name=name, file=tmp_path / "model.json", alias="live"))
    client.apply(covey.Deployment(name=name, model=name, alias="live"))
    assert_predicts(client, name, rows, regressor.predict(QUERIES))
    with pytest.raises(covey.InvalidError, match="no missing categories"):
        client.predict(name, rows.assign(city=None))


@pytest.mark.parametrize("loss", ["RMSE", "Poisson", "Logloss", "MultiClass"])
def test_feature_combinations_are_explained_as_in_catboost(client: covey.Client, loss: str) -> None:
    name = f"catboost-shap-{loss.lower()}"
    estimator = CatBoostRegressor if loss in ("RMSE", "Poisson") else CatBoostClassifier
    model = estimator(loss_function=loss, **OPTIONS).fit(ROWS, LABEL if loss == "Logloss" else COUNT)
    ctrs = json.loads(serialize(model, [True, False, False, False]))["features_info"]["ctrs"]
    combinations = [[element["combination_element"] for element in ctr["elements"]] for ctr in ctrs]
    assert any(kinds.count("cat_feature_value") == 2 for kinds in combinations)
    assert any("float_feature" in kinds for kinds in combinations)
    deploy(client, name, model)
    actual = client.predict(name, QUERIES, explain=True).explanations.to_pandas().to_numpy()
    pool = Pool(QUERIES, cat_features=CATEGORIES)
    expected = model.get_feature_importance(pool, type="ShapValues", thread_count=1)
    assert_allclose(actual, expected.reshape(len(QUERIES), -1), rtol=0, atol=1e-12)


@pytest.mark.parametrize("loss", ["Poisson", "Tweedie:variance_power=1.5"])
def test_predictions_apply_the_inverse_link(client: covey.Client, loss: str) -> None:
    name = f"catboost-{loss.split(':')[0].lower()}"
    model = CatBoostRegressor(loss_function=loss, **OPTIONS).fit(ROWS, COUNT)
    deploy(client, name, model)
    assert_predicts(client, name, QUERIES, model.predict(QUERIES))


@pytest.mark.parametrize("use_best", [False, True])
def test_early_stopped_models_use_the_same_trees(client: covey.Client, use_best: bool) -> None:
    name = f"catboost-stopped-{use_best:d}"
    model = CatBoostClassifier(use_best_model=use_best, early_stopping_rounds=3, **OPTIONS)
    model.fit(ROWS, LABEL, eval_set=(ROWS, 1 - LABEL))
    assert (model.tree_count_ == model.best_iteration_ + 1) == use_best
    deploy(client, name, model)
    assert_predicts(client, name, QUERIES, model.predict_proba(QUERIES)[:, 1])


@pytest.mark.parametrize(
    ("name", "classes"),
    [("strings", ["yes", "no"]), ("pair", [1, 2]), ("integers", [10, 2, 3]), ("floats", [0.5, 1.0, 2.0])],
)
def test_labels_are_the_class_names(client: covey.Client, name: str, classes: list[Any]) -> None:
    model = CatBoostClassifier(**OPTIONS).fit(ROWS, np.array(classes)[COUNT % len(classes)])
    deploy(client, f"catboost-{name}", model)
    labels = client.predict(f"catboost-{name}", QUERIES)["label"].to_pylist()
    assert labels == [str(label) for label in model.predict(QUERIES).ravel()]


def test_input_types_that_do_not_fit_are_rejected(regressor: Any) -> None:
    with pytest.raises(ValueError, match="`amount` has strings"):
        serialize(regressor, [True] * 4)
    with pytest.raises(ValueError, match="4 inputs, but 1"):
        serialize(regressor, [True])

"""A sample of the model zoo. `make zoo` runs all of it."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pytest
from support.zoo.cases import CASES, FAMILIES
from support.zoo.comparison import DifferenceError, Expected, compare
from support.zoo.runner import serve
from support.zoo.signatures.runner import Combination, run

import covey

SAMPLE = [
    ("log_model", "xgb-early-stopping", "native"),
    ("log_model", "lgb-classes-from-one", "native"),
    ("log_model", "cat-integer-categories", "native"),
    ("log_model", "hist-poisson", "native"),
    ("log_model", "logistic-multiclass", "native"),
    ("log_model", "columns-sparse", "native"),
    ("log_model", "calibrated-sigmoid", "native"),
    ("log_model", "function-rule", "python"),
    ("mlflow", "columns-xgb", "native"),
    ("mlflow", "hist-margin", "native"),
]
CLASSIFIER = Expected(np.array([[0.2, 0.8]]), classes=["1", "2"], labels=["2"])
REGRESSOR = Expected(np.array([[100.0]]))


@pytest.mark.parametrize(("route", "name", "runtime"), SAMPLE)
def test_a_served_model_matches_the_original(
    client: covey.Client, route: str, name: str, runtime: str
) -> None:
    assert serve(client, route, name).runtime == runtime


@pytest.mark.parametrize("seed", [0, 6, 14, 15, 19])
def test_a_served_signature_matches_the_original(client: covey.Client, seed: int) -> None:
    assert run(client, Combination.draw(seed)) == "equal"


def test_the_zoo_has_at_least_100_distinct_cases() -> None:
    assert len(CASES) == sum(map(len, FAMILIES.values())) >= 100


@pytest.mark.parametrize(
    ("expected", "served"),
    [
        (CLASSIFIER, {"label": "1", "1": 0.2, "2": 0.8}),
        (CLASSIFIER, {"label": "2", "1": 0.2001, "2": 0.7999}),
        (CLASSIFIER, {"label": "1", "0": 0.2, "1": 0.8}),
        (CLASSIFIER, {"prediction": 0.8}),
        (REGRESSOR, {"prediction": 100.01}),
        (REGRESSOR, {"prediction": np.nan}),
        (REGRESSOR, {"low": 100.0, "high": 100.0}),
    ],
)
def test_the_comparison_detects_wrong_labels_and_values(expected: Expected, served: dict[str, Any]) -> None:
    with pytest.raises(DifferenceError):
        compare(expected, pd.DataFrame([served]))

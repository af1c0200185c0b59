"""A model is served only if Covey reproduces its outputs."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from lightgbm import LGBMClassifier, LGBMRegressor
from support.launcher import cli

import covey

RANDOM = np.random.default_rng(3)
ROWS = pd.DataFrame({"debt": RANDOM.uniform(1, 100, 300), "age": RANDOM.integers(18, 80, 300)})


def regressor() -> Any:
    return LGBMRegressor(n_estimators=5, verbose=-1).fit(ROWS, ROWS["debt"])


def test_the_result_is_stored_with_the_version(client: covey.Client) -> None:
    with_example = client.log_model(regressor(), name="verified", example=ROWS).verification
    without_example = client.log_model(regressor(), name="verified").verification
    assert with_example
    assert with_example.rows > len(ROWS)
    assert (with_example.relative_tolerance, with_example.largest_difference) == (1e-5, 0)
    assert without_example
    assert without_example.rows > 200


@pytest.mark.parametrize(("value", "shown"), [(np.nan, "None"), (-999, "-999.0")])
def test_a_difference_outside_the_example_is_found(client: covey.Client, value: float, shown: str) -> None:
    model = regressor()
    predict = model.predict
    # The exported trees do not include this step.
    model.predict = lambda rows: predict(rows.assign(debt=rows["debt"].replace(value, 90.0)))
    with pytest.raises(covey.InvalidError, match=f"the original returns .*'debt': {shown}"):
        client.log_model(model, name="differing", alias="live", example=ROWS, runtime="native")
    with pytest.raises(covey.NotFoundError):
        client.load_model("differing", 1)


def test_an_erasure_names_the_versions_whose_rows_may_hold_the_entity(tmp_path: Path) -> None:
    features = ROWS.add_prefix("people__")
    with covey.start(tmp_path / "node", timeout=60) as client:
        columns = [covey.Column("debt", "float64"), covey.Column("age", "int64")]
        client.apply(
            covey.Entity(name="person", join_keys={"person_id": "int64"}),
            covey.FeatureView(name="people", entity="person", columns=columns),
            covey.FeatureService(name="people", views=[covey.Selection("people")]),
        )
        for name, rows, service in [
            ("featured", features, "people"),
            ("keyed", ROWS.assign(person_id=range(len(ROWS))), None),
            ("unrelated", ROWS, None),
        ]:
            model = LGBMRegressor(n_estimators=5, verbose=-1).fit(rows, ROWS["debt"])
            client.log_model(model, name=name, example=rows, service=service)
        left = cli(client, "feature", "erase", "--entity", "person_id=7")["left"]
    assert [each.partition(",")[0] for each in left] == ["model `featured@1`", "model `keyed@1`"]


def test_inputs_in_another_order_are_rejected(client: covey.Client) -> None:
    with pytest.raises(covey.InvalidError, match="`age` would be passed as the model's `debt`"):
        client.log_model(regressor(), name="swapped", inputs=["age", "debt"], example=ROWS)


def test_other_warnings_are_not_hidden_while_a_model_is_probed(client: covey.Client) -> None:
    model = regressor()
    predict = model.predict

    def warn_and_predict(rows: Any) -> Any:
        warnings.warn("from the application", stacklevel=1)
        return predict(rows)

    model.predict = warn_and_predict
    with pytest.warns(UserWarning, match="from the application"):
        client.log_model(model, name="warning", example=ROWS)


def test_class_labels_are_the_models_own(client: covey.Client) -> None:
    model = LGBMClassifier(n_estimators=5, verbose=-1).fit(ROWS, (ROWS["debt"] // 34).astype(int) + 1)
    assert client.log_model(model, name="graded", alias="live", example=ROWS).runtime == "native"
    client.apply(covey.Deployment(name="graded", model="graded", alias="live"))
    labels = client.predict("graded", ROWS)["label"].to_pylist()
    assert labels == [str(label) for label in model.predict(ROWS)]


@pytest.mark.parametrize(
    ("model", "options", "reason"),
    [
        (lambda rows: rows["debt"] - rows["debt"].mean(), {}, "depends on the other rows"),
        (lambda rows: rows["debt"].fillna(rows["debt"].median()), {}, "depends on the other rows"),
        (lambda rows: RANDOM.random(len(rows)), {}, "is random"),
        (lambda rows: [{"debt": {"total": 1}}] * len(rows), {}, "output `debt` has type struct"),
        (lambda rows: [(1, "one")[at % 2] for at in range(len(rows))], {}, "no common type"),
        (lambda rows: rows["debt"], {"example": None}, "example"),
        (lambda rows: rows["debt"], {"inputs": ["income"]}, "no column `income`"),
        (lambda rows: rows["debt"], {"tolerance": -1}, "tolerance: -1"),
        (lambda rows: rows["debt"], {"method": "score"}, "no method `score`"),
        (lambda rows: rows["debt"], {"requirements": ["--upgrade"]}, "`--upgrade`"),
        (lambda rows: rows["debt"], {"memory": "1MiB"}, "memory"),
    ],
)
def test_a_model_that_cannot_be_verified_is_rejected(
    client: covey.Client, model: Any, options: dict[str, Any], reason: str
) -> None:
    arguments: dict[str, Any] = {"example": ROWS, **options}
    with pytest.raises(covey.InvalidError, match=reason):
        client.log_model(model, name="unverifiable", **arguments)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"requirements": ["--upgrade"]}, "requirements: `--upgrade`"),
        ({"memory": "lots"}, "memory: `lots` is not a size"),
        ({"memory": "4 GiB"}, "memory: `4 GiB` is not a size"),
        ({"memory": 2**30}, "memory: `1073741824` is not a size"),
        ({"memory": "64MB"}, "memory: `64MB` is out of range"),
        ({"classes": ["low", "mid", "high"]}, r"classes: \['low', 'mid', 'high'\] .* 2 outputs"),
        ({"classes": "low"}, r"classes: \['low'\]"),
        ({"service_revision": 2}, "service_revision"),
    ],
)
def test_the_arguments_of_a_native_model_are_validated(
    client: covey.Client, options: dict[str, Any], reason: str
) -> None:
    model = LGBMClassifier(n_estimators=2, verbose=-1).fit(ROWS, ROWS["debt"] > 50)
    with pytest.raises(covey.InvalidError, match=reason):
        client.log_model(model, name="misconfigured", example=ROWS, **options)
    with pytest.raises(covey.NotFoundError):
        client.get("model", "misconfigured")


@pytest.mark.parametrize(
    ("options", "ignored"),
    [
        ({"memory": "64MiB"}, "`memory`"),
        ({"requirements": "holidays==0.60", "memory": "1.5gb"}, "`requirements` and `memory`"),
    ],
)
def test_a_native_model_warns_about_python_runtime_arguments(
    client: covey.Client, options: dict[str, Any], ignored: str
) -> None:
    with pytest.warns(UserWarning, match=f"natively, which ignores {ignored};"):
        assert client.log_model(regressor(), name="overconfigured", **options).runtime == "native"

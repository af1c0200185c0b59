"""An imported model matches its original, with categories and in orders that its example lacks."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest
from lightgbm import LGBMRegressor
from numpy.testing import assert_allclose
from sklearn.compose import make_column_transformer
from sklearn.ensemble import VotingRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from support.zoo.runner import predict
from xgboost import XGBRegressor

import covey
from covey.importing import original
from covey.importing.options import Options

RANDOM = np.random.default_rng(0)
ROWS = pd.DataFrame(
    {
        "amount": RANDOM.uniform(1, 500, 400),
        "country": RANDOM.choice(["DE", "FR", "US", "BR"], 400),
        "shop": RANDOM.choice([10, 20, 30], 400),
    }
)
TARGET = ROWS.amount / 500 + 2 * (ROWS.country == "BR") + (ROWS.shop == 10)
RECENT = ROWS[(ROWS.country != "BR") & (ROWS.shop != 10)].tail(20)
DATES = pd.DataFrame({"ds": pd.date_range("2026-01-01", periods=28)})


def typed(rows):
    return rows.astype({"country": "category", "shop": "category"})


def lightgbm():
    return LGBMRegressor(n_estimators=5, verbose=-1, n_jobs=1)


def xgboost():
    return XGBRegressor(n_estimators=5, enable_categorical=True, n_jobs=1)


def voting():
    return VotingRegressor([("one", lightgbm()), ("other", xgboost())])


def pipeline(estimator):
    steps = make_column_transformer((StandardScaler(), ["amount"]), remainder="passthrough")
    return make_pipeline(steps.set_output(transform="pandas"), estimator).fit(typed(ROWS), TARGET)


def served(client, name, rows):
    client.apply(covey.Deployment(name=name, model=name, version=1))
    result = predict(client, name, rows)["prediction"].to_numpy()
    client.delete("deployment", name)
    return result


@pytest.mark.parametrize("estimator", [lightgbm, xgboost, voting])
@pytest.mark.parametrize("form", ["categorical", "plain"])
def test_a_pipeline_keeps_the_categories_of_its_last_step(client, estimator, form):
    model = pipeline(estimator())
    name = f"{estimator.__name__}-{form}"
    client.log_model(model, name=name, example=RECENT if form == "plain" else typed(RECENT), runtime="native")
    assert_allclose(served(client, name, ROWS), model.predict(typed(ROWS)), rtol=1e-5)


@pytest.mark.parametrize("estimator", [lightgbm, xgboost])
def test_the_categories_behind_a_renaming_wrapper_are_probed(estimator):
    model = estimator().fit(typed(ROWS).rename(columns=str.upper), TARGET)
    recorded = original.record(
        lambda rows: model.predict(rows.rename(columns=str.upper)), Options(example=typed(RECENT))
    )
    assert "BR" in recorded.rows[1]
    assert 10 in recorded.rows[2]
    columns = [ROWS.amount.to_numpy(), ROWS.country.to_numpy(object), ROWS.shop.to_numpy(float)]
    expected = model.predict(typed(ROWS).rename(columns=str.upper))
    assert_allclose(recorded.predictor.predict(columns).numbers[:, 0], expected)


def test_a_wrapper_receives_a_category_that_its_booster_lacks():
    model = lightgbm().fit(typed(ROWS), TARGET)
    recorded = original.record(
        lambda rows: np.where(rows.country == "AQ", -1.0, model.predict(rows)), Options(example=typed(RECENT))
    )
    row = [np.array([1.0]), np.array(["AQ"], dtype=object), np.array([20.0])]
    assert recorded.predictor.predict(row).numbers.item() == -1


def test_a_difference_in_a_category_that_the_example_lacks_is_found(client):
    model = pipeline(lightgbm())
    own = model.predict
    model.predict = lambda rows: own(rows) + (rows.country == "BR").to_numpy()
    with pytest.raises(covey.InvalidError, match="'country': 'BR'"):
        client.log_model(model, name="differing", example=typed(RECENT), runtime="native")


def test_a_random_model_that_sorts_its_rows_is_called_for_each(client):
    def forecast(rows):
        day = rows.sort_values("ds")["ds"].dt.day_of_year.to_numpy(dtype=float)
        return pd.DataFrame({"yhat": day, "upper": day + np.random.default_rng().random(len(day))})

    with pytest.warns(UserWarning, match="depend on the order of its rows"):
        client.log_model(forecast, name="sales", example=DATES, score="yhat", deterministic=False)
    shuffled = DATES.sample(frac=1, random_state=0)
    assert list(served(client, "sales", shuffled)) == list(shuffled.ds.dt.day_of_year)


@pytest.mark.parametrize("arrange", [np.asarray, np.sort, np.flip])
@pytest.mark.parametrize("output", ["noisy", "sampled weight", "label"])
def test_row_order_is_checked_if_every_output_is_random(arrange, output):
    random = np.random.default_rng(0)

    def model(rows):
        amount = arrange(rows.amount.to_numpy())
        if output == "sampled weight":
            return amount * random.uniform(1, 2)
        noisy = amount + random.normal(0, 200, len(rows))
        return noisy if output == "noisy" else pd.DataFrame({"size": np.where(noisy > 250, "large", "small")})

    recorded = original.record(model, Options(example=ROWS[["amount"]], deterministic=False))
    assert recorded.predictor.signature.is_row_by_row == (arrange is not np.asarray)

"""Native conversions, compared with their libraries on rows that verification has not seen."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pytest
from catboost import CatBoostClassifier
from lightgbm import LGBMClassifier, LGBMRegressor
from numpy.testing import assert_allclose
from sklearn import cluster, ensemble, linear_model, model_selection, svm
from sklearn import preprocessing as pre
from sklearn.calibration import CalibratedClassifierCV
from sklearn.compose import TransformedTargetRegressor, make_column_transformer
from sklearn.decomposition import PCA
from sklearn.feature_selection import SelectKBest
from sklearn.impute import MissingIndicator, SimpleImputer
from sklearn.multioutput import MultiOutputRegressor
from sklearn.naive_bayes import GaussianNB
from sklearn.pipeline import make_pipeline, make_union
from xgboost import XGBClassifier, XGBRegressor

import covey
from covey.importing import native
from covey.importing.signature import Input, Signature

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning:sklearn")

RANDOM, COUNT, TRAINING = np.random.default_rng(3), 400, 300
NUMBERS = pd.DataFrame(
    {
        "amount": RANDOM.gamma(2, 1, COUNT),
        "tries": RANDOM.integers(0, 3, COUNT),
        "tier": RANDOM.integers(1, 4, COUNT),
    }
)
HOLES = NUMBERS.assign(amount=NUMBERS["amount"].mask(RANDOM.random(COUNT) < 0.2))
CITY = pd.Series(RANDOM.choice(["Oslo", "Rome", "Bern", "Riga"], COUNT, p=[0.5, 0.4, 0.05, 0.05]))
CITY[COUNT - 5 :] = "unseen"
MIXED = HOLES.assign(city=CITY.mask(RANDOM.random(COUNT) < 0.2))
WITH_NONE = MIXED.assign(city=MIXED["city"].astype(object).where(MIXED["city"].notna(), None))
CATEGORICAL = MIXED.astype({"city": "category", "tier": pd.CategoricalDtype([3, 1, 2], ordered=True)})
VALUE = (
    HOLES["amount"].fillna(4)
    + (NUMBERS["tries"] == 1)
    + (NUMBERS["tier"] == 2) * 2
    + (CITY == "Rome")
    + MIXED["city"].isna() * 2
    + RANDOM.random(COUNT)
).to_numpy()
BINARY, GRADE = (VALUE > 4.5).astype(int), np.digitize(VALUE, [4, 6])
NAMED = np.array(["low", "medium", "high"])[GRADE]


def small(kind: Any, **options: Any) -> Any:
    if kind in (LGBMClassifier, LGBMRegressor):
        options |= {"verbose": -1, "min_data_per_group": 5}
    if "n_jobs" in kind().get_params():
        options["n_jobs"] = 1
    return kind(n_estimators=5, random_state=0, **options)


def prepared(encoder: Any, estimator: Any, **options: Any) -> Any:
    numbers = make_pipeline(SimpleImputer(add_indicator=True), pre.StandardScaler())
    parts = (encoder, ["city"]), (numbers, ["amount"])
    return make_pipeline(make_column_transformer(*parts, remainder="passthrough", **options), estimator)


def one_hot(**options: Any) -> Any:
    return pre.OneHotEncoder(handle_unknown="infrequent_if_exist", **options)


def cases() -> dict[str, tuple[Any, pd.DataFrame, Any]]:
    ridge, logistic = linear_model.Ridge, linear_model.LogisticRegression
    ordinal = pre.OrdinalEncoder(
        handle_unknown="use_encoded_value", unknown_value=-1, encoded_missing_value=-2, max_categories=3
    )
    catboost = CatBoostClassifier(5, cat_features=[0], verbose=0, thread_count=1, allow_writing_files=False)
    scalers = make_union(
        pre.StandardScaler(), pre.MinMaxScaler(clip=True), pre.RobustScaler(), pre.MaxAbsScaler()
    )
    derived = make_union(
        pre.KBinsDiscretizer(strategy="uniform"),
        pre.Binarizer(threshold=1),
        pre.Normalizer(),
        pre.PolynomialFeatures(),
        PCA(2, whiten=True),
        SelectKBest(k=1),
        pre.FunctionTransformer(np.log1p),
    )
    sentinels = make_union(SimpleImputer(missing_values=-7), MissingIndicator(missing_values=-7))
    members = [("forest", small(ensemble.ExtraTreesClassifier)), ("linear", logistic())]
    histogram = ensemble.HistGradientBoostingRegressor(max_iter=5, loss="poisson")
    logarithmic = TransformedTargetRegressor(small(XGBRegressor), func=np.log1p, inverse_func=np.expm1)
    return {
        "sparse": (prepared(one_hot(), small(XGBClassifier), sparse_threshold=1), MIXED, BINARY),
        "infrequent": (prepared(one_hot(drop="first", min_frequency=30), ridge()), MIXED, VALUE),
        "none": (
            prepared(make_pipeline(SimpleImputer(strategy="most_frequent"), one_hot()), ridge()),
            WITH_NONE,
            VALUE,
        ),
        "ordinal": (prepared(ordinal, ridge()), MIXED, VALUE),
        "target": (prepared(pre.TargetEncoder(cv=model_selection.KFold(2)), logistic()), MIXED, NAMED),
        "catboost": (prepared(SimpleImputer(strategy="most_frequent"), catboost), MIXED, NAMED),
        "float32": (make_pipeline(scalers, small(XGBRegressor)), HOLES.astype("float32"), VALUE),
        "derived": (make_pipeline(derived, logistic(max_iter=1000)), NUMBERS, BINARY),
        "sentinel": (make_pipeline(sentinels, linear_model.PoissonRegressor()), HOLES.fillna(-7), VALUE),
        "missing": (
            small(XGBRegressor, missing=-7, enable_categorical=True),
            CATEGORICAL.fillna({"amount": -7}),
            VALUE,
        ),
        "softmax": (small(XGBClassifier, objective="multi:softmax"), HOLES, GRADE),
        "lightgbm": (small(LGBMClassifier), CATEGORICAL, NAMED),
        "forest": (small(ensemble.RandomForestClassifier), HOLES, NAMED),
        "boosting": (small(ensemble.GradientBoostingClassifier, loss="exponential"), NUMBERS, BINARY),
        "histogram": (histogram, CATEGORICAL, VALUE),
        "isolation": (small(ensemble.IsolationForest, contamination=0.2, max_features=2), HOLES, VALUE),
        "labels": (model_selection.GridSearchCV(linear_model.RidgeClassifier(), {}, cv=2), NUMBERS, NAMED),
        "sigmoid": (CalibratedClassifierCV(small(LGBMClassifier), cv=2), HOLES, NAMED),
        "isotonic": (CalibratedClassifierCV(small(XGBClassifier), method="isotonic", cv=2), HOLES, BINARY),
        "temperature": (CalibratedClassifierCV(logistic(), method="temperature", cv=2), NUMBERS, BINARY),
        "bagged-trees": (small(ensemble.BaggingClassifier, max_features=2), HOLES, NAMED),
        "bagged-svm": (small(ensemble.BaggingClassifier, estimator=svm.SVC(kernel="poly")), NUMBERS, BINARY),
        "svm": (svm.SVC(), NUMBERS, NAMED),
        "clusters": (cluster.KMeans(3, random_state=0), NUMBERS, VALUE),
        "voting": (ensemble.VotingClassifier(members, weights=[1, 1]), NUMBERS, NAMED),
        "stacking": (ensemble.StackingClassifier(members, cv=2, passthrough=True), NUMBERS, BINARY),
        "targets": (MultiOutputRegressor(logarithmic), NUMBERS, np.column_stack([VALUE, GRADE])),
    }


CASES = cases()


def fitted(name: str) -> Any:
    model, rows, target = CASES[name]
    return model.fit(rows[:TRAINING], target[:TRAINING])


def convert(client: covey.Client, name: str, model: Any, rows: pd.DataFrame) -> Any:
    client.log_model(model, name=f"native-{name}", example=rows[:40], runtime="native")
    return client.load_model(f"native-{name}")


def deploy(client: covey.Client, name: str, model: Any, rows: pd.DataFrame) -> None:
    client.log_model(model, name=name, alias="live", example=rows[:40], runtime="native")
    client.apply(covey.Deployment(name=name, model=name, alias="live"))


@pytest.mark.parametrize("name", CASES)
def test_a_pipeline_file_predicts_like_its_original(client: covey.Client, name: str) -> None:
    model, rows = fitted(name), CASES[name][1]
    converted = convert(client, name, model, rows)
    assert converted.algorithm == "pipeline"
    actual = converted.predict(rows).to_pandas()
    if converted.classes:
        assert actual["label"].tolist() == [str(label) for label in np.ravel(model.predict(rows))]
    if hasattr(model, "predict_proba") or not converted.classes:
        expected = getattr(model, "predict_proba", model.predict)(rows).reshape(COUNT, -1)
        assert_allclose(
            actual.drop(columns="label", errors="ignore").iloc[:, -expected.shape[1] :],
            expected,
            rtol=1e-6,
            atol=1e-7,
        )


@pytest.mark.parametrize("positive", [0, 1])
def test_a_score_at_the_threshold_is_positive(client: covey.Client, positive: int) -> None:
    forest = small(ensemble.RandomForestClassifier)
    model = model_selection.FixedThresholdClassifier(forest, threshold=0.2, pos_label=positive)
    assert 0.2 in model.fit(HOLES, BINARY).predict_proba(HOLES)[:, positive]
    actual = convert(client, f"threshold-{positive}", model, HOLES).predict(HOLES)
    assert_allclose(actual["prediction"].to_numpy(), model.predict(HOLES))


def test_only_the_wrapper_stops_at_the_best_iteration(client: covey.Client) -> None:
    model = small(XGBRegressor, early_stopping_rounds=3, enable_categorical=True)
    model.fit(CATEGORICAL, VALUE, eval_set=[(CATEGORICAL, VALUE[::-1])], verbose=False)
    booster = model.get_booster()
    assert model.best_iteration + 1 < booster.num_boosted_rounds()
    for original, predict in ((model, model.predict), (booster, booster.inplace_predict)):
        converted = convert(client, "stopped", original, CATEGORICAL)
        assert converted.algorithm == "xgboost"
        assert_allclose(converted.predict(CATEGORICAL)["prediction"].to_numpy(), predict(CATEGORICAL))


def test_other_estimators_convert_to_onnx(client: covey.Client) -> None:
    assert convert(client, "bayes", GaussianNB().fit(NUMBERS, BINARY), NUMBERS).algorithm == "onnx"


def test_rows_that_the_original_rejects_have_no_prediction(client: covey.Client) -> None:
    model = prepared(pre.OneHotEncoder(), linear_model.RidgeClassifier()).fit(MIXED, NAMED)
    deploy(client, "native-strict", model, MIXED)
    for rows in (MIXED[:1].assign(city="Lima"), MIXED[:1].assign(tries=np.nan)):
        with pytest.raises(ValueError, match=r"unknown categories|NaN"):
            model.predict(rows)
        with pytest.raises(covey.InvalidError, match="returns NaN"):
            client.predict("native-strict", rows)


def test_contributions_of_derived_columns_add_up_to_their_input(client: covey.Client) -> None:
    model = prepared(one_hot(), small(LGBMClassifier), sparse_threshold=0).fit(MIXED, BINARY)
    deploy(client, "native-explained", model, MIXED)
    derived = model.predict(MIXED, pred_contrib=True)
    names = [*model[0].get_feature_names_out(), "base"]
    expected = [derived[:, [source in name for name in names]].sum(axis=1) for source in [*MIXED, "base"]]
    actual = client.predict("native-explained", MIXED, explain=True).explanations.to_pandas()
    assert_allclose(actual, np.transpose(expected), atol=1e-12)


def test_forest_contributions_add_up_to_the_probabilities(client: covey.Client) -> None:
    model = fitted("forest")
    deploy(client, "native-shap", model, HOLES)
    actual = client.predict("native-shap", HOLES, explain=True).explanations.to_pandas().to_numpy()
    assert_allclose(actual.reshape(COUNT, 3, -1).sum(axis=2), model.predict_proba(HOLES), atol=1e-12)


def test_an_ensemble_is_not_explained_by_one_member(client: covey.Client) -> None:
    deploy(client, "native-unexplained", fitted("voting"), NUMBERS)
    with pytest.raises(covey.InvalidError, match="single tree model"):
        client.predict("native-unexplained", NUMBERS, explain=True)


def test_probes_have_sentinels_and_unscaled_thresholds() -> None:
    forest = small(ensemble.RandomForestRegressor, bootstrap=False)
    model = make_pipeline(SimpleImputer(missing_values=-7), pre.StandardScaler(), forest)
    model.fit([[10.0], [30.0]], [0, 1])
    assert native.probe_values(model, Signature((Input("x0"),))) == {0: [-7, 20]}
    assert native.probe_values(object(), Signature((Input("x0"),))) == {}


def test_an_unsupported_part_is_named() -> None:
    model = make_pipeline(pre.FunctionTransformer(np.cos), linear_model.Ridge()).fit([[1], [2]], [0, 1])
    with pytest.raises(native.UnsupportedError, match="FunctionTransformer with the function `cos`"):
        next(native.conversions(model, Signature((Input("x0"),))))

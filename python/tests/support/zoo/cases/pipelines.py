"""scikit-learn pipelines."""

from __future__ import annotations

from functools import partial
from typing import Any

import numpy as np
from sklearn import preprocessing
from sklearn.compose import make_column_selector, make_column_transformer
from sklearn.decomposition import PCA
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.feature_selection import SelectKBest
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.model_selection import KFold
from sklearn.pipeline import make_pipeline

from ..case import Case
from ..data import NUMBERS, SENTINEL, STRINGS
from .boosting import (
    cat_classifier,
    cat_regressor,
    lgb_classifier,
    lgb_regressor,
    xgb_classifier,
    xgb_regressor,
)
from .estimators import forest_classifier, hist_regressor

_one_hot = partial(preprocessing.OneHotEncoder, handle_unknown="ignore")
_ordinal = partial(preprocessing.OrdinalEncoder, handle_unknown="use_encoded_value", unknown_value=-1)


def standard(estimator: Any) -> Any:
    """Imputes and scales numbers, imputes and one-hot encodes strings, and drops the other columns."""
    numbers = make_pipeline(SimpleImputer(strategy="median"), preprocessing.StandardScaler())
    strings = make_pipeline(SimpleImputer(strategy="constant", fill_value="unknown"), _one_hot())
    return make_pipeline(make_column_transformer((numbers, NUMBERS), (strings, STRINGS)), estimator)


def _encoded(encoder: Any, estimator: Any, columns: Any = STRINGS, **options: Any) -> Any:
    return make_pipeline(
        make_column_transformer((encoder, columns), remainder="passthrough", **options), estimator
    )


def _catboost_frame() -> Any:
    imputer, estimator = SimpleImputer(strategy="most_frequent"), cat_classifier(cat_features=STRINGS)
    return _encoded(imputer, estimator, verbose_feature_names_out=False).set_output(transform="pandas")


PIPELINES = {
    "columns-xgb": Case(standard(xgb_classifier()), "mixed gaps", "0/1"),
    "columns-lgb": Case(standard(lgb_classifier()), "mixed gaps", "grades", has_example=False),
    "columns-cat": Case(standard(cat_regressor()), "mixed gaps", "price"),
    "columns-forest": Case(standard(forest_classifier()), "categorical", "churn/stay"),
    "columns-logistic": Case(standard(LogisticRegression()), "mixed gaps", "0/1"),
    # XGBoost treats the zeros of a sparse matrix as missing.
    "columns-sparse": Case(
        _encoded(_one_hot(), xgb_regressor(), [*STRINGS, "store"], sparse_threshold=1), "mixed gaps", "number"
    ),
    "columns-drop-first": Case(_encoded(_one_hot(drop="first"), lgb_regressor(), [0, 5]), "mixed", "number"),
    "columns-infrequent": Case(
        _encoded(_one_hot(handle_unknown="infrequent_if_exist", max_categories=4), xgb_classifier()),
        "mixed",
        "0/1/2",
    ),
    "columns-ordinal": Case(
        _encoded(_ordinal(encoded_missing_value=-2), lgb_classifier()), "mixed gaps", "1/2/3"
    ),
    "columns-selector": Case(
        _encoded(_ordinal(), hist_regressor(), make_column_selector(dtype_exclude="number")), "mixed", "price"
    ),
    "columns-target-encoder": Case(
        _encoded(preprocessing.TargetEncoder(cv=KFold(3)), xgb_classifier()), "mixed gaps", "0/1"
    ),
    "columns-headers": Case(_encoded(_one_hot(), xgb_classifier(), ["Home City"]), "mixed headers", "0/1"),
    "columns-pandas-output": Case(_catboost_frame(), "mixed gaps", "churn/stay"),
    "columns-logarithm": Case(
        _encoded(preprocessing.FunctionTransformer(np.log1p), lgb_regressor(), ["income"]), "gaps", "number"
    ),
    "columns-text": Case(_encoded(TfidfVectorizer(), LogisticRegression(), "note"), "notes", "0/1"),
    "missing-indicator": Case(
        make_pipeline(SimpleImputer(missing_values=SENTINEL, add_indicator=True), xgb_regressor()),
        "sentinel",
        "number",
    ),
    "scaled-float32": Case(make_pipeline(preprocessing.RobustScaler(), xgb_classifier()), "float32", "0/1"),
    "selected-features": Case(
        make_pipeline(preprocessing.MinMaxScaler(clip=True), SelectKBest(k=3), lgb_classifier()),
        "array",
        "0/1",
    ),
    "principal-components": Case(
        make_pipeline(preprocessing.StandardScaler(), PCA(2), LogisticRegression()), "numbers", "grades"
    ),
    "polynomial": Case(make_pipeline(preprocessing.PolynomialFeatures(), Ridge()), "small", "number"),
    "text": Case(
        make_pipeline(TfidfVectorizer(ngram_range=(1, 2)), LogisticRegression()), "text", "churn/stay"
    ),
}

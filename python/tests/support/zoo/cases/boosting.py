"""XGBoost, LightGBM and CatBoost models."""

from __future__ import annotations

from functools import partial
from typing import Any

import catboost
import lightgbm
import xgboost

from ..case import Case, validated
from ..data import SENTINEL, STRINGS

_XGB: dict[str, Any] = {"n_estimators": 8, "max_depth": 3, "n_jobs": 1}
_LGB: dict[str, Any] = {**_XGB, "verbose": -1, "min_child_samples": 5, "min_data_per_group": 5}
_CAT = {"iterations": 10, "depth": 3, "thread_count": 1, "verbose": 0, "allow_writing_files": False}
_OVERFIT: dict[str, Any] = {"learning_rate": 0.9, "early_stopping_rounds": 4}
_QUERIES = [row // 10 for row in range(300)]

xgb_classifier = partial(xgboost.XGBClassifier, **_XGB)
xgb_regressor = partial(xgboost.XGBRegressor, **_XGB)
lgb_classifier = partial(lightgbm.LGBMClassifier, **_LGB)
lgb_regressor = partial(lightgbm.LGBMRegressor, **_LGB)
cat_classifier = partial(catboost.CatBoostClassifier, **_CAT)
cat_regressor = partial(catboost.CatBoostRegressor, **_CAT)


def _xgb_booster(x: Any, y: Any) -> Any:
    """Unlike the estimators, an early-stopped Booster predicts with all of its trees."""
    training, validation = xgboost.DMatrix(x[:200], y[:200]), xgboost.DMatrix(x[200:], y[200:])
    options = {"objective": "binary:logistic", "eta": 0.9, "nthread": 1}
    return xgboost.train(
        options, training, 30, evals=[(validation, "v")], early_stopping_rounds=4, verbose_eval=False
    )


def _lgb_booster(x: Any, y: Any) -> Any:
    options = {"objective": "multiclass", "num_class": 3, "verbose": -1, "num_threads": 1}
    return lightgbm.train(options, lightgbm.Dataset(x, y), 5)


def _cat_threshold(x: Any, y: Any) -> Any:
    model = cat_classifier().fit(x, y)
    model.set_probability_threshold(0.3)
    return model


XGBOOST = {
    "xgb-early-stopping": Case(
        validated(xgb_classifier(n_estimators=30, **_OVERFIT), verbose=False), "gaps", "0/1"
    ),
    "xgb-sentinel": Case(xgb_classifier(missing=SENTINEL), "sentinel", "0/1", has_example=False),
    "xgb-zero-is-missing": Case(xgb_regressor(missing=0), "numbers", "number"),
    "xgb-softmax": Case(xgb_classifier(objective="multi:softmax"), "numbers", "0/1/2"),
    "xgb-categorical": Case(xgb_classifier(enable_categorical=True), "ascii categorical", "0/1"),
    "xgb-unicode-categories": Case(xgb_classifier(enable_categorical=True), "categorical", "0/1/2"),
    "xgb-headers": Case(xgb_classifier(scale_pos_weight=4), "headers", "boolean"),
    "xgb-poisson": Case(xgb_regressor(objective="count:poisson"), "array", "count", has_example=False),
    "xgb-gamma": Case(xgb_regressor(objective="reg:gamma"), "integers", "price"),
    "xgb-quantiles": Case(
        xgb_regressor(objective="reg:quantileerror", quantile_alpha=[0.1, 0.9]), "gaps", "price"
    ),
    "xgb-vector-leaves": Case(xgb_regressor(multi_strategy="multi_output_tree"), "float32", "two numbers"),
    "xgb-multilabel": Case(xgb_classifier(), "numbers", "multilabel"),
    "xgb-dart": Case(xgb_regressor(booster="dart", rate_drop=0.3), "nullable", "number"),
    "xgb-linear": Case(xgb_regressor(booster="gblinear", max_depth=None), "small", "number"),
    "xgb-forest": Case(xgboost.XGBRFClassifier(**_XGB), "gaps", "0/1"),
    "xgb-ranker": Case(partial(xgboost.XGBRanker(**_XGB).fit, qid=_QUERIES), "numbers", "0/1/2"),
    "xgb-booster": Case(_xgb_booster, "gaps", "0/1", call=lambda model, x: model.predict(xgboost.DMatrix(x))),
}

LIGHTGBM = {
    "lgb-early-stopping": Case(validated(lgb_classifier(n_estimators=30, **_OVERFIT)), "gaps", "0/1"),
    "lgb-classes-from-one": Case(lgb_classifier(), "numbers", "1/2/3"),
    "lgb-string-classes": Case(lgb_classifier(class_weight="balanced"), "nullable", "churn/stay"),
    "lgb-one-vs-all": Case(lgb_classifier(objective="multiclassova"), "array", "grades"),
    "lgb-categorical": Case(lgb_classifier(), "categorical", "boolean"),
    "lgb-integer-categorical": Case(lgb_regressor(), "integer categorical", "number"),
    "lgb-category-codes": Case(
        partial(lgb_regressor().fit, categorical_feature=["store"]), "integers", "price"
    ),
    "lgb-headers": Case(lgb_classifier(sigmoid=0.6), "headers", "-1/1"),
    "lgb-zero-is-missing": Case(lgb_regressor(zero_as_missing=True), "gaps", "number", has_example=False),
    "lgb-tweedie": Case(lgb_regressor(objective="tweedie"), "float32", "count"),
    "lgb-square-root": Case(lgb_regressor(reg_sqrt=True, boosting_type="dart"), "numbers", "price"),
    "lgb-linear-leaves": Case(lgb_regressor(linear_tree=True), "gaps", "number"),
    "lgb-forest": Case(
        lgb_classifier(boosting_type="rf", subsample=0.7, subsample_freq=1), "gaps", "0.0/1.0"
    ),
    "lgb-custom-objective": Case(
        lgb_regressor(objective=lambda y, p: (p - y, 0 * p + 1)), "numbers", "number"
    ),
    "lgb-ranker": Case(partial(lightgbm.LGBMRanker(**_LGB).fit, group=[10] * 30), "numbers", "0/1/2"),
    "lgb-booster": Case(_lgb_booster, "categorical", "0/1/2"),
}

CATBOOST = {
    "cat-early-stopping": Case(validated(cat_classifier(iterations=30, **_OVERFIT)), "gaps", "0/1"),
    "cat-strings": Case(cat_classifier(cat_features=STRINGS), "mixed", "churn/stay", has_example=False),
    "cat-combinations": Case(
        cat_classifier(cat_features=[*STRINGS, "store"], max_ctr_complexity=3, depth=5), "mixed", "0/1"
    ),
    "cat-integer-categories": Case(cat_regressor(cat_features=["store"]), "integers", "price"),
    "cat-boolean-category": Case(cat_regressor(cat_features=["member"]), "integers", "number"),
    "cat-pandas-categorical": Case(cat_classifier(cat_features=["store"]), "integer categorical", "boolean"),
    "cat-one-hot": Case(cat_classifier(cat_features=STRINGS, one_hot_max_size=10), "mixed", "grades"),
    "cat-one-vs-all": Case(cat_classifier(loss_function="MultiClassOneVsAll"), "array", "2/10/30"),
    "cat-poisson": Case(cat_regressor(loss_function="Poisson"), "numbers", "count"),
    "cat-tweedie": Case(cat_regressor(loss_function="Tweedie:variance_power=1.5"), "headers", "count"),
    "cat-multi-target": Case(cat_regressor(loss_function="MultiRMSE"), "float32", "two numbers"),
    "cat-uncertainty": Case(cat_regressor(loss_function="RMSEWithUncertainty"), "numbers", "number"),
    "cat-lossguide": Case(cat_regressor(grow_policy="Lossguide", nan_mode="Max"), "gaps", "number"),
    # Its labels disagree with its probabilities, so `log_model` warns unless a method is chosen.
    "cat-threshold": Case(_cat_threshold, "numbers", "0/1", method="predict"),
}

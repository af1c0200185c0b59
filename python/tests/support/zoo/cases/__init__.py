"""All cases, by family and name."""

from . import boosting, custom, estimators, pipelines, wrappers

FAMILIES = {
    "XGBoost": boosting.XGBOOST,
    "LightGBM": boosting.LIGHTGBM,
    "CatBoost": boosting.CATBOOST,
    "scikit-learn trees": estimators.TREES,
    "Other scikit-learn estimators": estimators.OTHERS,
    "Pipelines": pipelines.PIPELINES,
    "Search, calibration and ensembles": wrappers.WRAPPERS,
    "Custom code and ONNX": custom.CUSTOM,
}
CASES = {name: case for family in FAMILIES.values() for name, case in family.items()}

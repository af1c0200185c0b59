"""Trains models of LightGBM, XGBoost and CatBoost and writes each with rows and the library's own SHAP values.

Run it, then compare:

    python explained_models.py /tmp/explained
    COVEY_PARITY_DIR=/tmp/explained cargo test -p covey-formats --test integration explained:: -- --nocapture

`--small` writes the few small models of the repository. For each model there is its file and `NAME.explained.json` with the
columns, the margins of a row and the values: for each margin one per input, and the expected margin at the end. Numbers are words of
one text, so that NaN is there too. Needs lightgbm, xgboost 3, catboost, numpy and pandas.
"""

from __future__ import annotations

import argparse
import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import lightgbm as lgb
import numpy as np
import pandas as pd
import xgboost as xgb
from catboost import CatBoost, Pool

TOWNS = ["Oslo", "Rome", "Bern", "Lima", "Kyiv", "Graz", "York"]


@dataclass
class Case:
    """A model to train."""

    name: str
    params: dict[str, Any] = field(default_factory=dict)
    label: str = "number"
    rounds: int = 30
    rows: int = 800
    columns: int = 5
    categories: bool = False
    """Whether the last column has strings."""
    small: bool = False


def table(case: Case, random: np.random.Generator, count: int) -> pd.DataFrame:
    """Rows with numbers, of which some are missing, and maybe strings."""
    numbers = np.round(random.normal(size=(count, case.columns)), 3)
    numbers[random.random(numbers.shape) < 0.1] = np.nan
    rows = pd.DataFrame(numbers, columns=[f"x{index}" for index in range(case.columns)])
    if case.categories:
        rows["town"] = pd.Categorical(random.choice(TOWNS, count), categories=TOWNS)
    return rows


def labels(case: Case, rows: pd.DataFrame, random: np.random.Generator) -> np.ndarray:
    """Labels that depend on pairs of columns."""
    x0, x1 = rows["x0"].fillna(1.0), rows["x1"].fillna(-1.0)
    label = x0 + np.sin(3 * x1) + x0 * x1 * 0.5 + random.normal(scale=0.1, size=len(rows))
    if case.categories:
        label += rows["town"].cat.codes % 3 * np.sign(x0)
    if case.label == "truth":
        return (label > 0.3).astype(int).to_numpy()
    if case.label == "classes":
        return np.digitize(label, np.quantile(label, [0.3, 0.7]))
    if case.label == "count":
        return np.floor(np.exp(label / 3))
    return label.to_numpy()


class Lightgbm:
    """Models of LightGBM."""

    end = "txt"

    def cases(self) -> list[Case]:
        """All models."""
        forest = {"boosting": "rf", "bagging_freq": 1, "bagging_fraction": 0.6}
        grouped = {"min_data_per_group": 5, "cat_smooth": 1.0}
        return [
            Case("regression", small=True),
            Case("binary", {"objective": "binary"}, "truth"),
            Case("multiclass", {"objective": "multiclass", "num_class": 3}, "classes", 12, small=True),
            Case("poisson", {"objective": "poisson"}, "count"),
            Case("categories", grouped, categories=True, small=True),
            Case("one_hot", {"max_cat_to_onehot": 20, "min_data_per_group": 5}, categories=True),
            Case("zero_as_missing", {"zero_as_missing": True}),
            Case("never_missing", {"use_missing": False}),
            Case("forest", forest, small=True),
            Case("dart", {"boosting": "dart", "drop_rate": 0.3}, rounds=40),
            Case("goss", {"data_sample_strategy": "goss"}),
            Case("stumps", {"num_leaves": 2}, rounds=100),
            Case("deep", {"num_leaves": 400, "min_data_in_leaf": 1}, rows=4000, columns=20),
            Case("chain", {"num_leaves": 200, "min_data_in_leaf": 1, "max_bin": 4095}, columns=2, rows=3000),
            Case("wide", {"feature_fraction": 0.3}, columns=200),
        ]

    def train(self, case: Case, rows: pd.DataFrame, target: np.ndarray) -> lgb.Booster:
        """The trained model."""
        params = {"objective": "regression", "verbose": -1, "num_threads": 1, "num_leaves": 15, "min_data_in_leaf": 5}
        return lgb.train({**params, **case.params}, lgb.Dataset(rows, target), case.rounds)

    def explain(self, case: Case, model: lgb.Booster, rows: pd.DataFrame) -> np.ndarray:
        """The values. For a random forest the library explains the sum of the trees, but predicts their mean."""
        values = np.asarray(model.predict(rows, pred_contrib=True))
        return values / model.current_iteration() if case.params.get("boosting") == "rf" else values

    def save(self, model: lgb.Booster, path: Path) -> None:
        """Writes the model."""
        model.save_model(str(path))


class Xgboost:
    """Models of XGBoost."""

    end = "json"

    def cases(self) -> list[Case]:
        """All models."""
        squared = {"objective": "reg:squarederror"}
        forest = {"num_parallel_tree": 5, "subsample": 0.6, "colsample_bynode": 0.7}
        leafwise = {"grow_policy": "lossguide", "max_leaves": 200, "max_depth": 0}
        return [
            Case("regression", squared),
            Case("binary", {"objective": "binary:logistic"}, "truth", small=True),
            Case("multiclass", {"objective": "multi:softprob", "num_class": 3}, "classes", 12, small=True),
            Case("poisson", {"objective": "count:poisson"}, "count"),
            Case("categories", squared, categories=True, small=True),
            Case("one_hot", {**squared, "max_cat_to_onehot": 100}, categories=True),
            Case("dart", {**squared, "booster": "dart", "rate_drop": 0.3}, small=True),
            Case("parallel", {**squared, **forest}),
            Case("pruned", {**squared, "tree_method": "exact", "gamma": 5.0, "max_depth": 7}),
            Case("base", {"objective": "binary:logistic", "base_score": 0.2}, "truth"),
            Case("stumps", {**squared, "max_depth": 1}, rounds=100),
            Case("deep", {**squared, "max_depth": 12}, rows=4000, columns=20),
            Case("leafwise", {**squared, **leafwise}, rows=4000, columns=10),
        ]

    def train(self, case: Case, rows: pd.DataFrame, target: np.ndarray) -> xgb.Booster:
        """The trained model."""
        data = xgb.DMatrix(rows, target, enable_categorical=True)
        return xgb.train({"nthread": 1, "max_depth": 5, **case.params}, data, case.rounds)

    def explain(self, _: Case, model: xgb.Booster, rows: pd.DataFrame) -> np.ndarray:
        """The values."""
        return model.predict(xgb.DMatrix(rows, enable_categorical=True), pred_contribs=True)

    def save(self, model: xgb.Booster, path: Path) -> None:
        """Writes the model."""
        model.save_model(str(path))


class Catboost:
    """Models of CatBoost."""

    end = "json"

    def cases(self) -> list[Case]:
        """All models."""
        one_hot = {"one_hot_max_size": 40}
        return [
            Case("regression", small=True),
            Case("binary", {"loss_function": "Logloss"}, "truth"),
            Case("multiclass", {"loss_function": "MultiClass"}, "classes", 12),
            Case("one_hot", one_hot, categories=True),
            Case("categories", {"max_ctr_complexity": 1}, categories=True, small=True),
            Case("depthwise", {"grow_policy": "Depthwise"}),
            Case("lossguide", {"grow_policy": "Lossguide", **one_hot}, categories=True),
        ]

    def pool(self, rows: pd.DataFrame, target: np.ndarray | None = None) -> Pool:
        """The rows as the library wants them."""
        texts = [name for name in rows if not pd.api.types.is_numeric_dtype(rows[name])]
        return Pool(rows.astype(dict.fromkeys(texts, object)), target, cat_features=texts)

    def train(self, case: Case, rows: pd.DataFrame, target: np.ndarray) -> CatBoost:
        """The trained model."""
        params = {"loss_function": "RMSE", "depth": 5, "learning_rate": 0.2, "thread_count": 1, "random_seed": 7}
        params |= {"iterations": case.rounds, "allow_writing_files": False, "logging_level": "Silent", **case.params}
        return CatBoost(params).fit(self.pool(rows, target))

    def explain(self, _: Case, model: CatBoost, rows: pd.DataFrame) -> np.ndarray:
        """The values."""
        return model.get_feature_importance(self.pool(rows), type="ShapValues")

    def save(self, model: CatBoost, path: Path) -> None:
        """Writes the model."""
        model.save_model(str(path), format="json", pool=None)


def words(values: np.ndarray) -> str:
    """Numbers that read back to the same bits."""
    return " ".join(repr(float(value)) for value in np.asarray(values, dtype=float).ravel())


def column(name: str, values: pd.Series) -> dict[str, Any]:
    """A column as the test reads it."""
    if pd.api.types.is_numeric_dtype(values.dtype):
        return {"name": name, "numbers": words(values.to_numpy())}
    return {"name": name, "texts": values.astype(object).tolist()}


def write(library: Any, case: Case, folder: Path, count: int) -> None:
    """Trains one model and writes it with rows and their values."""
    random = np.random.default_rng(sum(case.name.encode()))
    rows = table(case, random, case.rows)
    model = library.train(case, rows, labels(case, rows, random))
    name = f"{type(library).__name__.lower()}-{case.name}"
    library.save(model, folder / f"{name}.{library.end}")
    test_rows = table(case, random, count)
    values = np.asarray(library.explain(case, model, test_rows)).reshape(count, -1, test_rows.shape[1] + 1)
    content = {
        "model": f"{name}.{library.end}",
        "columns": [column(name, test_rows[name]) for name in test_rows],
        "margins": values.shape[1],
        "values": words(values),
    }
    (folder / f"{name}.explained.json").write_text(json.dumps(content) + "\n", encoding="utf-8")


def main() -> None:
    """Writes all models."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--small", action="store_true", help="the models of the repository")
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    for library in (Lightgbm(), Xgboost(), Catboost()):
        cases = [case for case in library.cases() if case.small or not options.small]
        for case in cases:
            case.rounds = min(case.rounds, 4) if options.small else case.rounds
            write(library, case, options.folder, 10 if options.small else 200)
        print(f"{len(cases)} models of {type(library).__name__}")


if __name__ == "__main__":
    main()

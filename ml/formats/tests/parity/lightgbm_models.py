"""Trains LightGBM models and writes them with rows and the library's predictions.

Run it with LightGBM 2.0.12 or later, then compare:

    python lightgbm_models.py models/lightgbm-4.7.0
    COVEY_PARITY_DIR=$PWD/models cargo test -p covey-formats --test integration parity:: -- --nocapture

`--small` writes the few small models of the repository. For each model there is `NAME.txt`, as `save_model` writes it, and
`NAME.rows.json` with the columns, the raw scores and the answers. Numbers are words of one text, so that NaN and the infinities
are there too. Rows are made to be hard: thresholds of the model and their neighbours, zeros, NaN, infinities, unknown categories.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import lightgbm as lgb
import numpy as np
import pandas as pd

SPECIAL = [np.nan, 0.0, -0.0, 1e-35, -1e-35, 1e-36, -1e-36, 1.1e-35, -1.1e-35, np.inf, -np.inf, 1e300, -1e300, 1.0, -1.0, -0.5, 2.5]
VERSION = tuple(int(part) for part in re.findall(r"\d+", lgb.__version__)[:2])
QUIET = {"verbose": -1, "num_threads": 1, "seed": 7, "min_data_in_leaf": 5}

Data = "np.ndarray | pd.DataFrame"


@dataclass
class Case:
    """A model to train."""

    name: str
    params: dict[str, Any] = field(default_factory=dict)
    label: Callable[[np.ndarray, np.random.Generator], np.ndarray] | None = None
    rounds: int = 20
    rows: int = 600
    columns: int = 5
    missing: float = 0.0
    zeros: float = 0.0
    infinite: float = 0.0
    categories: int = 0
    """Cardinality of the last two columns, if any."""
    stride: int = 1
    """The distance from one category to the next."""
    small: bool = False
    since: tuple[int, int] = (0, 0)
    frame: Callable[[np.random.Generator, int], pd.DataFrame] | None = None
    declared: list[str] | str = "auto"
    finish: Callable[[lgb.Booster, np.ndarray, np.ndarray], lgb.Booster] | None = None
    save: dict[str, Any] = field(default_factory=dict)


def continuous(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """A label with steps, products and missing values in it."""
    clean = np.nan_to_num(x, nan=3.0, posinf=5.0, neginf=-5.0)
    y = clean[:, 0] + np.sin(3 * clean[:, 1]) + clean[:, 0] * clean[:, -1] * 0.3 + np.isnan(x[:, 1])
    return y + rng.normal(scale=0.1, size=len(x))


def positive(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Numbers above zero."""
    return np.exp(np.clip(continuous(x, rng) / 4, -3, 3)) + 0.1


def counts(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Integers from zero."""
    return rng.poisson(positive(x, rng)).astype(float)


def truth(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """0 or 1."""
    return (continuous(x, rng) > 0.3).astype(float)


def share(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Between 0 and 1."""
    return 1 / (1 + np.exp(-continuous(x, rng)))


def classes(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """One of four classes."""
    return np.digitize(continuous(x, rng), [-1.0, 0.0, 1.0]).astype(float)


def constant(x: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Nothing to learn."""
    return np.full(len(x), 2.5)


def mixed_frame(rng: np.random.Generator, rows: int) -> pd.DataFrame:
    """Categories of strings, numbers and booleans, with missing ones."""
    city = rng.choice(["Łódź", "Oslo", "São Paulo", "a b", "x=1", 'quote"', "none"], rows).astype(object)
    city[rng.random(rows) < 0.1] = None
    return pd.DataFrame(
        {
            "amount": rng.normal(size=rows),
            "city": pd.Categorical(city),
            "store": pd.Categorical(rng.choice([10, 20, 35, 70], rows)),
            "member": pd.Categorical(rng.choice([True, False], rows)),
            "rate": pd.Categorical(rng.choice([0.1, 0.25, -3.5], rows)),
        }
    )


def ordered_frame(rng: np.random.Generator, rows: int) -> pd.DataFrame:
    """A category with an order, which the library takes for a number."""
    size = pd.Categorical(rng.choice(["S", "M", "L", "XL"], rows), categories=["S", "M", "L", "XL"], ordered=True)
    return pd.DataFrame(
        {
            "amount": rng.normal(size=rows),
            "size": size,
            "colour": pd.Categorical(rng.choice(["red", "green", "blue"], rows)),
            "weight": rng.normal(size=rows),
        }
    )


def numbers_frame(rng: np.random.Generator, rows: int) -> pd.DataFrame:
    """No categories; `f32` and integers."""
    return pd.DataFrame(
        {
            "small": rng.normal(size=rows).astype(np.float32),
            "whole": rng.integers(-5, 5, rows),
            "plain name": rng.normal(size=rows),
        }
    )


def codes(frame: pd.DataFrame) -> np.ndarray:
    """The columns as numbers, only to make a label from them."""
    categorical = [isinstance(kind, pd.CategoricalDtype) for kind in frame.dtypes]
    columns = [frame[name].cat.codes if is_one else frame[name] for name, is_one in zip(frame.columns, categorical)]
    return np.column_stack([np.asarray(column, dtype=float) for column in columns])


def refit(model: lgb.Booster, x: np.ndarray, y: np.ndarray) -> lgb.Booster:
    """The same trees with leaves from other rows."""
    return model.refit(x[::2], y[::2], decay_rate=0.3)


def continued(model: lgb.Booster, x: np.ndarray, y: np.ndarray) -> lgb.Booster:
    """More trees on top."""
    return lgb.train({**QUIET, "objective": "regression", "num_leaves": 7}, lgb.Dataset(x, y), 5, init_model=model)


def squares(scores: np.ndarray, data: lgb.Dataset) -> tuple[np.ndarray, np.ndarray]:
    """An objective of the user: half the squared error."""
    return scores - data.get_label(), np.ones_like(scores)


def cases() -> list[Case]:
    """All models."""
    leaves = {"num_leaves": 15}
    plain = [
        Case("regression", {"objective": "regression"}, continuous, small=True),
        Case("regression_l1", {"objective": "regression_l1"}, continuous),
        Case("huber", {"objective": "huber"}, continuous),
        Case("fair", {"objective": "fair"}, continuous),
        Case("quantile", {"objective": "quantile", "alpha": 0.8}, continuous),
        Case("mape", {"objective": "mape"}, positive),
        Case("poisson", {"objective": "poisson"}, counts, small=True),
        Case("gamma", {"objective": "gamma"}, positive),
        Case("tweedie", {"objective": "tweedie", "tweedie_variance_power": 1.3}, counts),
        Case("binary", {"objective": "binary"}, truth, missing=0.2, small=True),
        Case("binary_sigmoid", {"objective": "binary", "sigmoid": 0.7}, truth),
        Case("binary_long_sigmoid", {"objective": "binary", "sigmoid": 2.3456789}, truth),
        Case("binary_tiny_sigmoid", {"objective": "binary", "sigmoid": 0.000012345}, truth),
        Case("cross_entropy", {"objective": "cross_entropy"}, share),
        Case("cross_entropy_lambda", {"objective": "cross_entropy_lambda"}, share, small=True),
        Case("lambdarank", {"objective": "lambdarank"}, classes),
        Case("rank_xendcg", {"objective": "rank_xendcg"}, classes, since=(3, 0)),
        Case("multiclass", {"objective": "multiclass", "num_class": 4}, classes, rounds=8, small=True),
        Case("multiclassova", {"objective": "multiclassova", "num_class": 4, "sigmoid": 1.7}, classes, rounds=8, small=True),
        Case("sqrt", {"objective": "regression", "reg_sqrt": True}, continuous, small=True),
        Case("sqrt_l1", {"objective": "regression_l1", "reg_sqrt": True}, continuous),
        Case("sqrt_fair", {"objective": "fair", "reg_sqrt": True}, continuous),
        Case("sqrt_quantile", {"objective": "quantile", "reg_sqrt": True}, continuous),
        Case("sqrt_huber", {"objective": "huber", "reg_sqrt": True}, continuous),
        Case("sqrt_mape", {"objective": "mape", "reg_sqrt": True}, positive),
        Case("custom", {"objective": squares}, continuous),
    ]
    missing = [
        Case("missing_nan", {"objective": "regression"}, continuous, missing=0.3, small=True),
        Case("missing_nan_infinite", {"objective": "regression"}, continuous, missing=0.3, infinite=0.1, small=True),
        Case("missing_never", {"objective": "regression", "use_missing": False}, continuous, missing=0.3, zeros=0.2),
        Case("missing_zero", {"objective": "regression", "zero_as_missing": True}, continuous, missing=0.1, zeros=0.4, small=True),
        Case("missing_zero_binary", {"objective": "binary", "zero_as_missing": True}, truth, zeros=0.5),
        Case("many_zeros", {"objective": "regression"}, continuous, zeros=0.6),
        Case("infinite", {"objective": "regression"}, continuous, infinite=0.2),
    ]
    grouped = {"objective": "regression", "min_data_per_group": 5, "cat_smooth": 1.0, "cat_l2": 1.0}
    categories = [
        Case("categories", grouped, continuous, categories=12, missing=0.1, small=True),
        Case("categories_one_hot", {**grouped, "max_cat_to_onehot": 20}, continuous, categories=12),
        Case("categories_many", {**grouped, "max_cat_threshold": 256}, continuous, categories=300, rows=4000),
        Case("categories_far_apart", grouped, continuous, categories=40, stride=9973, rows=2000),
        Case("categories_zero_missing", {**grouped, "zero_as_missing": True}, continuous, categories=9, zeros=0.3),
        Case("categories_never_missing", {**grouped, "use_missing": False}, continuous, categories=9, missing=0.3),
        Case("categories_binary", {**grouped, "objective": "binary"}, truth, categories=30),
        Case("categories_multiclass", {**grouped, "objective": "multiclass", "num_class": 4}, classes, categories=9, rounds=6),
    ]
    shapes = [
        Case("stumps", {"objective": "regression", "num_leaves": 2}, continuous, rounds=200),
        Case("deep", {"objective": "regression", "num_leaves": 500, "min_data_in_leaf": 1}, continuous, rows=5000, missing=0.1),
        Case("chain", {"objective": "binary", "num_leaves": 200, "min_data_in_leaf": 1, "max_bin": 4095}, truth, rows=3000, columns=2),
        Case("many_trees", {"objective": "regression", "num_leaves": 7, "learning_rate": 0.02}, continuous, rounds=1500),
        Case("one_column", {"objective": "regression", "num_leaves": 31}, continuous, columns=2),
        Case("wide", {"objective": "binary", "feature_fraction": 0.3}, truth, columns=300),
        Case("no_splits", {"objective": "regression"}, constant, small=True),
        Case("no_splits_binary", {"objective": "binary"}, lambda x, rng: np.arange(len(x)) % 2.0, columns=2, rows=12),
        Case("few_bins", {"objective": "regression", "max_bin": 5}, continuous, missing=0.2),
        Case("extra_trees", {"objective": "regression", "extra_trees": True}, continuous),
        Case("monotone", {"objective": "regression", "monotone_constraints": [1, 0, 0, 0, -1]}, continuous),
    ]
    linear = {"objective": "regression", "linear_tree": True, "linear_lambda": 0.1}
    linear_cases = [
        Case("linear", linear, continuous, since=(3, 2), small=True),
        Case("linear_missing", linear, continuous, missing=0.2, zeros=0.2, since=(3, 2)),
        Case("linear_binary", {**linear, "objective": "binary"}, truth, since=(3, 2)),
        Case("linear_multiclass", {**linear, "objective": "multiclass", "num_class": 4}, classes, rounds=5, since=(3, 2)),
        Case("linear_categories", {**grouped, **linear}, continuous, categories=9, missing=0.1, since=(3, 2)),
        Case("linear_no_splits", linear, constant, since=(3, 2)),
        Case("linear_dart", {**linear, "boosting": "dart"}, continuous, since=(3, 2)),
    ]
    forest = {"boosting": "rf", "bagging_freq": 1, "bagging_fraction": 0.6, "feature_fraction": 0.8}
    boosting = [
        Case("dart", {"objective": "regression", "boosting": "dart", "drop_rate": 0.3}, continuous, rounds=40, small=True),
        Case("dart_multiclass", {"objective": "multiclass", "num_class": 4, "boosting": "dart"}, classes, rounds=12),
        Case("goss", {"objective": "binary", "boosting": "goss"}, truth),
        Case("forest", {"objective": "regression", **forest}, continuous, small=True),
        Case("forest_binary", {"objective": "binary", **forest}, truth, missing=0.1),
        Case("forest_multiclass", {"objective": "multiclass", "num_class": 4, **forest}, classes, rounds=7),
        Case("refit", {"objective": "regression"}, continuous, finish=refit),
        Case("continued", {"objective": "regression"}, continuous, finish=continued),
        Case("first_rounds", {"objective": "regression"}, continuous, save={"num_iteration": 7}),
        Case("later_rounds", {"objective": "binary"}, truth, save={"start_iteration": 5, "num_iteration": 9}),
        Case("early_stopping", {"objective": "binary", "learning_rate": 0.5, "metric": "auc"}, truth, rounds=200),
        Case("early_stopping_all", {"objective": "binary", "learning_rate": 0.5, "metric": "auc"}, truth, rounds=60, save={"num_iteration": -1}),
    ]
    frames = [
        Case("pandas", grouped, continuous, frame=mixed_frame, small=True),
        Case("pandas_binary", {**grouped, "objective": "binary"}, truth, frame=mixed_frame),
        Case("pandas_ordered", grouped, continuous, frame=ordered_frame),
        Case("pandas_numbers", {"objective": "regression"}, continuous, frame=numbers_frame),
        Case("pandas_declared", grouped, continuous, frame=numbers_frame, declared=["whole"]),
    ]
    found = [*plain, *missing, *categories, *shapes, *linear_cases, *boosting, *frames]
    for case in found:
        case.params = {**QUIET, **leaves, **case.params}
    return [case for case in found if case.since <= VERSION]


def table(case: Case, rng: np.random.Generator) -> Data:
    """The rows to train on."""
    if case.frame:
        return case.frame(rng, case.rows)
    x = rng.normal(size=(case.rows, case.columns))
    for share_of, value in [(case.missing, np.nan), (case.zeros, 0.0), (case.infinite, np.inf), (case.infinite, -np.inf)]:
        x[rng.random(x.shape) < share_of] = value
    if case.categories:
        picked = rng.integers(0, case.categories, (case.rows, 2)) * case.stride
        x[:, -2:] = np.where(np.isnan(x[:, -2:]), np.nan, picked)
    return x


def train(case: Case, x: Data, rng: np.random.Generator) -> lgb.Booster:
    """The trained model."""
    numbers = codes(x) if isinstance(x, pd.DataFrame) else x
    y = case.label(numbers, rng)
    columns = [numbers.shape[1] - 2, numbers.shape[1] - 1] if case.categories else case.declared
    group = np.full(len(y) // 20, 20) if "rank" in str(case.params["objective"]) else None
    data = lgb.Dataset(x, y, group=group, categorical_feature=columns, free_raw_data=False)
    params, options = dict(case.params), {}
    if case.name.startswith("early_stopping"):
        numbers, y, data = numbers[::2], y[::2], lgb.Dataset(x[::2], y[::2])
        options["valid_sets"] = [lgb.Dataset(x[1::2], case.label(x, rng)[1::2], reference=data)]
        if VERSION < (3, 3):
            options["early_stopping_rounds"] = 5
        else:
            options["callbacks"] = [lgb.early_stopping(5, verbose=False)]
    if callable(params["objective"]) and VERSION < (4, 0):
        options["fobj"] = params.pop("objective")
    model = lgb.train(params, data, case.rounds, **options)
    return case.finish(model, numbers, y) if case.finish else model


def hard_values(text: str, column: int, rng: np.random.Generator, count: int) -> np.ndarray:
    """Thresholds of a column, their neighbours, special and ordinary numbers."""
    thresholds: list[float] = []
    for features, values in re.findall(r"split_feature=(.*)\n(?:.*\n)*?threshold=(.*)\n", text):
        pairs = zip(features.split(), values.split())
        thresholds += [float(value) for feature, value in pairs if int(feature) == column]
    near = np.array(thresholds or [0.5])
    picked = rng.choice(near, count)
    with np.errstate(over="ignore"):
        picked = rng.choice([picked, np.nextafter(picked, np.inf), np.nextafter(picked, -np.inf)])
        kinds = [picked, rng.normal(size=count), rng.choice(SPECIAL, count), rng.choice([*range(12), 9973.0, 3e9, -2.0], count)]
    return np.choose(rng.choice(4, count, p=[0.4, 0.3, 0.15, 0.15]), kinds)


def rows_for(case: Case, text: str, x: Data, rng: np.random.Generator, count: int) -> Data:
    """Test rows: half like the training data, half edge cases."""
    if not isinstance(x, pd.DataFrame):
        hard = np.column_stack([hard_values(text, column, rng, count) for column in range(x.shape[1])])
        keep = rng.random(hard.shape) < 0.5
        return np.where(keep, x[rng.integers(0, len(x), count)], hard)
    rows = x.iloc[rng.integers(0, len(x), count)].reset_index(drop=True)
    for column, name in enumerate(x.columns):
        if not isinstance(x[name].dtype, pd.CategoricalDtype):
            hard = hard_values(text, column, rng, count)
            rows[name] = np.where(rng.random(count) < 0.5, rows[name].astype(float), hard)
            continue
        # Unknown and missing categories, and another order of the known ones.
        known = list(x[name].cat.categories)
        if all(isinstance(category, str) for category in known):
            values = [*known[::-1], "unknown", None]
        else:
            values = [*known[::-1], *([] if isinstance(known[0], (bool, np.bool_)) else [99]), None]
        picked = [values[index] for index in rng.integers(0, len(values), count)]
        rows[name] = pd.Categorical(picked, categories=values[:-1], ordered=bool(x[name].cat.ordered))
    return rows


def words(values: np.ndarray) -> str:
    """Numbers that read back to the same bits."""
    return " ".join(repr(float(value)) for value in np.asarray(values, dtype=float).ravel())


def columns_of(rows: Data) -> list[dict[str, Any]]:
    """The columns as the test reads them."""
    if not isinstance(rows, pd.DataFrame):
        return [{"name": f"Column_{index}", "numbers": words(column)} for index, column in enumerate(rows.T)]
    found = []
    for name in rows.columns:
        values = [None if pd.isna(value) else value for value in rows[name].tolist()]
        if any(isinstance(value, str) for value in values):
            found.append({"name": name, "texts": values})
        else:
            found.append({"name": name, "numbers": words(np.array([np.nan if value is None else value for value in values]))})
    return found


def write(case: Case, folder: Path, count: int) -> None:
    """Trains one model and writes it with rows and predictions."""
    rng = np.random.default_rng(sum(case.name.encode()))
    x = table(case, rng)
    path = folder / f"{case.name}.txt"
    train(case, x, rng).save_model(str(path), **case.save)
    model = lgb.Booster(model_file=str(path))
    rows = rows_for(case, path.read_text(encoding="utf-8"), x, rng, count)
    known = {
        "columns": columns_of(rows),
        "raw": words(model.predict(rows, raw_score=True)),
        "answers": words(model.predict(rows)),
    }
    (folder / f"{case.name}.rows.json").write_text(json.dumps(known, ensure_ascii=False), encoding="utf-8")


def main() -> int:
    """Writes all models."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--small", action="store_true", help="the models of the repository")
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    written = 0
    for case in cases():
        if options.small and not case.small:
            continue
        if options.small:
            case.params["num_leaves"] = min(case.params["num_leaves"], 6)
            case.rounds = min(case.rounds, 6)
        try:
            write(case, options.folder, 60 if options.small else 1000)
        except (lgb.basic.LightGBMError, AttributeError, TypeError) as error:
            if VERSION >= (2, 3):
                raise
            print(f"{case.name} is too new for this version: {error}")
            (options.folder / f"{case.name}.txt").unlink(missing_ok=True)
            continue
        written += 1
    print(f"{written} models of LightGBM {lgb.__version__} in {options.folder}")
    return 0


if __name__ == "__main__":
    sys.exit(main())

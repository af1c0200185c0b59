"""Train XGBoost models and write each with input rows and the library's predictions.

    python xgboost_models.py FOLDER [--small]

`xgboost.rs` beside this script reads the folder `xgboost-VERSION` in the one that COVEY_PARITY_DIR names. `--small` writes what is
committed of a version. Every version from 1.0 on can write into the same folder; models that it cannot train are left out, and it says
which.
"""

from __future__ import annotations

import argparse
import json
import sys
import warnings
from pathlib import Path
from typing import Any, Callable, Dict, List, NamedTuple, Optional, Set, Tuple

import numpy as np
import pandas as pd
import xgboost as xgb

VERSION: Tuple[int, ...] = tuple(int(part) for part in xgb.__version__.split(".")[:2])
# Committed fixtures for versions before 3.2.
OLD: Dict[Tuple[int, ...], Set[str]] = {
    (1, 0): {"binary-logitraw", "dart"},
    (1, 7): {"binary-logistic", "stopped"},
    (2, 1): {"dart", "vector-leaves"},
}
LOGISTIC = {"binary:logistic", "binary:logitraw", "binary:hinge"}


class Case(NamedTuple):
    """The fixture data for a model."""

    booster: Any
    columns: List[List[Any]]
    margins: np.ndarray
    answers: np.ndarray


def single(value: float) -> float:
    """The shortest decimal of a single number, which reads back as the same."""
    short = float(str(np.float32(value)))
    assert np.float32(short) == np.float32(value) or np.isnan(value)
    return short


def column(values: Any) -> List[Any]:
    """A column as JSON: numbers, or strings; null where missing."""
    if not pd.api.types.is_numeric_dtype(pd.Series(values).dtype):
        return [None if pd.isna(value) else str(value) for value in values]
    return [None if np.isnan(value) else float(value) for value in np.asarray(values, dtype=float)]


def rows(generator: np.random.RandomState, count: int, width: int, missing: float = 0.0) -> np.ndarray:
    """Numbers of several kinds: normal, rounded so that many equal a threshold, and large."""
    values = np.round(generator.normal(size=(count, width)), 4)
    values[:, 1::3] = np.round(values[:, 1::3], 1)
    values[:, 2::3] = np.round(np.exp(values[:, 2::3] * 3.0), 2)
    values[generator.uniform(size=values.shape) < missing] = np.nan
    return values


def signal(values: np.ndarray) -> np.ndarray:
    """The signal from which labels are derived."""
    known = np.nan_to_num(values, nan=0.7)
    return known[:, 0] * 1.5 + np.sin(known[:, 1] * 2.0) + 0.4 * np.log1p(np.abs(known[:, 2])) * np.sign(known[:, 0])


def labels(objective: str, values: np.ndarray, generator: np.random.RandomState, classes: int) -> np.ndarray:
    """Labels that the objective accepts."""
    raw = signal(values) + generator.normal(size=len(values)) * 0.5
    if objective in LOGISTIC:
        return (raw > 0.8).astype(float)
    if objective.startswith("multi:"):
        return np.digitize(raw, np.quantile(raw, np.linspace(0, 1, classes + 1)[1:-1])).astype(float)
    if objective == "reg:logistic":
        return 1.0 / (1.0 + np.exp(-raw))
    if objective == "rank:map":
        return (raw > 0.5).astype(float)
    if objective.startswith("rank:"):
        return np.clip(np.round(raw + 1.0), 0, 4)
    if objective in {"count:poisson", "reg:tweedie"}:
        return np.round(np.exp(raw * 0.6))
    if objective in {"reg:gamma", "survival:cox", "survival:aft"}:
        return np.exp(raw * 0.5) + 0.1
    if objective == "reg:squaredlogerror":
        return np.exp(raw * 0.3)
    return raw * 3.0 + 10.0


class Trainer:
    """Trains models and writes them to a directory."""

    def __init__(self, folder: Path, small: bool) -> None:
        self.folder = folder
        self.small = small
        self.count = 0
        self.skipped: List[str] = []

    def write(self, name: str, train: Callable[[], Case], kept: bool = False, binary: bool = False) -> None:
        """Trains a model and writes it, unless only the small set is wanted and it is not in it."""
        if self.small and (not kept if VERSION >= (3, 2) else name not in OLD.get(VERSION, set())):
            return
        name = f"{VERSION[0]}.{VERSION[1]}-{name}"
        try:
            case = train()
        except (xgb.core.XGBoostError, TypeError, ValueError, AttributeError, KeyError) as error:
            self.skipped.append(f"{name}: {str(error).strip().splitlines()[0][:90]}")
            return
        file = f"{name}.ubj" if binary and VERSION >= (1, 6) else f"{name}.json"
        case.booster.save_model(str(self.folder / file))
        margins = np.asarray(case.margins, dtype=np.float32).reshape(len(case.columns[0]), -1)
        predictions = np.asarray(case.answers, dtype=np.float32).reshape(margins.shape)
        content = {
            "model": file,
            "columns": case.columns,
            "width": margins.shape[1],
            "margins": [single(value) for value in margins.ravel()],
            "answers": [single(value) for value in predictions.ravel()],
        }
        (self.folder / f"{name}.case").write_text(json.dumps(content, separators=(",", ":")) + "\n")
        self.count += 1


def predict_rows(booster: Any, values: np.ndarray, classes: int, types: Optional[List[str]] = None) -> Case:
    """The predictions of `Booster.predict`. For `multi:softmax` the class is a row of zeros with a one."""
    matrix = xgb.DMatrix(values, feature_types=types) if types else xgb.DMatrix(values)
    margins = booster.predict(matrix, output_margin=True)
    predictions = booster.predict(matrix)
    if predictions.ndim < margins.ndim:
        predictions = np.eye(classes)[predictions.astype(int)]
    return Case(booster, [column(values[:, index]) for index in range(values.shape[1])], margins, predictions)


def native(
    objective: str,
    seed: int,
    missing: float = 0.0,
    classes: int = 0,
    rounds: int = 20,
    shape: Tuple[int, int] = (400, 6),
    asked: int = 200,
    **parameters: Any,
) -> Callable[[], Case]:
    """A model of `xgboost.train`."""

    def train() -> Case:
        generator = np.random.RandomState(seed)
        values = rows(generator, shape[0], shape[1], missing)
        target = labels(objective, values, generator, classes)
        matrix = xgb.DMatrix(values, label=target)
        if objective == "survival:aft":
            matrix = xgb.DMatrix(values)
            matrix.set_float_info("label_lower_bound", target)
            matrix.set_float_info("label_upper_bound", target * 1.5)
        if objective.startswith("rank:"):
            matrix.set_group([20] * (shape[0] // 20))
        settings: Dict[str, Any] = {"objective": objective, "max_depth": 4, "eta": 0.3, "nthread": 1, "seed": seed}
        if classes:
            settings["num_class"] = classes
        settings.update(parameters)
        booster = xgb.train(settings, matrix, num_boost_round=rounds)
        return predict_rows(booster, rows(generator, asked, shape[1], missing), classes)

    return train


def several_targets(seed: int, asked: int, **parameters: Any) -> Callable[[], Case]:
    """A model with three targets."""

    def train() -> Case:
        if "multi_strategy" in parameters and VERSION < (2, 0):
            raise ValueError("leaves have one output")
        generator = np.random.RandomState(seed)
        values = rows(generator, 400, 5, 0.05)
        target = np.stack([signal(values) * scale + generator.normal(size=400) * 0.2 for scale in (1.0, -2.0, 5.0)], axis=1)
        if parameters.get("objective", "").startswith("binary"):
            target = (target > 0.0).astype(float)
        booster = xgb.train({"max_depth": 4, "nthread": 1, **parameters}, xgb.DMatrix(values, label=target), 12)
        return predict_rows(booster, rows(generator, asked, 5, 0.05), 0)

    return train


def coded(seed: int, asked: int, categories: int, **parameters: Any) -> Callable[[], Case]:
    """A model with categories that are given as their codes; some rows have codes that training never saw."""

    def train() -> Case:
        generator = np.random.RandomState(seed)

        def table(count: int, maximum: int) -> np.ndarray:
            values = rows(generator, count, 3, 0.05)
            codes = generator.randint(0, maximum, size=(count, 2)).astype(float)
            codes[generator.uniform(size=codes.shape) < 0.05] = np.nan
            return np.concatenate([values, codes], axis=1)

        values, types = table(600, categories), ["float", "float", "float", "c", "c"]
        weights = generator.normal(size=categories) * 2.0
        target = np.nan_to_num(values[:, 0]) + weights[np.nan_to_num(values[:, 3]).astype(int)] * np.sign(np.nan_to_num(values[:, 4]) - 1.5)
        matrix = xgb.DMatrix(values, label=target, feature_types=types, enable_categorical=True)
        settings = {"tree_method": "hist", "max_depth": 5, "nthread": 1, **parameters}
        if VERSION < (2, 0):
            settings["tree_method"] = "approx"
        booster = xgb.train(settings, matrix, num_boost_round=12)
        test_rows = table(asked, categories + 5)
        matrix = xgb.DMatrix(test_rows, feature_types=types, enable_categorical=True)
        columns = [column(test_rows[:, index]) for index in range(5)]
        return Case(booster, columns, booster.predict(matrix, output_margin=True), booster.predict(matrix))

    return train


def named(seed: int, asked: int, shuffled: bool, **parameters: Any) -> Callable[[], Case]:
    """A model of pandas categories, whose names are in the file since 3.1. Before 3.4, names that are not ASCII are corrupted there.

    With `shuffled`, the rows to answer have their categories in another order.
    """
    towns = ["Paris", "Rome", 'a "b"', "Oslo", "Bonn"]

    def train() -> Case:
        if VERSION < (3, 1):
            raise ValueError("the file has no names of categories")
        generator = np.random.RandomState(seed)

        def table(count: int, order: List[str]) -> pd.DataFrame:
            frame = pd.DataFrame({"x": np.round(generator.normal(size=count), 4)})
            frame["town"] = pd.Categorical(generator.choice(towns, count), categories=order)
            frame["floor"] = pd.Categorical(generator.choice([-1, 0, 2, 7], count), categories=[-1, 0, 2, 7])
            frame.loc[generator.uniform(size=count) < 0.1, "town"] = None
            return frame

        frame = table(500, towns)
        effect = {town: index for index, town in enumerate(towns)}
        target = frame["x"] + frame["town"].map(effect).astype(float).fillna(2.5) * (frame["floor"].astype(float) - 1.0)
        model = xgb.XGBRegressor(n_estimators=10, max_depth=4, enable_categorical=True, n_jobs=1, **parameters)
        model.fit(frame, target)
        frame = table(asked, towns[::-1] if shuffled else towns)
        matrix = xgb.DMatrix(frame, enable_categorical=True)
        booster = model.get_booster()
        columns = [column(frame[name].astype(float) if name == "floor" else frame[name]) for name in frame]
        return Case(model, columns, booster.predict(matrix, output_margin=True), booster.predict(matrix))

    return train


def stopped(seed: int, asked: int, estimator: str, classes: int, **parameters: Any) -> Callable[[], Case]:
    """An early-stopped scikit-learn API model, which predicts with the best iteration."""

    def train() -> Case:
        generator = np.random.RandomState(seed)
        values = rows(generator, 400, 5, 0.05)
        objective = "reg:squarederror" if classes == 0 else "multi:softprob" if classes > 2 else "binary:logistic"
        target = labels(objective, values, generator, classes)
        stop = {"early_stopping_rounds": 3}
        settings = {"n_estimators": 80, "learning_rate": 0.7, "n_jobs": 1, "max_depth": 3, **parameters}
        evaluated = {"eval_set": [(values[300:], target[300:])], "verbose": False}
        kind = getattr(xgb, estimator)
        if VERSION >= (1, 6):
            model = kind(**settings, **stop).fit(values[:300], target[:300], **evaluated)
        else:
            model = kind(**settings).fit(values[:300], target[:300], **evaluated, **stop)
        test_rows = rows(generator, asked, 5, 0.05)
        margins = model.predict(test_rows, output_margin=True)
        predictions = margins if classes == 0 else model.predict_proba(test_rows)
        if classes == 2:
            predictions = predictions[:, 1]
        assert model.best_iteration + 1 < settings["n_estimators"], "it did not stop"
        return Case(model, [column(test_rows[:, index]) for index in range(5)], margins, predictions)

    return train


def objectives(trainer: Trainer, asked: int) -> None:
    """One model for each objective, and more for the common ones."""
    plain = [
        "reg:squarederror",
        "reg:squaredlogerror",
        "reg:pseudohubererror",
        "reg:absoluteerror",
        "reg:logistic",
        "reg:gamma",
        "reg:tweedie",
        "count:poisson",
        "survival:cox",
        "survival:aft",
        "rank:pairwise",
        "rank:ndcg",
        "rank:map",
        "binary:logistic",
        "binary:logitraw",
        "binary:hinge",
    ]
    small = {"reg:squarederror", "count:poisson", "binary:logistic", "survival:aft"}
    for seed, objective in enumerate(plain):
        name = objective.replace(":", "-")
        cache = objective in small
        rounds = 6 if trainer.small else 25
        trainer.write(name, native(objective, seed, rounds=rounds, asked=asked), cache, binary=objective == "survival:aft")
        trainer.write(f"{name}-missing", native(objective, seed + 100, 0.2, rounds=15, asked=asked), binary=seed % 2 == 0)
    for classes in (2, 3, 7):
        for objective in ("multi:softprob", "multi:softmax"):
            name = f"{objective.replace(':', '-')}-{classes}"
            rounds = 3 if trainer.small else 12
            trainer.write(name, native(objective, classes, 0.05, classes, rounds, asked=asked), kept=classes == 3)
    quantiles = {"quantile_alpha": [0.1, 0.5, 0.9], "tree_method": "hist"}
    trainer.write("reg-quantileerror", native("reg:quantileerror", 50, 0.1, asked=asked, **quantiles))


def shapes(trainer: Trainer, asked: int) -> None:
    """Boosters, depths, sizes and start values."""
    logistic, squared = "binary:logistic", "reg:squarederror"
    dart = {"booster": "dart", "rate_drop": 0.3}
    trainer.write("dart", native(squared, 60, 0.1, rounds=8 if trainer.small else 40, asked=asked, **dart), kept=True)
    trainer.write("dart-forest", native(logistic, 61, 0.1, asked=asked, normalize_type="forest", **dart))
    trainer.write("dart-classes", native("multi:softprob", 62, 0.1, 4, asked=asked, **dart), binary=True)
    forest = {"num_parallel_tree": 5, "subsample": 0.6, "colsample_bynode": 0.7}
    trainer.write("parallel", native(logistic, 63, 0.1, rounds=2 if trainer.small else 6, asked=asked, **forest), kept=True)
    trainer.write("parallel-classes", native("multi:softprob", 64, 0.1, 3, 4, asked=asked, **forest))
    trainer.write("stumps", native(logistic, 65, rounds=200, asked=asked, max_depth=1))
    trainer.write("one-round", native(squared, 66, rounds=1, asked=asked))
    trainer.write("single-leaf", native(squared, 67, rounds=3, asked=asked, gamma=1e9), kept=True)
    trainer.write("deep", native(squared, 68, 0.05, rounds=40, shape=(4000, 12), asked=1000, max_depth=14))
    wide = {"tree_method": "hist", "grow_policy": "lossguide", "max_leaves": 255, "max_depth": 0}
    trainer.write("leafwise", native(logistic, 69, 0.05, rounds=60, shape=(6000, 10), asked=1000, **wide), binary=True)
    trainer.write("many-rounds", native(logistic, 70, rounds=1500, asked=asked, max_depth=3, eta=0.02))
    linear = {"booster": "gblinear", "updater": "coord_descent"}
    trainer.write("linear", native(logistic, 74, 0.1, rounds=5, asked=asked, **linear), kept=True)
    trainer.write("linear-classes", native("multi:softprob", 75, 0.1, 3, rounds=5, asked=asked, **linear), binary=True)
    for score in (0.02, 0.3, 0.999):
        trainer.write(f"base-{score}", native(logistic, 71, rounds=5, asked=asked, base_score=score))
    trainer.write("base-poisson", native("count:poisson", 72, rounds=5, asked=asked, base_score=3.7))
    trainer.write("pruned", native(squared, 73, rounds=10, asked=asked, tree_method="exact", gamma=30.0, max_depth=7))
    for seed in range(8):
        many = native(logistic, 200 + seed, 0.1, rounds=30, asked=3000, eta=0.5, max_depth=6)
        trainer.write(f"rows-{seed}", many, binary=seed % 2 == 0)


def kinds(trainer: Trainer, asked: int) -> None:
    """Targets, categories and early stopping."""
    trainer.write("targets", several_targets(80, asked, objective="reg:squarederror"))
    trainer.write("targets-logistic", several_targets(81, asked, objective="binary:logistic"))
    vector = {"multi_strategy": "multi_output_tree", "tree_method": "hist"}
    trainer.write("vector-leaves", several_targets(82, asked, **vector), kept=True, binary=True)
    trainer.write("vector-leaf", several_targets(83, asked, gamma=1e9, **vector))
    trainer.write("codes", coded(84, asked, 12), kept=True)
    trainer.write("codes-one-hot", coded(85, asked, 12, max_cat_to_onehot=100), binary=True)
    trainer.write("codes-many", coded(86, asked, 300, max_cat_threshold=200), binary=True)
    trainer.write("names", named(87, asked, True), kept=True)
    trainer.write("names-one-hot", named(88, asked, False, max_cat_to_onehot=100), binary=True)
    trainer.write("stopped", stopped(90, asked, "XGBClassifier", 2), kept=True)
    trainer.write("stopped-classes", stopped(91, asked, "XGBClassifier", 4, num_parallel_tree=2), binary=True)
    trainer.write("stopped-numbers", stopped(92, asked, "XGBRegressor", 0))


def main() -> None:
    """Writes the set."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--small", action="store_true")
    arguments = parser.parse_args()
    warnings.filterwarnings("ignore")
    arguments.folder.mkdir(parents=True, exist_ok=True)
    trainer = Trainer(arguments.folder, arguments.small)
    test_row_count = 25 if arguments.small else 300
    for part in (objectives, shapes, kinds):
        part(trainer, test_row_count)
    print(f"xgboost {xgb.__version__}: {trainer.count} models in {arguments.folder}")
    for line in trainer.skipped:
        print(f"  without {line}", file=sys.stderr)


if __name__ == "__main__":
    main()

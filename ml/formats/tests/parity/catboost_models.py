"""Trains CatBoost models of every kind and writes them down with rows and the library's predictions.

For each model NAME there are two files in the folder: `NAME.json`, the model as the library saves it, and `NAME.rows.json`
with the columns of some rows, the sums of the leaves (`raw`) and the answers. `catboost.rs` beside this script reads such a folder:

    python ml/formats/tests/parity/catboost_models.py models/catboost-1.2.10
    COVEY_PARITY_DIR=$PWD/models cargo test -p covey-formats --test integration parity:: -- --nocapture

`--small` writes the few small models that are in the repository. Needs catboost 1.2.10, numpy and pandas.
"""

import argparse
import json
import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pandas as pd
from catboost import CatBoost, Pool, sum_models

NUMBERS = ["height", "weight", "missing"]
CATEGORIES = ["colour", "city", "size"]
SEED = 20


@dataclass(frozen=True)
class Case:
    """One model: its loss function, label, columns and training options."""

    name: str
    loss: str = "RMSE"
    label: Callable[[pd.DataFrame], Any] = lambda rows: number(rows)
    columns: list[str] = field(default_factory=lambda: NUMBERS)
    options: dict[str, Any] = field(default_factory=dict)
    change: Callable[[CatBoost, Pool], CatBoost] = lambda model, pool: model
    small: bool = False
    grouped: bool = False


def make_rows(count: int, seed: int) -> pd.DataFrame:
    """Rows with numbers, of which some are missing, and categories: low- and high-cardinality strings, and integers."""
    random = np.random.default_rng(seed)
    cities = ["Bern", "Zürich", "Łódź", "", "a much longer name of a city than any other city has, to fill 64 bytes"]
    cities += [f"place {index}" for index in range(30)]
    rows = pd.DataFrame(
        {
            "height": random.normal(size=count),
            "weight": np.exp(random.normal(size=count) * 3),
            "missing": np.where(random.random(count) < 0.2, np.nan, random.normal(size=count)),
            "colour": random.choice(["red", "green", "blue", "grey"], count),
            "city": random.choice(cities, count),
            "size": random.integers(-3, 12, count),
        }
    )
    return rows


def number(rows: pd.DataFrame) -> np.ndarray:
    """A label that depends on all columns, and on pairs of them."""
    random = np.random.default_rng(SEED + len(rows))
    city = rows["city"].map(len) % 5
    pair = (rows["colour"] == "red") ^ (city > 2)
    label = rows["height"] + np.log(rows["weight"]) / 3 + rows["missing"].fillna(1.5) * (rows["size"] > 4)
    return (label + city / 2 + pair * 2 + random.normal(size=len(rows)) / 4).to_numpy()


def positive(rows: pd.DataFrame) -> np.ndarray:
    """A label above zero."""
    return np.abs(number(rows)) + 0.1


def truth(rows: pd.DataFrame) -> np.ndarray:
    """A label of two classes."""
    return (number(rows) > 1.0).astype(int)


def named(rows: pd.DataFrame) -> np.ndarray:
    """A label of three classes with names."""
    return np.array(["low", "middle", "top"])[np.digitize(number(rows), [0.5, 2.0])]


def several(rows: pd.DataFrame) -> np.ndarray:
    """Three labels."""
    label = number(rows)
    return np.column_stack([label, -label / 2, np.sin(label)])


def gaps(rows: pd.DataFrame) -> np.ndarray:
    """Classes 1, 2 and 4."""
    return np.array([1, 2, 4])[np.digitize(number(rows), [0.5, 2.0])]


def scaled(model: CatBoost, _: Pool) -> CatBoost:
    """The same trees with another scale and bias."""
    model.set_scale_and_bias(0.3, 0.7)
    return model


def summed(model: CatBoost, pool: Pool) -> CatBoost:
    """The weighted sum with a second model."""
    other = CatBoost({**model.get_params(), "random_seed": 5, "iterations": 7}).fit(pool)
    return sum_models([model, other], weights=[0.25, 1.5])


def unneeded(model: CatBoost, _: Pool) -> CatBoost:
    """Without the features that no tree needs."""
    model.drop_unused_features()
    return model


def renamed(old: str, new: str) -> Callable[[CatBoost, Pool], CatBoost]:
    """With another type of CTR of the same arithmetic, which only training on a GPU makes."""

    def change(model: CatBoost, _: Pool) -> CatBoost:
        with TemporaryDirectory() as directory:
            path = Path(directory) / "model.json"
            model.save_model(str(path), format="json")
            path.write_text(path.read_text().replace(old, new))
            return CatBoost().load_model(str(path), format="json")

    return change


def ranked(loss: str, label: Callable[[pd.DataFrame], Any] = truth) -> Case:
    """A model that ranks rows."""
    return Case(loss.split(":")[0].lower(), loss, label, grouped=True)


def cases() -> list[Case]:
    """All models."""
    both = NUMBERS + CATEGORIES
    one_hot = {"one_hot_max_size": 40}
    deep_pairs = {"max_ctr_complexity": 4, "model_size_reg": 0, "iterations": 30}
    return [
        Case("rmse", small=True),
        Case("mae", "MAE"),
        Case("quantile", "Quantile:alpha=0.8"),
        Case("multi_quantile", "MultiQuantile:alpha=0.1,0.5,0.9", columns=both),
        Case("expectile", "Expectile:alpha=0.3"),
        Case("log_lin_quantile", "LogLinQuantile", positive),
        Case("mape", "MAPE", positive),
        Case("huber", "Huber:delta=1.5"),
        Case("log_cosh", "LogCosh"),
        Case("lq", "Lq:q=3"),
        Case("rmspe", "RMSPE", positive),
        Case("poisson", "Poisson", positive, small=True),
        Case("tweedie", "Tweedie:variance_power=1.3", positive),
        Case("cox", "Cox", positive),
        Case("uncertainty", "RMSEWithUncertainty", small=True),
        Case("survival", "SurvivalAft", lambda rows: np.column_stack([positive(rows), positive(rows) + 1]), both),
        Case("multi_rmse", "MultiRMSE", several, both, one_hot),
        Case("logloss", "Logloss", truth, both, small=True),
        Case("cross_entropy", "CrossEntropy", lambda rows: 1 / (1 + np.exp(-number(rows)))),
        Case("focal", "Focal:focal_alpha=0.4;focal_gamma=2", truth),
        Case("multi_class", "MultiClass", named, both, small=True),
        Case("one_vs_all", "MultiClassOneVsAll", named, both),
        Case("multi_logloss", "MultiLogloss", lambda rows: (several(rows) > 0.4).astype(int), both, one_hot),
        Case("multi_cross_entropy", "MultiCrossEntropy", lambda rows: 1 / (1 + np.exp(-several(rows)))),
        Case("unseen_classes", "MultiClass", gaps, options={"classes_count": 6}, small=True),
        Case("unseen_one_vs_all", "MultiClassOneVsAll", gaps, options={"classes_count": 6}),
        *[ranked(loss) for loss in ["YetiRank", "YetiRankPairwise", "PairLogit", "PairLogitPairwise"]],
        *[ranked(loss) for loss in ["QueryRMSE", "QuerySoftMax", "StochasticFilter", "LambdaMart"]],
        ranked("StochasticRank:metric=DCG"),
        ranked("GroupQuantile:alpha=0.3", number),
        Case("missing_first", columns=["missing"], options={"nan_mode": "Min"}),
        Case("missing_last", columns=["missing", "city"], options={"nan_mode": "Max"}, small=True),
        Case("never_missing", label=lambda rows: rows["weight"], columns=["height", "weight"]),
        Case("deep", options={"depth": 11, "iterations": 6}),
        Case("flat", options={"depth": 1, "iterations": 80}),
        Case("many_borders", options={"border_count": 2000, "iterations": 900, "learning_rate": 0.4}),
        Case("depthwise", options={"grow_policy": "Depthwise", "depth": 3}, small=True),
        Case("lossguide", options={"grow_policy": "Lossguide", "max_leaves": 40, "depth": 30}),
        Case("depthwise_categories", "Logloss", truth, both, {"grow_policy": "Depthwise", **one_hot}),
        Case("lossguide_categories", "MultiClass", named, both, {"grow_policy": "Lossguide", "max_leaves": 7}, small=True),
        Case("one_hot", columns=both, options=one_hot, small=True),
        Case("only_categories", columns=CATEGORIES),
        Case("one_category", "Logloss", truth, ["city"]),
        Case("combinations", columns=both, options={"max_ctr_complexity": 3, "model_size_reg": 0}, small=True),
        Case("combinations_missing_last", columns=both, options={**deep_pairs, "nan_mode": "Max"}),
        Case("combinations_one_hot", "Logloss", truth, both, {**deep_pairs, "one_hot_max_size": 4}),
        Case("ctr_borders", columns=both, options={"simple_ctr": ["Borders:TargetBorderCount=4:Prior=0.3"]}),
        Case("ctr_buckets", columns=both, options={"simple_ctr": ["Buckets:TargetBorderCount=3"]}, small=True),
        Case("ctr_mean", columns=both, options={"simple_ctr": ["BinarizedTargetMeanValue:TargetBorderCount=5"]}),
        Case("ctr_counter", columns=both, options={"simple_ctr": ["Counter"], "counter_calc_method": "Full"}),
        Case(
            "ctr_frequency",
            columns=CATEGORIES,
            options={"simple_ctr": ["Counter"], "combinations_ctr": ["Counter"]},
            change=renamed("Counter", "FeatureFreq"),
        ),
        Case(
            "ctr_float_mean",
            columns=CATEGORIES,
            options={"simple_ctr": ["BinarizedTargetMeanValue"], "combinations_ctr": ["BinarizedTargetMeanValue"]},
            change=renamed("BinarizedTargetMeanValue", "FloatTargetMeanValue"),
        ),
        Case("ordered", "Logloss", truth, both, {"boosting_type": "Ordered"}),
        Case("langevin", options={"langevin": True, "diffusion_temperature": 100}),
        Case("scaled", columns=both, change=scaled),
        Case("summed", "Logloss", truth, both, change=summed),
        Case("unneeded", label=lambda rows: rows["missing"].fillna(0), options={"iterations": 1}, change=unneeded),
    ]


def on_borders(rows: pd.DataFrame, model: dict[str, Any], seed: int) -> pd.DataFrame:
    """Inserts values at and next to the model's split borders, and unseen categories."""
    random = np.random.default_rng(seed)
    rows = rows.copy()
    for feature in model["features_info"].get("float_features", []):
        borders = np.array(feature["borders"] or [0.0])
        column = rows.columns[feature["flat_feature_index"]]
        at = rows.index[random.random(len(rows)) < 0.4]
        values = random.choice(borders, len(at))
        adjacent = np.nextafter(values.astype(np.float32), np.float32(np.inf)).astype(float)
        # The last of these is nearer to the border than to the next `f32`, so it counts as the border.
        choices = np.stack([values, adjacent, values + (adjacent - values) * 0.3, np.full(len(at), np.nan)])
        rows.loc[at, column] = choices[random.integers(0, 4, len(at)), np.arange(len(at))]
    for column in [column for column in CATEGORIES if column in rows]:
        at = rows.index[random.random(len(rows)) < 0.1]
        rows.loc[at, column] = 4711 if column == "size" else "nobody has seen this"
    return rows


def answers(model: CatBoost, pool: Pool, loss: str) -> np.ndarray:
    """The library's default prediction for this loss function."""
    name = loss.split(":")[0]
    if name in ("Logloss", "CrossEntropy", "Focal"):
        return model.predict(pool, prediction_type="Probability")[:, 1]
    if name.startswith(("MultiClass", "MultiLogloss", "MultiCrossEntropy")):
        return model.predict(pool, prediction_type="Probability")
    kinds = {"Poisson": "Exponent", "Tweedie": "Exponent", "RMSEWithUncertainty": "RMSEWithUncertainty"}
    return model.predict(pool, prediction_type=kinds.get(name, "RawFormulaVal"))


def plain(values: Any) -> list[Any]:
    """Numbers for JSON; those that are not finite become null."""
    return [None if isinstance(value, float) and not math.isfinite(value) else value for value in values]


def write(case: Case, folder: Path, seen: Counter[str]) -> None:
    """Trains the model and writes its two files."""
    count = 300 if case.small else 1500
    rows = make_rows(count, SEED)
    categories = [column for column in CATEGORIES if column in case.columns]
    groups = np.arange(count) // 10 if case.grouped else None
    pool = Pool(rows[case.columns], case.label(rows), cat_features=categories, group_id=groups)
    options = {"iterations": 6 if case.small else 40, "depth": 4, "learning_rate": 0.3, "random_seed": SEED}
    options |= {"loss_function": case.loss, "thread_count": 1, "verbose": False, "allow_writing_files": False}
    if case.small:
        options["border_count"] = 30
    model = case.change(CatBoost(options | case.options).fit(pool), pool)
    path = folder / f"{case.name}.json"
    model.save_model(str(path), format="json")
    saved = json.loads(path.read_text())
    for ctr in saved["features_info"].get("ctrs", []):
        seen.update([ctr["ctr_type"], *(element["combination_element"] for element in ctr["elements"])])

    test_rows = on_borders(make_rows(60 if case.small else 400, SEED + 1)[case.columns], saved, SEED)
    pool = Pool(test_rows, cat_features=categories)
    raw = model.predict(pool, prediction_type="RawFormulaVal")
    columns = [{"name": name, "values": plain(test_rows[name].tolist())} for name in case.columns]
    content = {
        "loss": case.loss,
        "columns": columns,
        "raw": [plain(row) for row in raw.reshape(len(test_rows), -1).tolist()],
        "answers": [plain(row) for row in answers(model, pool, case.loss).reshape(len(test_rows), -1).tolist()],
    }
    (folder / f"{case.name}.rows.json").write_text(json.dumps(content, ensure_ascii=False) + "\n")


def main() -> None:
    """Writes all models, and reports which categorical statistics they use."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--small", action="store_true", help="only the models that are in the repository")
    arguments = parser.parse_args()
    arguments.folder.mkdir(parents=True, exist_ok=True)
    seen: Counter[str] = Counter()
    chosen = [case for case in cases() if case.small or not arguments.small]
    for case in chosen:
        write(case, arguments.folder, seen)
    print(f"{len(chosen)} models; parts of their CTRs: {dict(seen)}")


if __name__ == "__main__":
    main()

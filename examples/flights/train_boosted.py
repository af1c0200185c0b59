"""Trains an XGBoost and a LightGBM model on a training set that Covey has built.

    pip install lightgbm==4.7.0 pandas==3.1.2 pyarrow==26.0.1 xgboost-cpu==3.2.0
    covey dataset download flight_delay@1 --to flight_delay.parquet
    python3 examples/flights/train_boosted.py flight_delay.parquet

The models in `models` come from this script and the training set of `covey demo`. With these versions it
writes the same bytes again.
"""

import argparse
from pathlib import Path

import lightgbm
import pandas as pd
import xgboost

LABEL = "late"
# Training set columns that identify the flight and are not features.
ID_COLUMNS = ["flight_id", "scheduled_departure"]
ROUNDS = 60
LEAVES = 8
LEARNING_RATE = 0.1
SEED = 2013


def features(rows: pd.DataFrame) -> pd.DataFrame:
    """Features of the `flight_delay` service; strings are categories, whose names the models keep."""
    columns = rows.drop(columns=[LABEL, *ID_COLUMNS])
    texts = [name for name in columns if not pd.api.types.is_numeric_dtype(columns[name])]
    return columns.astype({name: "category" if name in texts else "float64" for name in columns})


def with_xgboost(inputs: pd.DataFrame, labels: pd.Series, to: Path) -> None:
    """One thread, so that sums of floats have one order."""
    parameters = {
        "objective": "binary:logistic",
        "grow_policy": "lossguide",
        "max_depth": 0,
        "max_leaves": LEAVES,
        "learning_rate": LEARNING_RATE,
        "min_child_weight": 60,
        "seed": SEED,
        "nthread": 1,
    }
    xgboost.train(parameters, xgboost.DMatrix(inputs, labels, enable_categorical=True), ROUNDS).save_model(to)


def with_lightgbm(inputs: pd.DataFrame, labels: pd.Series, to: Path) -> None:
    """On the numbers alone, so that servers without string support can serve the model, too: `covey bench serving`."""
    parameters = {
        "objective": "binary",
        "num_leaves": LEAVES,
        "learning_rate": LEARNING_RATE,
        "min_data_in_leaf": 500,
        "seed": SEED,
        "num_threads": 1,
        "deterministic": True,
        "force_row_wise": True,
        "verbose": -1,
    }
    numbers = inputs.select_dtypes("number")
    lightgbm.train(parameters, lightgbm.Dataset(numbers, labels), ROUNDS).save_model(to)


def main() -> None:
    """Reads the command line and writes both models."""
    options = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    options.add_argument("dataset", type=Path, help="the file that `covey dataset download` has written")
    models = Path(__file__).with_name("models")
    options.add_argument("--to", type=Path, default=models, help="the folder for the models")
    chosen = options.parse_args()
    rows = pd.read_parquet(chosen.dataset)
    inputs, labels = features(rows), rows[LABEL].astype("int8")
    chosen.to.mkdir(parents=True, exist_ok=True)
    with_xgboost(inputs, labels, chosen.to / "xgboost.ubj")
    with_lightgbm(inputs, labels, chosen.to / "lightgbm.txt")


if __name__ == "__main__":
    main()

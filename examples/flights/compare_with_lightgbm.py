#!/usr/bin/env python3
"""Compares the demo's boosted trees with LightGBM's, trained on the same rows with the same parameters.

Run it as `compare_with_sklearn.py`, with `lightgbm` installed, too. It prints the area under the ROC curve
of each month that the demo served, and what both gain over the logistic regression of the demo. It ends
with 1 when the mean of Covey's trees is more than --within below LightGBM's.
"""

import argparse
import json
import pathlib
import sys
import tempfile

import lightgbm
import pandas as pd
from compare_with_sklearn import LABEL, MOMENT, features, fetched, served
from sklearn.metrics import roc_auc_score

SERVICE = "flight_delay"
# Those of `flight-delay-boosted-first` in training.yaml, with Covey's defaults where LightGBM has others.
PARAMETERS = {
    "n_estimators": 100,
    "num_leaves": 31,
    "learning_rate": 0.1,
    "min_child_weight": 1,
    "reg_lambda": 1,
}


def auc_by_month(binary: str) -> pd.Series:
    """Trains LightGBM on January to March, and scores the features of each later month as they were served."""
    with tempfile.TemporaryDirectory() as directory:
        learned, after = fetched(binary, f"{SERVICE}@1", directory), served(binary, SERVICE, directory)
    names = features(binary, SERVICE)

    def inputs(rows: pd.DataFrame) -> pd.DataFrame:
        is_number = pd.api.types.is_numeric_dtype
        return rows[names].astype({name: "float64" if is_number(rows[name]) else "category" for name in names})

    fitted = lightgbm.LGBMClassifier(**PARAMETERS, verbose=-1).fit(inputs(learned), learned[LABEL])
    after["score"] = fitted.predict_proba(inputs(after))[:, 1]
    months = after.groupby((after[MOMENT] - pd.Timedelta(hours=5)).dt.month)
    return pd.Series({str(month): roc_auc_score(rows[LABEL], rows["score"]) for month, rows in months})


def main() -> None:
    """Reads the command line, prints the table, and reports whether Covey's trees are as good."""
    options = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    options.add_argument("--covey", default="covey", help="the binary")
    options.add_argument("--report", default="covey-demo/report.json", help="what the demo has written")
    options.add_argument("--within", type=float, default=0.001, help="the largest shortfall that passes")
    chosen = options.parse_args()
    report = json.loads(pathlib.Path(chosen.report).read_text(encoding="utf-8"))
    table = pd.DataFrame({"logistic": report["auc_by_month_no_retrain"], "covey": report["auc_by_month_boosted"]})
    table["lightgbm"] = auc_by_month(chosen.covey)
    means = table.mean()
    table.loc["mean"], table.loc["gain"] = means, means - means["logistic"]
    print(table.to_string(float_format="{:.4f}".format))
    if means["covey"] < means["lightgbm"] - chosen.within:
        sys.exit(f"Covey's trees are more than {chosen.within} below LightGBM's")


if __name__ == "__main__":
    main()

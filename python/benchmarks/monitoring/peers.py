"""Runs Evidently or NannyML at default settings on one fold, in the library's own environment.

Usage: python -m monitoring.peers LIBRARY DIRECTORY

Reads `reference.parquet` and `windows.parquet`. Writes the share of flagged columns per fault and day to
`LIBRARY.parquet`, and NannyML's AUC estimates to `cbpe.parquet`.
"""

from __future__ import annotations

import os
import sys
import warnings
from collections.abc import Callable
from pathlib import Path

import pandas as pd

# Whether a column is flagged on each day of some rows, in order.
Detector = Callable[[pd.DataFrame], list[bool]]
DAILY = {"timestamp_column_name": "ts", "chunk_period": "D"}


def evidently(reference: pd.DataFrame, name: str) -> Detector:
    """Calls the test that a report selects, without the cost of rendering a report for each day."""
    from evidently.legacy.calculations.stattests import get_stattest
    from evidently.legacy.core import ColumnType

    kind = ColumnType.Categorical if reference[name].dtype == "category" else ColumnType.Numerical
    expected = reference[name].dropna().sort_values()
    test = get_stattest(expected, expected, kind, None)

    def detect(rows: pd.DataFrame) -> list[bool]:
        days = (values.dropna() for _, values in rows.groupby("day")[name])
        return [day.empty or bool(test(expected, day, kind, None).drifted) for day in days]

    return detect


def nannyml(reference: pd.DataFrame, name: str) -> Detector:
    """Runs the univariate drift and missing value calculators with daily chunks."""
    from nannyml import MissingValuesCalculator, UnivariateDriftCalculator

    calculators = [
        it(column_names=[name], **DAILY).fit(reference[[name, "ts"]])
        for it in (UnivariateDriftCalculator, MissingValuesCalculator)
    ]

    def detect(rows: pd.DataFrame) -> list[bool]:
        # A calculator appends to its earlier results.
        drift, missing = (
            it.calculate(rows[[name, "ts"]]).to_df()[name].tail(rows["day"].nunique()) for it in calculators
        )
        return list(drift["jensen_shannon"]["alert"].to_numpy(bool) | missing["alert"].to_numpy(bool))

    return detect


def cbpe(reference: pd.DataFrame, rows: pd.DataFrame) -> pd.DataFrame:
    """NannyML's confidence-based estimate of each day's AUC."""
    from nannyml import CBPE

    estimator = CBPE(
        metrics=["roc_auc"],
        y_pred_proba="score",
        y_true="label",
        problem_type="classification_binary",
        **DAILY,
    )
    estimator.fit(reference[["ts", "label"]].astype({"label": int}).assign(score=reference["held_out_score"]))
    found = estimator.estimate(rows[["ts", "score"]]).filter(period="analysis").to_df()["roc_auc"]
    names = {"value": "auc", "lower_confidence_boundary": "lower", "upper_confidence_boundary": "upper"}
    return pd.DataFrame(found[list(names)]).rename(columns=names).assign(day=rows["day"].unique())


def main() -> None:
    """Scores all columns of the unchanged days, and then only those that a fault changed."""
    os.environ.update(NML_DISABLE_USAGE_LOGGING="1", DO_NOT_TRACK="1")
    warnings.simplefilter("ignore")
    library, directory = sys.argv[1], Path(sys.argv[2])
    reference, windows = (pd.read_parquet(directory / f"{it}.parquet") for it in ("reference", "windows"))
    names = reference.columns.drop(["entity", "ts", "day", "label", "held_out_score"])
    detectors = {it: {"evidently": evidently, "nannyml": nannyml}[library](reference, it) for it in names}
    unchanged = windows[windows["fault"] == "none"]
    usual = pd.DataFrame({it: detectors[it](unchanged) for it in names}, index=unchanged["day"].unique())
    shares = {}
    for fault, rows in windows.groupby("fault"):
        flags = usual.loc[rows["day"].unique()].copy()
        if fault != "none":
            flags["score"] = detectors["score"](rows)
            for name, days in rows.groupby("broken"):
                flags.loc[days["day"].unique(), str(name)] = detectors[str(name)](days)
        shares[fault] = flags.mean(axis=1)
    result = pd.concat(shares, names=["fault", "day"]).reset_index(name="share")
    result.to_parquet(directory / f"{library}.parquet")
    if library == "nannyml":
        cbpe(reference, unchanged).to_parquet(directory / "cbpe.parquet")


if __name__ == "__main__":
    main()

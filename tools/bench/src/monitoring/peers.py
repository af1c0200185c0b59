"""Scores windows with Evidently or NannyML at default settings, for `covey bench monitoring`.

Usage: python peers.py LIBRARY DIRECTORY

DIRECTORY/jobs.json lists the jobs. Their files hold little-endian doubles. DIRECTORY/LIBRARY.json receives,
for each job and window, the statistic (larger means more drift) and whether the library reports drift.
"""

import json
import os
import sys
import warnings
from pathlib import Path

import numpy as np
import pandas as pd

Scores = list[tuple[float, bool]]


def read(path: Path, kind: str) -> pd.Series:
    """Reads a column. Categories get the names that Covey sees."""
    values = np.fromfile(path, dtype="<f8")
    if kind == "category":
        codes = values.astype(np.int64)
        return pd.Series(np.array([f"m{code}" for code in range(codes.max() + 1)], dtype=object)[codes])
    return pd.Series(values.astype(np.int64) if kind == "flag" else values)


def evidently(reference: pd.Series, current: pd.Series, rows: int, kind: str) -> Scores:
    """Calls the test that a report selects, without the cost of rendering a report for each window."""
    from evidently.legacy.calculations.stattests import get_stattest
    from evidently.legacy.core import ColumnType

    column_type = ColumnType.Numerical if kind == "number" else ColumnType.Categorical
    windows = [current.iloc[start : start + rows] for start in range(0, len(current), rows)]
    test = get_stattest(reference, windows[0], column_type, None)
    if test.name not in ("wasserstein", "jensenshannon"):
        raise ValueError(f"expected a distance, but Evidently selected {test.name}")
    results = [test(reference, window, column_type, None) for window in windows]
    return [(float(result.drift_score), bool(result.drifted)) for result in results]


def nannyml(reference: pd.Series, current: pd.Series, rows: int, kind: str) -> Scores:
    """Runs the univariate drift calculator with one chunk per window."""
    from nannyml import UnivariateDriftCalculator

    calculator = UnivariateDriftCalculator(
        column_names=["x"], treat_as_categorical=[] if kind == "number" else ["x"], chunk_size=rows
    )
    calculator.fit(reference.to_frame("x"))
    result = calculator.calculate(current.to_frame("x")).filter(period="analysis").to_df()
    scores = result["x"]["jensen_shannon"]
    return [
        (float(value), bool(alert)) for value, alert in zip(scores["value"], scores["alert"], strict=True)
    ]


def main() -> None:
    """Runs all jobs."""
    os.environ.update(NML_DISABLE_USAGE_LOGGING="1", DO_NOT_TRACK="1")
    warnings.simplefilter("ignore")
    library, directory = sys.argv[1], Path(sys.argv[2])
    score = {"evidently": evidently, "nannyml": nannyml}[library]
    results = []
    for job in json.loads((directory / "jobs.json").read_text()):
        reference, current = (read(directory / job[name], job["kind"]) for name in ("reference", "windows"))
        results.append(score(reference, current, job["rows"], job["kind"]))
    (directory / f"{library}.json").write_text(json.dumps(results, allow_nan=False))


if __name__ == "__main__":
    main()

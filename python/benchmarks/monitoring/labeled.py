"""Rollout decisions and AUC estimates, which `ml/examples/monitoring.rs` computes with the node's code."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from sklearn.metrics import roc_auc_score

from .rates import rate, ratio
from .scenarios import AUC_LOSS_LIMIT, ROLLOUT_DAYS_MAX, ROLLOUT_DAYS_MIN, Fold

# The days since a rollout's start at which it is checked. Each is 10% more than the last.
LOOKS = np.geomspace(0.5, ROLLOUT_DAYS_MAX, 43)
# The default of a rollout's `labels_min`.
LABELS_MIN = 200
CALIBRATION_DAYS = 14


def rollout_rates(driver: Path, rows: pd.DataFrame, trials: pd.DataFrame) -> dict[str, Any]:
    """The outcomes per kind of candidate, and each model's AUC over the whole period."""
    days = (rows["day"] + rows["ts"].dt.hour / 24).to_numpy()
    plans = []
    for trial in trials.to_dict("records"):
        start, *ends = np.unique(days.searchsorted(trial["day"] + np.append(0, LOOKS))).tolist()
        plans.append({**trial, "start": start, "ends": [it for it in ends if it - start >= LABELS_MIN]})
    models = sorted({*trials["baseline"], *trials["candidate"]})
    request = {"rows": _rows(rows, models), "limit": AUC_LOSS_LIMIT, "days_min": ROLLOUT_DAYS_MIN}
    found = trials.join(_run(driver, {"rollouts": {**request, "trials": plans}}))
    found["days"] = days[found["end"] - 1] - found["day"]
    results: dict[str, Any] = {"auc": {it: roc_auc_score(rows["label"], rows[it]) for it in models}}
    for kind, each in found.set_index("day").groupby("kind"):
        results[str(kind)] = {
            "promotion_rate": rate(each["outcome"] == "pass", ROLLOUT_DAYS_MAX),
            "rollback_rate": rate(each["outcome"] == "fail", ROLLOUT_DAYS_MAX),
            "days_p50": each["days"].median(),
        }
    return results


def estimates(driver: Path, fold: Fold) -> pd.DataFrame:
    """Each day's estimated `auc` with its bounds, its `measured` AUC, and that of the `reference`."""
    days = dict(list(fold.held_out.groupby("day")))
    windows = [it["score"].tolist() for it in days.values()]
    found = _run(
        driver, {"estimates": {"rows": _rows(fold.reference, ["held_out_score"]), "windows": windows}}
    )
    return found.assign(
        day=fold.held_out["day"].unique(),
        measured=[roc_auc_score(it["label"], it["score"]) for it in days.values()],
        reference=roc_auc_score(fold.reference["label"], fold.reference["held_out_score"]),
    )


def next_week_coverage(driver: Path, rows: pd.DataFrame) -> dict[str, Any]:
    """Intervals for each week and its days, calibrated on all or a tenth of the two weeks before it."""
    parts = []
    for start in range(rows["day"].min() + CALIBRATION_DAYS, rows["day"].max() - 5, 7):
        earlier = rows[rows["day"].between(start - CALIBRATION_DAYS, start - 1)]
        week = rows[rows["day"].between(start, start + 6)]
        windows = [week, *(it for _, it in week.groupby("day") if it["label"].nunique() > 1)]
        measured = pd.Series([roc_auc_score(it["label"], it["champion"]) for it in windows])
        for name, sample in {"all": earlier, "tenth": earlier.sample(frac=0.1, random_state=start)}.items():
            labeled = _rows(sample.rename(columns={"champion": "held_out_score"}), ["held_out_score"])
            request = {"rows": labeled, "windows": [it["champion"].tolist() for it in windows]}
            found = _run(driver, {"estimates": request})
            found["key"] = [f"week_{name}"] + [f"day_{name}"] * (len(windows) - 1)
            parts.append(found.assign(start=start, covered=measured.between(found["lower"], found["upper"])))
    return {
        str(key): {"coverage": rate(it["covered"], 1), "interval_width": (it["upper"] - it["lower"]).mean()}
        for key, it in pd.concat(parts).set_index("start").groupby("key")
    }


def estimate_errors(covey: pd.DataFrame, nannyml: pd.DataFrame) -> dict[str, Any]:
    """Mean absolute errors. A day without an estimate gets the reference's AUC instead."""
    covey = covey.set_index("day").dropna(subset="measured")
    measured, errors = covey["measured"], {}
    results: dict[str, Any] = {"reference_auc_error": rate((covey["reference"] - measured).abs())}
    for name, found in {"covey": covey, "nannyml": nannyml.set_index("day").loc[covey.index]}.items():
        errors[name] = (found["auc"].fillna(covey["reference"]) - measured).abs()
        results[name] = {
            "error": rate(errors[name]),
            "coverage": rate(measured.between(found["lower"], found["upper"])),
            "interval_width": (found["upper"] - found["lower"]).mean(),
            "days_without_estimate": int(found["auc"].isna().sum()),
        }
    return {**results, "error_ratio": ratio(errors["covey"], errors["nannyml"])}


def _rows(rows: pd.DataFrame, models: Iterable[str]) -> dict[str, Any]:
    return {
        "labels": rows["label"].tolist(),
        # 0 means that a row has no entity.
        "entities": (pd.factorize(rows["entity"])[0] + 1).tolist(),
        "times": rows["ts"].dt.as_unit("us").astype("int64").tolist(),
        "scores": {it: rows[it].tolist() for it in models},
    }


def _run(driver: Path, request: dict[str, Any]) -> pd.DataFrame:
    output = subprocess.check_output([driver], input=json.dumps(request), text=True)  # noqa: S603 (the caller's own)
    return pd.DataFrame(json.loads(output))

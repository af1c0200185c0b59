"""Drift alerts from a node, which imports the model and replays the days through a default daily monitor."""

from __future__ import annotations

import warnings
from collections.abc import Iterable
from typing import Any

import pandas as pd

import covey

from .rates import rate
from .scenarios import FAULTS, Fold


def windows(fold: Fold, faults: Iterable[str]) -> pd.DataFrame:
    """The held-out rows once per `fault`, which is `none` for the unchanged ones."""
    unchanged = fold.held_out.assign(fault="none", broken="")
    return pd.concat([unchanged, *(fold.with_fault(it).assign(fault=it) for it in faults)], ignore_index=True)


def replay(client: covey.Client, name: str, fold: Fold, rows: pd.DataFrame) -> pd.DataFrame:
    """Whether each fault and day has an `alert`, and whether it is reported as a `pipeline_fault`."""
    inputs: list[str] = fold.model.feature_name()

    def requests(frame: pd.DataFrame) -> pd.DataFrame:
        return frame[["entity", *inputs]].assign(event_time=frame["ts"].dt.tz_localize("UTC"))

    types = {it: "string" if rows[it].dtype == "category" else "float64" for it in inputs}
    # The inputs come with the request, so that faults can be planted. The view only declares the join key.
    client.apply(
        covey.Entity(name, {"entity": "string"}),
        covey.FeatureView(name, name, {"unused": "float64"}),
        covey.FeatureService(name, views=[name], request=types),
    )
    example = requests(fold.reference)
    client.log_model(
        fold.model,
        name=name,
        alias="live",
        service=name,
        example=example[inputs],
        event_times=example["event_time"],
    )
    client.apply(covey.Deployment(name=name, model=name, alias="live"))
    monitor, results = covey.Monitor(name=name, deployment=name, window="1d"), []
    for _, each in rows.groupby("fault"):
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", f"feature `{name}__unused` is null")
            client.build_dataset(name, requests(each), service=name, progress=False)
        found = client.replay_drift(monitor, dataset=name).to_pandas()
        found["is_fault"] = found["fault"].fillna("").astype(bool)
        verdicts = found.groupby("window").agg(
            alert=("window_drifted", "any"), pipeline_fault=("is_fault", "any"), status=("status", "first")
        )
        days = each.groupby(requests(each)["event_time"].dt.floor("D"))[["fault", "day", "broken"]].first()
        results.append(days.join(verdicts.loc[days.index]))
    return pd.concat(results, ignore_index=True)


def alert_rates(days: pd.DataFrame, alerts: pd.Series) -> dict[str, Any]:
    """The share of days with an alert: unchanged, with any fault that has a target, and per fault."""
    days = days.assign(alert=alerts).set_index("day")
    rates = {fault: rate(each["alert"]) for fault, each in days.groupby("fault")}
    return {
        "false_alarm_rate": rates.pop("none"),
        "alert_rate": rate(days["alert"][days["fault"].isin(FAULTS)]),
        "faults": rates,
    }

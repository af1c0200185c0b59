"""Measures drift alerts, rollout decisions and AUC estimates on real traffic, with Evidently and NannyML.

Usage: python -m monitoring --driver FILE --peers DIRECTORY --output FILE. Exits with 1 if a target is missed.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import pandas as pd
from measured_node import running

from . import alerts, labeled, scenarios
from .rates import Rate
from .scenarios import FAULTS, SMALL_FAULTS, SPLITS, WORSE, Fold, Split
from .traffic import DATASETS

LIBRARIES = ("evidently", "nannyml")
AT_MOST = {"real_false_alarm_rate": 0.03, "real_worse_promotion_rate": 0.02, "estimated_auc_error_ratio": 1.1}
AT_LEAST = {"real_alert_rate": 0.95, "real_equal_promotion_rate": 0.8}


def run_peers(peers: Path, directory: Path, fold: Fold, windows: pd.DataFrame) -> dict[str, pd.DataFrame]:
    """The libraries' results for a fold. Results that are already in the directory are reused."""
    outputs = {it: directory / f"{it}.parquet" for it in (*LIBRARIES, "cbpe")}
    if not all(it.exists() for it in outputs.values()):
        directory.mkdir(parents=True, exist_ok=True)
        fold.reference.to_parquet(directory / "reference.parquet", index=False)
        windows[~windows["fault"].isin(SMALL_FAULTS)].to_parquet(directory / "windows.parquet", index=False)
        for library in LIBRARIES:
            command = [
                str(peers / library / "bin" / "python"),
                "-m",
                "monitoring.peers",
                library,
                str(directory),
            ]
            subprocess.run(command, cwd=Path(__file__).parents[1], check=True)  # noqa: S603 (the caller's own)
    return {name: pd.read_parquet(path) for name, path in outputs.items()}


def measure(traffic: pd.DataFrame, split: Split, driver: Path, peers: Path, cache: Path) -> dict[str, Any]:
    """All results of one dataset."""
    parts = []
    with tempfile.TemporaryDirectory() as directory, running(None, Path(directory) / "node") as node:
        for number, fold in enumerate(scenarios.folds(traffic, split)):
            name, windows = f"fold_{number}", alerts.windows(fold, FAULTS + SMALL_FAULTS)
            ours = {
                "covey": alerts.replay(node.client, name, fold, windows),
                "auc": labeled.estimates(driver, fold),
            }
            parts.append(ours | run_peers(peers, cache / name, fold, windows))
    found = {name: pd.concat([it[name] for it in parts], ignore_index=True) for name in parts[0]}
    days = found["covey"]
    drift = {
        "covey": alerts.alert_rates(days, days["alert"]),
        "covey_pipeline_fault": alerts.alert_rates(days, days["pipeline_fault"]),
    }
    for library in LIBRARIES:
        drift[f"{library}_any_column"] = alerts.alert_rates(found[library], found[library]["share"] > 0)
        drift[f"{library}_half_of_columns"] = alerts.alert_rates(
            found[library], found[library]["share"] >= 0.5
        )
    missed = days[days["fault"].isin(FAULTS) & ~days["alert"]]
    scored = scenarios.candidates(traffic, split)
    return {
        "drift": drift,
        "unchanged_days": days["status"][days["fault"] == "none"].value_counts().to_dict(),
        "false_alarm_days": sorted(days["day"][(days["fault"] == "none") & days["alert"]]),
        "missed_faults": (missed["broken"] + " " + missed["fault"]).value_counts().to_dict(),
        "rollouts": labeled.rollout_rates(driver, scored, scenarios.rollouts(split)),
        "estimates": labeled.estimate_errors(found["auc"], found["cbpe"]),
        "next_week_estimates": labeled.next_week_coverage(driver, scored),
    }


def headline(datasets: list[dict[str, Any]]) -> dict[str, Rate]:
    """The worst result for each target."""
    rates = {
        "real_false_alarm_rate": [it["drift"]["covey"]["false_alarm_rate"] for it in datasets],
        "real_alert_rate": [it["drift"]["covey"]["alert_rate"] for it in datasets],
        "real_worse_promotion_rate": [
            it["rollouts"][kind]["promotion_rate"] for it in datasets for kind in WORSE
        ],
        "real_equal_promotion_rate": [it["rollouts"]["equal"]["promotion_rate"] for it in datasets],
        "estimated_auc_error_ratio": [it["estimates"]["error_ratio"] for it in datasets],
    }
    return {
        key: (max if key in AT_MOST else min)(each, key=lambda it: it["value"]) for key, each in rates.items()
    }


def main() -> None:
    """Runs one split of both datasets, and writes the results."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--driver", type=Path, required=True, help="the binary of ml/examples/monitoring.rs")
    parser.add_argument(
        "--peers", type=Path, required=True, help="the directory of the libraries' environments"
    )
    parser.add_argument("--output", type=Path, required=True)
    parser.add_argument("--split", choices=SPLITS, default="report", help="use `tuning` during development")
    parser.add_argument(
        "--cache", type=Path, help="a directory that keeps the libraries' results between runs"
    )
    arguments = parser.parse_args()
    split, driver, peers = SPLITS[arguments.split], arguments.driver.resolve(), arguments.peers.resolve()
    with tempfile.TemporaryDirectory() as temporary:
        cache = (arguments.cache or Path(temporary)).resolve() / arguments.split
        datasets = {
            name: measure(load(), split, driver, peers, cache / name) for name, load in DATASETS.items()
        }
    worst = headline(list(datasets.values()))
    values = {key: it["value"] for key, it in worst.items()}
    print(json.dumps(values, indent=2))
    results = {**values, "split": arguments.split, "worst": worst, "datasets": datasets}
    arguments.output.parent.mkdir(parents=True, exist_ok=True)
    arguments.output.write_text(json.dumps(results, indent=2, allow_nan=False) + "\n")
    missed = [key for key, limit in AT_MOST.items() if values[key] > limit]
    missed += [key for key, limit in AT_LEAST.items() if values[key] < limit]
    sys.exit(f"missed targets: {', '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()

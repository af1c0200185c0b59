"""Compares the log loss that the retraining loop serves with never retraining and with retraining weekly.

Usage: python -m retraining BINARY. Prints JSON, which includes the gate's rates from ml/examples/gate.rs.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pandas as pd
from measured_node import running
from sklearn.metrics import log_loss

from . import loop, policies
from .scenarios import SPLITS, Scenario, scenarios


def gate_rates(example: Path) -> dict[str, float]:
    """The gate's promotion rates on generated gains."""
    printed = subprocess.check_output([example])  # noqa: S603 (the caller's own)
    return dict(json.loads(printed))


def served_loss(scenario: Scenario, predictions: pd.Series) -> float:
    """The log loss of all served rows."""
    labels = scenario.between(scenario.days.start, scenario.days.stop)["label"]
    return float(log_loss(labels, predictions.loc[labels.index]))


def compare(scenario: Scenario, replay: loop.Replay) -> dict[str, float]:
    """All results of one scenario."""
    loop_loss = served_loss(scenario, replay.predictions)
    never_loss = served_loss(scenario, policies.never_retrain(scenario))
    weekly_loss = served_loss(scenario, policies.retrain_weekly(scenario))
    return {
        "rows": len(replay.predictions),
        "loop_loss": loop_loss,
        "never_loss": never_loss,
        "weekly_loss": weekly_loss,
        "loss_ratio": loop_loss / min(never_loss, weekly_loss),
        **replay.counts,
    }


def replay_all(binary: Path, chosen: list[Scenario], *, has_schedule: bool) -> list[loop.Replay]:
    """Replays the scenarios concurrently on one node, because each mostly waits for its runs."""
    with (
        tempfile.TemporaryDirectory() as directory,
        running(str(binary), Path(directory) / "node") as node,
        ThreadPoolExecutor(len(chosen)) as pool,
    ):
        return list(pool.map(lambda it: loop.replay(node.client, it, has_schedule=has_schedule), chosen))


def main() -> None:
    """Runs one split of all scenarios, and prints the results."""
    parser = argparse.ArgumentParser(prog="retraining", description=__doc__)
    parser.add_argument("binary", type=Path, help="an optimized build, with examples/gate in its directory")
    parser.add_argument("--split", choices=SPLITS, default="report", help="use `tuning` during development")
    parser.add_argument("--drift-only", action="store_true", help="leave out the weekly schedule")
    parser.add_argument("--skip-gate-rates", action="store_true", help="do not run examples/gate")
    arguments = parser.parse_args()
    binary = arguments.binary.absolute()
    example = binary.parent / "examples" / "gate"
    if not (arguments.skip_gate_rates or example.is_file()):
        parser.error(
            f"{example} is missing; build it with `cargo build --release -p covey-ml --example gate`"
        )
    rates = {} if arguments.skip_gate_rates else gate_rates(example)
    chosen = list(scenarios(SPLITS[arguments.split]))
    replays = replay_all(binary, chosen, has_schedule=not arguments.drift_only)
    results = {it.name: compare(it, replay) for it, replay in zip(chosen, replays, strict=True)}
    ratios = [it["loss_ratio"] for it in results.values()]
    headline = {"loop_loss_ratio": max(ratios), "loop_loss_ratio_mean": statistics.mean(ratios)}
    print(json.dumps({"split": arguments.split, **headline, **rates, **results}, indent=2))


if __name__ == "__main__":
    main()

"""From a raw file to a model, with Covey and with polars and LightGBM. Prints the results as JSON.

A phase first runs the phases that it depends on, unless the directory has their results from an earlier run.
"""

from __future__ import annotations

import argparse
import json
import math
import shutil
import sys
from pathlib import Path

import workload
from node import Node, run

PHASES = ("peer", "ingest", "join", "training", "disk")
# The holdout AUCs may differ by this, divided by the square root of the holdout's positive examples.
AUC_TOLERANCE = 0.25
# The ratio's name, its numerators and its denominators.
RATIOS = (
    (
        "end_to_end_time_ratio",
        ("ingest_wall_s", "join_wall_s", "training_wall_s"),
        ("polars_wall_s", "lightgbm_wall_s"),
    ),
    ("join_time_ratio", ("join_wall_s",), ("polars_wall_s",)),
    ("training_job_cpu_ratio", ("training_cpu_s",), ("lightgbm_cpu_s",)),
    ("disk_ratio", ("view_bytes",), ("input_bytes",)),
    ("disk_before_restart_ratio", ("view_before_restart_bytes",), ("input_bytes",)),
)


class Benchmark:
    """One run. Its files are in a subdirectory per event count."""

    def __init__(self, binary: Path, directory: Path, events: int) -> None:
        self.directory, self.events = directory / f"events-{events}", events
        self.directory.mkdir(parents=True, exist_ok=True)
        self.node = Node(binary, self.directory / "node")
        self.file = self.directory / workload.EVENTS_FILE
        self.results: dict[str, float] = {"events": events}

    def measure(self, selected: set[str]) -> dict[str, float]:
        """Runs these phases, and compares the systems if `peer` is one of them."""
        if not self._marker("generate").exists():
            self._peer("generate", self.events)
            self._marker("generate").touch()
        self.results["input_bytes"] = self.file.stat().st_size
        phases = self._with_dependencies(selected)
        # The peers run first, so that the node's compactions do not slow them down.
        if "peer" in phases:
            self._record("polars", self._peer("join"))
            if "training" in phases or phases == {"peer"}:
                self._record("lightgbm", self._peer("train"))
        if phases - {"peer"}:
            self._run_covey(phases)
        ratios = {
            name: sum(self.results[key] for key in ours) / sum(self.results[key] for key in theirs)
            for name, ours, theirs in RATIOS
            if self.results.keys() >= {*ours, *theirs}
        }
        return ratios | self.results

    def _with_dependencies(self, selected: set[str]) -> set[str]:
        phases = set(selected)
        if "training" in phases and ("ingest" in phases or not self._marker("join").exists()):
            phases.add("join")
        if phases - {"peer"} and not self._marker("ingest").exists():
            phases.add("ingest")
        return phases

    def _run_covey(self, phases: set[str]) -> None:
        if "ingest" in phases:
            self._marker("ingest").unlink(missing_ok=True)
            self._marker("join").unlink(missing_ok=True)
            shutil.rmtree(self.node.directory, ignore_errors=True)
        with self.node:
            for name, phase in (("ingest", self._ingest), ("join", self._join), ("training", self._train)):
                if name in phases:
                    self._record(name, phase())
                    self._marker(name).touch()
            if {"peer", "join"} <= phases:
                self._compare_values()
            if {"peer", "training"} <= phases:
                self._compare_models()
            if "disk" in phases:
                self._measure_disk("before_restart_bytes")
        if "disk" in phases:
            with self.node:
                self._measure_disk("bytes")

    def _ingest(self) -> dict[str, float]:
        definitions = self.directory / "definitions.yaml"
        definitions.write_text(workload.definitions())
        self.node.command("apply", "-f", definitions)
        pushes = (["feature", "push", f"{each}_payments", "--file", self.file] for each in workload.ENTITIES)
        cost, _ = self.node.measure(*pushes)
        return cost | {"state_bytes": self.node.size("state"), "raft_log_bytes": self.node.size("raft")}

    def _join(self) -> dict[str, float]:
        build = ["dataset", "build", "fraud", "--service=fraud", f"--label={workload.LABEL}", "--timeout=1h"]
        times = [f"--from={workload.EXAMPLES_FROM:%F}", f"--until={workload.EXAMPLES_UNTIL:%F}"]
        return self.node.measure([*build, "--spine-view=card_payments", "--keep-ties", *times])[0]

    def _train(self) -> dict[str, float]:
        train = ["train", "--dataset=fraud", "--algorithm=gradient_boosting", "--model=fraud", "--wait"]
        parameters = [f"--set={name}={value}" for name, value in workload.PARAMETERS.items()]
        cost, job = self.node.measure(
            [*train, *parameters, f"--holdout-fraction={workload.HOLDOUT_FRACTION}"]
        )
        return cost | {"auc": json.loads(job)["metrics"]["holdout_auc"]}

    def _compare_values(self) -> None:
        file = self.directory / "covey.parquet"
        file.unlink(missing_ok=True)
        self.node.command("dataset", "download", "fraud", "--to", file, "--timeout=1h")
        compared = self._peer("compare", file)
        self.results |= {name: compared[name] for name in ("examples", "values_compared")}
        file.unlink()

    def _compare_models(self) -> None:
        ours, theirs = self.results["training_auc"], self.results["lightgbm_auc"]
        tolerance = AUC_TOLERANCE / math.sqrt(self.results["lightgbm_holdout_positives"])
        if not abs(ours - theirs) <= tolerance:
            sys.exit(f"the holdout AUC is {ours} in Covey and {theirs} in LightGBM; tolerance: {tolerance}")

    def _measure_disk(self, suffix: str) -> None:
        self.node.wait_until_idle()
        state = self.node.size("state")
        self.results[f"state_{suffix}"] = state
        self.results[f"view_{suffix}"] = state / len(workload.ENTITIES)
        self.results[f"raft_log_{suffix}"] = self.node.size("raft")

    def _peer(self, task: str, *arguments: object) -> dict[str, float]:
        finished = run(
            sys.executable, "-B", Path(__file__).with_name("peer.py"), task, self.directory, *arguments
        )
        return json.loads(finished.output) | {"peak_rss_mib": finished.peak_rss_mib}

    def _record(self, phase: str, results: dict[str, float]) -> None:
        print(phase, *(f"{name}={value:.4g}" for name, value in results.items()), file=sys.stderr)
        self.results |= {f"{phase}_{name}": value for name, value in results.items()}

    def _marker(self, phase: str) -> Path:
        return self.directory / f"{phase}.done"


def main() -> None:
    """Runs the phases named on the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--work-dir", type=Path, required=True)
    parser.add_argument("--events", type=int, default=3_000_000)
    parser.add_argument("--phase", nargs="+", choices=PHASES, default=PHASES)
    options = parser.parse_args()
    benchmark = Benchmark(options.binary.absolute(), options.work_dir, options.events)
    print(json.dumps(benchmark.measure(set(options.phase)), indent=2))


if __name__ == "__main__":
    main()

"""The benchmarks whose results are recorded, and how each one runs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from .results import Build, FiguresError, Result, numbers

ROOT = Path(__file__).parents[3]
PEERS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "covey/peers")


@dataclass(frozen=True)
class Benchmark:
    """A command that writes a JSON file to `{output}`, or else prints JSON.

    `minutes` is an estimate for two 2.0 GHz cores. `smoke` has the options of a smoke test, if there is one.
    """

    minutes: float
    command: str
    smoke: str | None = None


BENCH, MODULE = "{binary} bench --output-dir {output}", "{python} -m"
WITH_TESTS = f"env PYTHONPATH={{tests}} {MODULE}"
WITH_BINARY = f"env COVEY_BINARY={{binary}} {MODULE}"
FEW_EVENTS, FEW_FLIGHTS, SMALL = "--events 100000", "--rows 10000 --rounds 1 --calls 50", "--scale 0.01"
# In order of priority.
BENCHMARKS = {
    "flights": Benchmark(2, f"{MODULE} flights {{binary}}", "--rows 40000"),
    "single-read": Benchmark(0.7, f"{BENCH} history --phase single-read", ""),
    "recommend": Benchmark(1.5, f"{BENCH} use-cases --phase recommend", SMALL),
    "catalog": Benchmark(3, f"{MODULE} catalog {{binary}}", "--sizes 2 4"),
    "vector-restart": Benchmark(3, f"{MODULE} vector_restart {{binary}}", "--rows 3000"),
    "python-client": Benchmark(1, f"{MODULE} client_overhead {{binary}}", "--rounds 1"),
    "score": Benchmark(3, f"{BENCH} use-cases --phase score --baseline {{baseline}}", SMALL),
    "encryption": Benchmark(1.5, f"{MODULE} flights.overhead {{binary}} --encrypted", FEW_FLIGHTS),
    "monitored": Benchmark(1.5, f"{MODULE} flights.overhead {{binary}} --baseline {{baseline}}", FEW_FLIGHTS),
    "serving": Benchmark(3.5, f"{BENCH} serving", ""),
    "history": Benchmark(2, f"{BENCH} history --phase peer,ingest,join,training,disk,hot-key", FEW_EVENTS),
    "sql-source": Benchmark(4, f"{WITH_TESTS} sql_source {{binary}}", "--rows 10000"),
    "features": Benchmark(5, f"{BENCH} features", ""),
    "forecast": Benchmark(2, f"{BENCH} use-cases --phase forecast", SMALL),
    "sources": Benchmark(3, f"{WITH_TESTS} sources {{binary}} --sql-rows 0", "--rows 2000"),
    "retraining": Benchmark(20, f"{MODULE} retraining {{binary}}", "--split smoke"),
    "history-large": Benchmark(10, f"{BENCH} history --phase ingest,join,training --events 30000000"),
    "ann": Benchmark(18, f"{BENCH} use-cases --phase ann --spread 0.5", SMALL),
    "release": Benchmark(3, f"{BENCH} history --phase release --baseline {{baseline}}", ""),
    "predict": Benchmark(3, f"{BENCH} predict"),
    "projects": Benchmark(1, f"{BENCH} projects"),
    "backups": Benchmark(4, f"{MODULE} backups {{binary}}", "--rows 50000"),
    "growth": Benchmark(4, f"{BENCH} growth"),
    "training-job": Benchmark(3, f"{BENCH} training-job", "--training-rows 5000"),
    "tracking": Benchmark(8, f"{BENCH} tracking"),
    "consensus": Benchmark(8, f"{BENCH} consensus"),
    "entities": Benchmark(6, f"{BENCH} entities --entities 10000000"),
    "frames": Benchmark(1, f"{WITH_BINARY} frames covey", "--rows 1000 --vectors 1000"),
    "frames-parquet": Benchmark(0.1, f"{MODULE} frames parquet", "--rows 1000 --vectors 1000"),
    "pipeline": Benchmark(2, f"{WITH_BINARY} pipeline {{peers}}/mlserver", "--seconds 0.2"),
    "backfill": Benchmark(3, f"{WITH_BINARY} backfill"),
    "scaling": Benchmark(3, f"{BENCH} scaling"),
    "failover": Benchmark(6, f"{BENCH} failover"),
    "restart": Benchmark(2, f"{BENCH} restart --small-entries 100000 --large-entries 2000"),
    "overload": Benchmark(4, f"{BENCH} overload"),
    "training": Benchmark(10, f"{BENCH} training"),
    "distance": Benchmark(4, f"{BENCH} distance"),
    "groups": Benchmark(3, f"{BENCH} groups --group-mib 1000"),
    "age": Benchmark(10, f"{BENCH} age"),
    "memory": Benchmark(11, f"{BENCH} memory"),
    "trees": Benchmark(40, f"{BENCH} trees"),
}


def run(command: str, binary: Path, baseline: Path | None, build: Build) -> Result:
    """Runs a benchmark's command."""
    compares = "{baseline}" in command
    if compares and not baseline:
        raise FiguresError("it needs --baseline, the binary of an earlier release")
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as output:
        paths = {"binary": binary, "baseline": baseline, "output": output, "python": sys.executable}
        if "{tests}" in command:
            paths["tests"] = _tests_path()
        printed = _output(*(word.format(peers=PEERS, **paths) for word in command.split()))
        report = next(Path(output).glob("*.json")).read_text() if "{output}" in command else printed
    version = _output(str(baseline), "--version") if compares else None
    return Result(build, round(time.monotonic() - started), version, numbers(json.loads(report)))


def _tests_path() -> str:
    """This process's import path, followed by the tests' modules and their Delta and Iceberg clients."""
    path = os.pathsep.join([*sys.path, str(ROOT / "python/tests")])
    script = "from support import lake_tables; print(lake_tables.python())"
    lake = _output("env", f"PYTHONPATH={path}", sys.executable, "-c", script)
    return path + os.pathsep + _output(lake, "-c", "import site; print(site.getsitepackages()[0])")


def _output(*words: str) -> str:
    done = subprocess.run(words, stdout=subprocess.PIPE, text=True, check=False)  # noqa: S603
    if done.returncode:
        raise FiguresError(f"`{' '.join(words)}` exited with {done.returncode}\n{done.stdout}")
    return done.stdout.strip()

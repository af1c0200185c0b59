"""The benchmarks, and how each one runs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from .results import Build, FiguresError, Result, numbers

ROOT = Path(__file__).parents[3]
PEERS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "covey/peers")


@dataclass(frozen=True)
class Benchmark:
    """A command that writes a JSON file to `{output}`, or else prints JSON.

    `minutes` is an estimate for two 2.0 GHz cores. `smoke` has the options of a smoke test, if there is one.
    `forwards` names the runner's options that the command receives if they are given.
    """

    minutes: float
    command: str
    smoke: str | None = None
    forwards: tuple[str, ...] = ()


BENCH, MODULE = "{binary} bench --output-dir {output}", "{python} -m"
WITH_LAKE = f"env PYTHONPATH={{lake}} {MODULE}"
WITH_BINARY = f"env COVEY_BINARY={{binary}} {MODULE}"
ONE_THREAD = f"env OMP_NUM_THREADS=1 {WITH_BINARY}"
FEW_EVENTS, FEW_FLIGHTS, SMALL = "--events 100000", "--rows 10000 --rounds 1 --calls 50", "--scale 0.01"
OPEN_LOOP, SHORT_STEPS = f"{MODULE} open_loop {{binary}}", "--seconds 1 --flights 40000 --bulk-rows 50000"
STREAMS, FEW_PUSHES = f"{MODULE} streams {{binary}}", "--rate 1000 --seconds 10"
# In order of priority.
BENCHMARKS = {
    # The README's table.
    "streams-readme": Benchmark(5, f"{STREAMS} readme", "--events 10000"),
    "streams-score": Benchmark(4, f"{STREAMS} score", "--events 10000"),
    "serving": Benchmark(3.5, f"{BENCH} serving", ""),
    "load-curves": Benchmark(11, f"{OPEN_LOOP} curves", SHORT_STEPS),
    "load-mlserver-http": Benchmark(2, f"{OPEN_LOOP} mlserver", SHORT_STEPS),
    "load-mlserver-grpc": Benchmark(2, f"{OPEN_LOOP} mlserver --protocol grpc", SHORT_STEPS),
    # The rest of the main path.
    "flights": Benchmark(2, f"{MODULE} flights {{binary}}", "--rows 40000"),
    "features": Benchmark(5, f"{BENCH} features", ""),
    "streams-live": Benchmark(2, f"{STREAMS} live", "--events 3000"),
    "load-peaks": Benchmark(2, f"{OPEN_LOOP} quiet recovery", SHORT_STEPS),
    "failover": Benchmark(6, f"{BENCH} failover"),
    "restart": Benchmark(1.5, f"{BENCH} restart --small-entries 100000 --large-entries 2000"),
    # The other unit costs of docs/operations/sizing.md.
    "single-read": Benchmark(0.7, f"{BENCH} history --phase single-read", ""),
    "backups": Benchmark(2, f"{MODULE} backups {{binary}}", "--rows 50000"),
    "entities": Benchmark(6, f"{BENCH} entities --entities 10000000"),
    "growth": Benchmark(6.5, f"{BENCH} growth"),
    "streams-scale": Benchmark(10, f"{STREAMS} scale --workloads payments", "--events 2000"),
    # Single capabilities.
    "load-bulk": Benchmark(6, f"{OPEN_LOOP} bulk", SHORT_STEPS),
    "sources": Benchmark(2, f"{WITH_LAKE} sources {{binary}} --sql-rows 0", "--rows 2000"),
    "score": Benchmark(2, f"{BENCH} use-cases --phase score", SMALL),
    "recommend": Benchmark(2.5, f"{BENCH} use-cases --phase recommend", SMALL),
    "history": Benchmark(1.5, f"{BENCH} history --phase ingest,join,training,disk,hot-key", FEW_EVENTS),
    "predict": Benchmark(2, f"{BENCH} predict"),
    "projects": Benchmark(0.5, f"{BENCH} projects"),
    "encryption": Benchmark(1.5, f"{MODULE} flights.overhead {{binary}} --encrypted", FEW_FLIGHTS),
    "pipeline": Benchmark(1.5, f"{WITH_BINARY} pipeline {{peers}}/mlserver", "--seconds 0.2"),
    "python-client": Benchmark(1, f"{MODULE} client_overhead {{binary}}", "--rounds 1"),
    "catalog": Benchmark(2.5, f"{MODULE} catalog {{binary}}", "--sizes 2 4"),
    "replay": Benchmark(4, f"{WITH_BINARY} replay", "--decisions 2000"),
    "computed-features": Benchmark(2, f"{WITH_BINARY} computed_features", FEW_PUSHES),
    "erasure-index": Benchmark(1, f"{WITH_BINARY} erasure_index", FEW_PUSHES),
    "sql-source": Benchmark(3.5, f"{MODULE} sql_source {{binary}}", "--rows 10000"),
    "tracking": Benchmark(6, f"{BENCH} tracking"),
    "ann": Benchmark(11, f"{BENCH} use-cases --phase ann --spread 0.5", SMALL),
    # Untimed: it runs only by name, or if it has no result.
    "retraining": Benchmark(23, f"{MODULE} retraining {{binary}}", "--split smoke"),
}
# These have no generated table, so they run only by name and are never recorded. Some have no estimate.
UNRECORDED = {
    "age": Benchmark(10, f"{BENCH} age"),
    "backfill": Benchmark(1, f"{WITH_BINARY} backfill"),
    "consensus": Benchmark(7, f"{BENCH} consensus"),
    "distance": Benchmark(2, f"{BENCH} distance"),
    "forecast": Benchmark(2, f"{BENCH} use-cases --phase forecast", SMALL),
    "frames": Benchmark(1, f"{WITH_BINARY} frames covey", "--rows 1000 --vectors 1000"),
    "frames-parquet": Benchmark(0.1, f"{MODULE} frames parquet", "--rows 1000 --vectors 1000"),
    "groups": Benchmark(2, f"{BENCH} groups --group-mib 1000"),
    "history-large": Benchmark(10, f"{BENCH} history --phase ingest,join,training --events 30000000"),
    "memory": Benchmark(11, f"{BENCH} memory"),
    "overload": Benchmark(3, f"{BENCH} overload"),
    "scaling": Benchmark(3, f"{BENCH} scaling"),
    "training": Benchmark(10, f"{BENCH} training"),
    "training-job": Benchmark(4, f"{BENCH} training-job", "--training-rows 5000"),
    "trees": Benchmark(40, f"{BENCH} trees"),
    "vector-restart": Benchmark(1.5, f"{MODULE} vector_restart {{binary}}", "--rows 3000"),
    # Comparisons with another binary.
    "load-baseline": Benchmark(
        15, f"{OPEN_LOOP} latency throughput --baseline {{baseline}}", f"{SHORT_STEPS} --rounds 1"
    ),
    "monitored": Benchmark(1.5, f"{MODULE} flights.overhead {{binary}} --baseline {{baseline}}", FEW_FLIGHTS),
    "release": Benchmark(3, f"{BENCH} history --phase release --baseline {{baseline}}", ""),
    "score-baseline": Benchmark(3, f"{BENCH} use-cases --phase score --baseline {{baseline}}", SMALL),
    "streams-reads": Benchmark(4, f"{STREAMS} reads --baseline {{baseline}}", "--events 3000"),
    # The Makefile's aliases run these.
    "bench-all": Benchmark(0, f"{BENCH} --all"),
    "use-cases": Benchmark(0, f"{BENCH} use-cases", SMALL),
    "history-all": Benchmark(0, f"{BENCH} history", FEW_EVENTS, ("baseline",)),
    "sources-all": Benchmark(
        0, f"{WITH_LAKE} sources {{binary}} --output {{output}}/sources.json", "--rows 2000", ("brokers",)
    ),
    "event-files": Benchmark(0, f"{WITH_BINARY} event_files", "--events 1000 2000"),
    "frames-feast": Benchmark(
        0,
        "{peers}/feast/bin/python -m frames feast --rows 50000 --vectors 10000",
        "--rows 1000 --vectors 1000",
    ),
    "suggest": Benchmark(
        0,
        f"{ONE_THREAD} suggest {{peers}}/featuretools/bin/python --build release"
        " --output {output}/suggest.json",
    ),
    "monitoring-real": Benchmark(
        0,
        f"{ONE_THREAD} monitoring --driver {{binary.parent}}/examples/monitoring --peers {{peers}}"
        " --output {output}/monitoring-real.json",
        forwards=("split",),
    ),
}


def run(command: str, binary: Path, baseline: Path | None, build: Build) -> Result:
    """Runs a benchmark's command for the record."""
    started = time.monotonic()
    values = numbers(json.loads(report(command, {"binary": binary, "baseline": baseline})))
    version = _output(str(baseline), "--version") if "{baseline}" in command else None
    return Result(build, round(time.monotonic() - started), version, values)


def report(command: str, options: Mapping[str, object]) -> str:
    """Runs a benchmark's command, and returns its JSON. `options` has the values of its placeholders."""
    with tempfile.TemporaryDirectory() as output:
        printed = _output(*_words(command, options, Path(output)))
        return next(Path(output).glob("*.json")).read_text() if "{output}" in command else printed


def stream(command: str, options: Mapping[str, object], output: Path) -> None:
    """Runs a benchmark's command, which prints to the terminal and writes its own files."""
    _output(*_words(command, options, output), stdout=None)


def _words(command: str, options: Mapping[str, object], output: Path) -> list[str]:
    if "{baseline}" in command and not options["baseline"]:
        raise FiguresError("it needs --baseline, the binary of an earlier release")
    values = {**options, "output": output, "python": sys.executable, "peers": PEERS}
    if "{lake}" in command:
        values["lake"] = _lake_path()
    return [word.format_map(values) for word in command.split()]


def _lake_path() -> str:
    """This process's import path, followed by the Delta and Iceberg clients of the tests."""
    script = "from support import lake_tables; print(lake_tables.python())"
    lake = _output("env", f"PYTHONPATH={ROOT / 'python/tests'}", sys.executable, "-c", script)
    return os.pathsep.join([*sys.path, _output(lake, "-c", "import site; print(site.getsitepackages()[0])")])


def _output(*words: str, stdout: int | None = subprocess.PIPE) -> str:
    try:
        done = subprocess.run(words, stdout=stdout, text=True, check=False)  # noqa: S603
    except OSError as error:
        raise FiguresError(f"cannot run {words[0]}: {error.strerror}") from error
    printed = (done.stdout or "").strip()
    if done.returncode:
        raise FiguresError(f"`{' '.join(words)}` exited with {done.returncode}\n{printed}".strip())
    return printed

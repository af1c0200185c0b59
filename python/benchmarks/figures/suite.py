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
# In order of priority.
BENCHMARKS = {
    "flights": Benchmark(2, f"{MODULE} flights {{binary}}", "--rows 40000"),
    "streams-readme": Benchmark(5, f"{MODULE} streams {{binary}} readme", "--events 10000"),
    "streams-live": Benchmark(4, f"{MODULE} streams {{binary}} live", "--events 3000"),
    "streams-reads": Benchmark(
        4, f"{MODULE} streams {{binary}} reads --baseline {{baseline}}", "--events 3000"
    ),
    "streams-scale": Benchmark(12, f"{MODULE} streams {{binary}} scale", "--events 2000"),
    "single-read": Benchmark(0.7, f"{BENCH} history --phase single-read", ""),
    "recommend": Benchmark(1.5, f"{BENCH} use-cases --phase recommend", SMALL),
    "catalog": Benchmark(3, f"{MODULE} catalog {{binary}}", "--sizes 2 4"),
    "vector-restart": Benchmark(3, f"{MODULE} vector_restart {{binary}}", "--rows 3000"),
    "python-client": Benchmark(1, f"{MODULE} client_overhead {{binary}}", "--rounds 1"),
    "score": Benchmark(3, f"{BENCH} use-cases --phase score --baseline {{baseline}}", SMALL),
    "encryption": Benchmark(1.5, f"{MODULE} flights.overhead {{binary}} --encrypted", FEW_FLIGHTS),
    "monitored": Benchmark(1.5, f"{MODULE} flights.overhead {{binary}} --baseline {{baseline}}", FEW_FLIGHTS),
    "serving": Benchmark(3.5, f"{BENCH} serving", ""),
    "load-curves": Benchmark(20, f"{OPEN_LOOP} curves", SHORT_STEPS),
    "load-mlserver-http": Benchmark(3, f"{OPEN_LOOP} mlserver", SHORT_STEPS),
    "load-mlserver-grpc": Benchmark(3, f"{OPEN_LOOP} mlserver --protocol grpc", SHORT_STEPS),
    "load-bulk": Benchmark(12, f"{OPEN_LOOP} bulk", SHORT_STEPS),
    "load-peaks": Benchmark(3, f"{OPEN_LOOP} quiet recovery", SHORT_STEPS),
    "load-baseline": Benchmark(
        25, f"{OPEN_LOOP} latency throughput --baseline {{baseline}}", f"{SHORT_STEPS} --rounds 1"
    ),
    "history": Benchmark(2, f"{BENCH} history --phase peer,ingest,join,training,disk,hot-key", FEW_EVENTS),
    "sql-source": Benchmark(4, f"{MODULE} sql_source {{binary}}", "--rows 10000"),
    "features": Benchmark(5, f"{BENCH} features", ""),
    "forecast": Benchmark(2, f"{BENCH} use-cases --phase forecast", SMALL),
    "sources": Benchmark(3, f"{WITH_LAKE} sources {{binary}} --sql-rows 0", "--rows 2000"),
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
# These have no generated table, so they run only by name and are never recorded. They have no estimate.
UNRECORDED = {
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

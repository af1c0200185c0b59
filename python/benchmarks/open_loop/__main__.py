"""Offers predictions at fixed rates. Prints each result to standard error, and then all as JSON."""

from __future__ import annotations

import argparse
import fcntl
import json
import os
import resource
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from flights.workload import YEAR_ROWS

from . import baseline, bulk, cores, curve, peaks, peer
from .bulk_work import KINDS
from .connection import CONNECTIONS_MAX
from .prepared import Prepared
from .settings import Settings, Variant

SCENARIOS: dict[str, Callable[[Settings], Mapping[str, object]]] = {
    "curve": curve.one,
    "curves": curve.every,
    "mlserver": peer.measure,
    "bulk": bulk.measure,
    "quiet": peaks.quiet,
    "recovery": peaks.recovery,
    "latency": baseline.latency,
    "throughput": baseline.throughput,
}
OTHER_FILES = 256


def positive(text: str) -> float:
    """A finite number above zero."""
    if not 0 < float(text) < float("inf"):
        raise argparse.ArgumentTypeError(f"{text} is not a positive number")
    return float(text)


def parse_options() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(
        prog="open_loop", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS)
    parser.add_argument("--seconds", type=positive, default=10, help="the length of a step")
    parser.add_argument(
        "--loads", type=positive, nargs="+", default=[0.5, 1, 1.5, 2, 3, 5], help="multiples of capacity"
    )
    parser.add_argument("--protocol", choices=("http", "grpc"), default="http", help="of predictions")
    parser.add_argument("--rows", type=int, choices=(1, 100), default=100, help="per request")
    parser.add_argument("--model", choices=("native", "python"), default="native", help="the runtime")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="they share one core")
    parser.add_argument("--retries", action="store_true", help="retry failed requests within their deadline")
    parser.add_argument("--work", nargs="+", choices=KINDS, default=list(KINDS), help="kinds of bulk work")
    parser.add_argument("--bulk-rows", type=int, default=1_500_000, help="of a push or a source")
    parser.add_argument("--baseline", type=os.path.abspath, help="the other binary of latency and throughput")
    parser.add_argument("--rounds", type=int, default=3, help="clusters per binary and kind in throughput")
    parser.add_argument("--flights", type=int, default=YEAR_ROWS, help="stored flights")
    parser.add_argument("--memory-mib", type=int, default=1_024, help="each node's --memory")
    parser.add_argument("--prepared", type=Path, help="a directory that keeps the data for later runs")
    return parser.parse_args()


def allow_connections() -> None:
    """Raises the limit of open files, which the servers inherit."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < CONNECTIONS_MAX + OTHER_FILES:
        raise SystemExit(f"the limit of open files is {hard}; raise it to {CONNECTIONS_MAX + OTHER_FILES}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    # Linux grows the table of descriptors on demand, which stalls a process with threads for milliseconds.
    os.close(fcntl.fcntl(sys.stderr, fcntl.F_DUPFD, CONNECTIONS_MAX + OTHER_FILES - 1))


def main() -> None:
    """Runs the scenarios."""
    options = parse_options()
    if cores.SERVERS == cores.GENERATOR:
        raise SystemExit("this benchmark needs two cores")
    allow_connections()
    os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1")
    with tempfile.TemporaryDirectory() as directory, cores.pinned(cores.GENERATOR):
        settings = Settings(
            binary=options.binary,
            baseline=options.baseline,
            prepared=Prepared.open(Path(options.prepared or directory).resolve(), options.flights),
            variant=Variant(options.protocol, options.rows, options.model, options.nodes, options.retries),
            seconds=options.seconds,
            loads=options.loads,
            work=options.work,
            bulk_rows=options.bulk_rows,
            rounds=options.rounds,
            memory_mib=options.memory_mib,
        )
        print(json.dumps({name: SCENARIOS[name](settings) for name in options.scenarios}))


if __name__ == "__main__":
    main()

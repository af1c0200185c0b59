"""Files and data directories that are created on first use, and that later runs can reuse."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path

import numpy as np
import polars as pl
from flights import peer, phases, workload
from measured_node import Node, running
from support import launcher

from . import cores

# The flights end when they are written, so their windows become empty over time.
AGE_SECONDS_MAX = 3 * workload.HOUR
PROFILE_COLUMNS, PROFILE_FILES = [f"x{number}" for number in range(8)], 8
PYTHON_RUNTIME = f"--python-runtime={sys.executable}"
PYTHON_MODEL, EXAMPLE_ROWS = "flights_python", 200


@dataclass(frozen=True)
class Prepared:
    """A directory with everything that derives from this many flights."""

    directory: Path
    flights: int

    @classmethod
    def open(cls, parent: Path, flights: int) -> Prepared:
        """Discards the directory's contents if its flights are too old."""
        directory = parent / f"flights-{flights}"
        events = directory / "events.parquet"
        if events.exists() and time.time() - events.stat().st_mtime > AGE_SECONDS_MAX:
            shutil.rmtree(directory)
        directory.mkdir(parents=True, exist_ok=True)
        return cls(directory, flights)

    def events(self) -> Path:
        """The flights, shifted so that the last one departs now."""

        def write(file: Path) -> None:
            workload.write_events(file, self.flights)
            time_column = pl.col("event_time")
            shift = pl.lit(datetime.now(timezone.utc)) - time_column.max()
            pl.read_parquet(file, memory_map=False).with_columns(time_column + shift).write_parquet(file)

        return self._once("events.parquet", write)

    def examples(self) -> Path:
        """The flights with their window features and labels."""
        return self._once("examples.parquet", lambda file: peer.join(self.events(), file))

    def profiles(self, rows: int) -> Path:
        """A directory of files with one row per entity, for bulk writes."""

        def write(directory: Path) -> None:
            directory.mkdir()
            values = pl.DataFrame(
                np.random.default_rng(0).random((rows, len(PROFILE_COLUMNS))), PROFILE_COLUMNS
            )
            table = values.with_columns(user=pl.int_range(rows), event_time=datetime.now(timezone.utc))
            for number, part in enumerate(table.iter_slices(-(-rows // PROFILE_FILES))):
                part.write_parquet(directory / f"{number}.parquet")

        return self._once(f"profiles-{rows}", write)

    def node(self, binary: str) -> Path:
        """A stopped node with the flights, their training set and their model. Each release has its own."""

        def fill(directory: Path) -> None:
            launcher.run("init", f"--data-dir={directory}", binary=binary)
            with running(binary, directory) as node:
                phases.declare(node)
                phases.ingest(node, self.events())
                build_training_set(node, "flights")
                phases.train(node)

        return self._once(f"node-{_release(binary)}", fill)

    def python_node(self, binary: str) -> Path:
        """The same node, with a LightGBM pipeline of the same size for the Python runtime."""

        def fill(directory: Path) -> None:
            shutil.copytree(self.node(binary), directory)
            with running(binary, directory, PYTHON_RUNTIME) as node:
                _log_python_model(node, self.examples())

        return self._once(f"python-node-{_release(binary)}", fill)

    def _once(self, name: str, create: Callable[[Path], None]) -> Path:
        path, partial = self.directory / name, self.directory / f"partial-{name}"
        if not path.exists():
            print(f"preparing {path}", file=sys.stderr, flush=True)
            shutil.rmtree(partial, ignore_errors=True)
            with cores.pinned(cores.ALL):
                create(partial)
            partial.rename(path)
        return path


def build_training_set(node: Node, name: str) -> None:
    """Joins all flights with their features."""
    until = datetime.now(timezone.utc).isoformat()
    spine = ["--spine-view=by_tailnum", "--keep-ties", "--from=2000-01-01", f"--until={until}"]
    node.command("dataset", "build", name, "--service=flights", f"--label={workload.LABEL}", *spine)


def _release(binary: str) -> str:
    return launcher.run("--version", binary=binary).stdout.split()[1]


def _log_python_model(node: Node, file: Path) -> None:
    # Importing these takes seconds, and most runs do not need them.
    from lightgbm import LGBMClassifier
    from sklearn.compose import make_column_transformer
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import OrdinalEncoder

    examples = pl.read_parquet(file).cast({window.feature: pl.Float64 for window in workload.WINDOWS})
    rows = examples.select(workload.FEATURES).to_pandas()
    encoder = OrdinalEncoder(handle_unknown="use_encoded_value", unknown_value=-1)
    columns = make_column_transformer((encoder, workload.CATEGORIES), remainder="passthrough")
    trees = LGBMClassifier(n_jobs=1, verbose=-1).set_params(**workload.PARAMETERS)
    pipeline = make_pipeline(columns, trees).fit(rows, examples[workload.LABEL].to_numpy())
    example = rows.tail(EXAMPLE_ROWS)
    node.client.log_model(pipeline, name=PYTHON_MODEL, service="flights", example=example, runtime="python")

"""MLServer's curve, for a LightGBM model of the same size. Its requests already contain the features."""

from __future__ import annotations

import itertools
import json
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import polars as pl
from figures.suite import PEERS
from flights import peer, workload
from google.protobuf.message import DecodeError

from covey.node.ports import Reservations

from . import cores, curve
from .calls import Protocol, Target
from .payloads import are_probabilities
from .settings import Settings
from .steps import Figures

ENVIRONMENT, MODEL, REQUESTS = PEERS / "mlserver", "flights", 100


def measure(settings: Settings) -> dict[str, dict[str, Figures]]:
    """The curve for the chosen protocol and number of rows."""
    variant, examples = settings.variant, settings.prepared.examples()
    name = f"{variant.protocol}_rows{variant.rows}{'_retries' if variant.retries else ''}"
    if not (ENVIRONMENT / "bin/mlserver").exists():
        raise SystemExit(f"MLServer is not in {ENVIRONMENT}; run `deploy/prerequisites.sh --bench`")
    model = examples.with_suffix(".txt")
    if not model.exists():
        peer.train(examples)
    tensors = _tensors(examples, variant.rows)
    with closing(Reservations()) as ports, _running(model, ports) as endpoints:
        build = _http_target if variant.protocol == "http" else _grpc_target
        target = build(endpoints[variant.protocol], tensors, variant.rows)
        return {name: curve.measure(f"mlserver_{name}", target, settings, variant)}


@contextmanager
def _running(model: Path, free: Reservations) -> Iterator[dict[Protocol, str]]:
    """Runs MLServer with in-process inference, and without metrics or access logs."""
    endpoints: dict[Protocol, str] = {"http": free.reserve_any(), "grpc": free.reserve_any()}
    ports = {f"{protocol}_port": int(it.partition(":")[2]) for protocol, it in endpoints.items()}
    server = {"host": "127.0.0.1", "metrics_endpoint": None, "parallel_workers": 0, "debug": False}
    runtime = {"implementation": "mlserver_lightgbm.LightGBMModel", "parameters": {"uri": str(model)}}
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "settings.json").write_text(json.dumps(server | ports))
        Path(directory, "model-settings.json").write_text(json.dumps({"name": MODEL, **runtime}))
        command = [str(ENVIRONMENT / "bin/mlserver"), "start", directory]
        with cores.pinned(cores.SERVERS):
            process = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL)  # noqa: S603
        with process:
            try:
                yield endpoints
            finally:
                process.kill()


def _tensors(examples: Path, rows: int) -> list[list[float]]:
    """Features in row-major order. JSON has no NaN, so a missing value is zero."""
    codes = pl.col(workload.CATEGORIES).rank("dense") - 1
    features = pl.read_parquet(examples, columns=workload.FEATURES).with_columns(codes)
    features = features.select(workload.FEATURES).cast(pl.Float64).fill_null(0).tail(REQUESTS * rows)
    return [each.to_numpy().ravel().tolist() for each in features.iter_slices(rows) if len(each) == rows]


def _input(rows: int) -> dict[str, Any]:
    return {"name": "features", "datatype": "FP64", "shape": [rows, len(workload.FEATURES)]}


def _http_target(endpoint: str, tensors: list[list[float]], rows: int) -> Target:
    def is_valid(body: bytes) -> bool:
        try:
            return are_probabilities(json.loads(body)["outputs"][0]["data"], rows)
        except (ValueError, LookupError, TypeError):
            return False

    bodies = [json.dumps({"inputs": [_input(rows) | {"data": each}]}).encode() for each in tensors]
    return Target("http", [endpoint], f"/v2/models/{MODEL}/infer", itertools.cycle(bodies), is_valid)


def _grpc_target(endpoint: str, tensors: list[list[float]], rows: int) -> Target:
    # That module imports XGBoost and scikit-learn, which takes seconds.
    from pipeline import INFER, message_classes

    request, response = message_classes(ENVIRONMENT)

    def is_valid(body: bytes) -> bool:
        try:
            return are_probabilities(list(response.FromString(body).outputs[0].contents.fp64_contents), rows)
        except (DecodeError, IndexError):
            return False

    inputs = (_input(rows) | {"contents": {"fp64_contents": each}} for each in tensors)
    bodies = [request(model_name=MODEL, inputs=[each]).SerializeToString() for each in inputs]
    return Target("grpc", [endpoint], INFER, itertools.cycle(bodies), is_valid)

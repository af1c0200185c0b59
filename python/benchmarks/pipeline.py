"""Serves one ColumnTransformer and XGBoost pipeline from MLServer and from both of Covey's runtimes.

Every server receives the same single-row Open Inference Protocol requests over gRPC, and every response is
compared with the pipeline's own prediction. Prints one JSON object.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import os
import pickle
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, NamedTuple

import grpc
import numpy as np
import pandas as pd
import xgboost
from google.protobuf import descriptor_pool, message_factory
from measured_node import running
from sklearn.compose import make_column_transformer
from sklearn.impute import SimpleImputer
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder, StandardScaler

import covey

MODEL, INFER = "churn", "/inference.GRPCInferenceService/ModelInfer"
NUMBERS, STRINGS = [f"number_{index}" for index in range(8)], ["city", "plan", "device"]
ROUNDS, WARM_UP_SECONDS, STARTUP_SECONDS = 3, 1, 120
# Long enough for every MLServer batch to fill, which minimizes its CPU time per request.
BATCH_SECONDS = 0.05


@dataclass(frozen=True)
class Server:
    """A running server, and the root of its process tree."""

    address: str
    process_id: int


class Measurement(NamedTuple):
    """The result of one round."""

    per_cpu_second: float
    per_second: float
    p50_ms: float


class Workload:
    """The fitted pipeline, encoded requests and their expected responses."""

    def __init__(self, mlserver: Path) -> None:
        random = np.random.default_rng(0)
        rows = pd.DataFrame(random.normal(size=(6_000, len(NUMBERS))), columns=NUMBERS)
        score = np.sin(rows.to_numpy()).sum(axis=1) + random.normal(size=len(rows))
        for name, count in zip(STRINGS, (12, 3, 5), strict=True):
            codes = random.integers(count, size=len(rows))
            rows[name], score = [f"{name}-{code}" for code in codes], score + codes % 3 - 1
        columns = make_column_transformer(
            (make_pipeline(SimpleImputer(), StandardScaler()), NUMBERS),
            (OneHotEncoder(handle_unknown="ignore", sparse_output=False), STRINGS),
        )
        trees = xgboost.XGBClassifier(n_estimators=100, max_depth=6, n_jobs=1)
        self.training, fresh = rows[:5_000], rows[5_000:]
        self.pipeline = make_pipeline(columns, trees).fit(self.training, score[:5_000] > 0)
        self._request, self._response = message_classes(mlserver)
        self._expected = self.pipeline.predict_proba(fresh)
        self.requests = [self._encode(row) for row in fresh.to_dict("records")]

    def _encode(self, row: dict[Any, Any]) -> bytes:
        request = self._request(model_name=MODEL)
        for name in NUMBERS:
            request.inputs.add(name=name, datatype="FP64", shape=[1, 1]).contents.fp64_contents.append(
                row[name]
            )
        for name in STRINGS:
            tensor = request.inputs.add(name=name, datatype="BYTES", shape=[1, 1])
            tensor.contents.bytes_contents.append(row[name].encode())
        return bytes(request.SerializeToString())

    def check(self, responses: list[tuple[int, bytes]]) -> None:
        """Raises an error unless each response has the probabilities of its row."""
        served = [self._probabilities(response) for _, response in responses]
        np.testing.assert_allclose(served, self._expected[[row for row, _ in responses]], atol=1e-5)

    def _probabilities(self, encoded: bytes) -> list[float]:
        response = self._response.FromString(encoded)
        for index, output in enumerate(response.outputs):
            if output.name in ("probabilities", "predict_proba"):
                typed = output.contents.fp64_contents or output.contents.fp32_contents
                return list(typed or np.frombuffer(response.raw_output_contents[index]))
        raise ValueError(f"the response has no probabilities: {response}")


def message_classes(mlserver: Path) -> tuple[Any, Any]:
    """Builds the request and response classes from MLServer's copy of the protocol."""
    stubs = next(mlserver.glob("lib/*/site-packages/mlserver/grpc/dataplane_pb2.py"))
    code = "import runpy, sys; print(runpy.run_path(sys.argv[1])['DESCRIPTOR'].serialized_pb.hex())"
    command = [str(mlserver / "bin" / "python"), "-c", code, str(stubs)]
    descriptor = subprocess.check_output(command, text=True)  # noqa: S603 (the baseline)
    pool: Any = descriptor_pool.DescriptorPool()
    messages = pool.AddSerializedFile(bytes.fromhex(descriptor)).message_types_by_name
    build = message_factory.GetMessageClass
    return build(messages["ModelInferRequest"]), build(messages["ModelInferResponse"])


def free_port() -> int:
    """Returns an unused loopback port."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


@contextmanager
def run_mlserver(environment: Path, workload: Workload, batch: int) -> Iterator[Server]:
    """Runs MLServer with in-process inference, and without metrics or access logs."""
    port = free_port()
    settings = {
        "host": "127.0.0.1",
        "grpc_port": port,
        "http_port": free_port(),
        "metrics_endpoint": None,
        "parallel_workers": 0,
        "debug": False,
    }
    strings = {"datatype": "BYTES", "shape": [-1, 1], "parameters": {"content_type": "str"}}
    model = {
        "name": MODEL,
        "implementation": "mlserver_sklearn.SKLearnModel",
        "inputs": [{"name": name, **strings} for name in STRINGS],
        "parameters": {"uri": "./model.pkl", "content_type": "pd", "extra": {"predict_fn": "predict_proba"}},
        "max_batch_size": batch,
        "max_batch_time": BATCH_SECONDS if batch else 0,
    }
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "model.pkl").write_bytes(pickle.dumps(workload.pipeline))
        Path(directory, "settings.json").write_text(json.dumps(settings))
        Path(directory, "model-settings.json").write_text(json.dumps(model))
        command = [str(environment / "bin" / "mlserver"), "start", directory]
        with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process:  # noqa: S603
            try:
                yield Server(f"127.0.0.1:{port}", process.pid)
            finally:
                process.kill()


@contextmanager
def run_covey(workload: Workload, runtime: Literal["native", "python"]) -> Iterator[Server]:
    """Runs one node with a default deployment."""
    with (
        tempfile.TemporaryDirectory() as directory,
        running(None, Path(directory) / "node", f"--python-runtime={sys.executable}") as node,
    ):
        client = node.client
        logged = client.log_model(workload.pipeline, name=MODEL, example=workload.training, runtime=runtime)
        client.apply(covey.Deployment(name=MODEL, model=MODEL, version=logged.version))
        yield Server(node.endpoint, node.pid)


def cpu_seconds(root: int) -> float:
    """Returns the user and system time of a process and all of its descendants."""
    parents, ticks = {}, {}
    for path in Path("/proc").glob("[0-9]*"):
        try:
            fields = (path / "stat").read_text().rpartition(")")[2].split()
        except OSError:
            continue
        parents[int(path.name)], ticks[int(path.name)] = int(fields[1]), sum(map(int, fields[11:15]))

    def total(process: int) -> int:
        return ticks[process] + sum(total(child) for child, parent in parents.items() if parent == process)

    return total(root) / os.sysconf("SC_CLK_TCK")


def wait_until_ready(server: Server, request: bytes) -> None:
    """Retries a request until the server has loaded the model."""
    deadline = time.monotonic() + STARTUP_SECONDS
    while True:
        with grpc.insecure_channel(server.address) as channel:
            call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(INFER)
            try:
                call(request, timeout=STARTUP_SECONDS)
                return
            except grpc.RpcError:
                if time.monotonic() > deadline:
                    raise
        time.sleep(0.2)


async def measure(server: Server, workload: Workload, clients: int, seconds: float) -> Measurement:
    """Keeps one request per client in flight, and checks the responses afterwards."""
    requests = itertools.cycle(enumerate(workload.requests))
    responses: list[tuple[int, bytes]] = []
    latencies: list[float] = []

    async def send(call: Any, end: float) -> None:
        while (sent := time.perf_counter()) < end:
            row, request = next(requests)
            responses.append((row, await call(request)))
            latencies.append(time.perf_counter() - sent)

    async with grpc.aio.insecure_channel(server.address) as channel:
        cpu_before, started = cpu_seconds(server.process_id), time.perf_counter()
        await asyncio.gather(*(send(channel.unary_unary(INFER), started + seconds) for _ in range(clients)))
        elapsed, cpu = time.perf_counter() - started, cpu_seconds(server.process_id) - cpu_before
    workload.check(responses)
    return Measurement(len(responses) / cpu, len(responses) / elapsed, statistics.median(latencies) * 1e3)


async def compare(servers: dict[str, Server], workload: Workload, clients: int, seconds: float) -> None:
    """Alternates between the servers, and prints each one's median round."""
    for server in servers.values():
        await measure(server, workload, clients, WARM_UP_SECONDS)
    rounds: dict[str, list[Measurement]] = {name: [] for name in servers}
    for name in list(servers) * ROUNDS:
        rounds[name].append(await measure(servers[name], workload, clients, seconds))
    medians = {name: sorted(each)[ROUNDS // 2] for name, each in rounds.items()}
    baseline = max(each.per_cpu_second for name, each in medians.items() if name.startswith("mlserver"))
    report = {name: it._asdict() | {"ratio": it.per_cpu_second / baseline} for name, it in medians.items()}
    print(json.dumps(report, indent=2))


def main() -> None:
    """Starts all servers and compares them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mlserver", type=Path, help="virtual environment in which MLServer is installed")
    parser.add_argument("--clients", type=int, default=16, help="concurrent requests")
    parser.add_argument("--seconds", type=float, default=4, help="duration of one round for one server")
    options = parser.parse_args()
    # Extra threads only add overhead for small batches.
    os.environ.update(OMP_NUM_THREADS="1", OPENBLAS_NUM_THREADS="1")
    mlserver = options.mlserver.absolute()
    workload = Workload(mlserver)
    launchers = {
        "mlserver": run_mlserver(mlserver, workload, batch=0),
        "mlserver_batching": run_mlserver(mlserver, workload, batch=options.clients),
        "covey_python": run_covey(workload, "python"),
        "covey_native": run_covey(workload, "native"),
    }
    with ExitStack() as stack:
        servers = {name: stack.enter_context(launcher) for name, launcher in launchers.items()}
        for server in servers.values():
            wait_until_ready(server, workload.requests[0])
        asyncio.run(compare(servers, workload, options.clients, options.seconds))


if __name__ == "__main__":
    main()

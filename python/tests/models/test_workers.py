"""Python workers that leak, hang or crash are replaced, and a version with changed outputs still loads."""

from __future__ import annotations

import os
import threading
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from support.launcher import cli, wait_until
from support.zoo.runner import predict

import covey

ROWS = pd.DataFrame({"count": [1, 2, 3], "note": ["a", "b", "c"]})


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A separate node, so that its workers and findings end with this module."""
    with covey.start(tmp_path_factory.mktemp("workers") / "node", timeout=60, python_runtime=True) as client:
        yield client


def deploy(client: covey.Client, name: str, model: Any, **options: Any) -> None:
    client.log_model(model, name=name, alias="live", example=ROWS, **options)
    client.apply(covey.Deployment(name=name, model=name, alias="live"))
    predict(client, name, ROWS)


def metric(client: covey.Client, prefix: str) -> float:
    assert client.node
    with urllib.request.urlopen(f"http://{client.node.endpoint}/metrics") as reply:
        lines = reply.read().decode().splitlines()
    return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith(prefix))


def findings(client: covey.Client) -> str:
    return str(cli(client, "doctor"))


def test_a_leaking_worker_is_replaced_without_a_failed_request(client: covey.Client) -> None:
    kept: list[Any] = []

    def leak(rows: Any) -> Any:
        if "leak" in set(rows["note"]):
            kept.append(np.empty(200 << 20, np.uint8))
        return np.full(len(rows), os.getpid() if "leak" in set(rows["note"]) else 0)

    deploy(client, "leaking", leak, memory="1GiB")
    served = [client.predict("leaking", {"count": 1, "note": "leak"})["prediction"][0] for _ in range(7)]
    assert len(set(served)) > 1
    wait_until(
        lambda: "a worker was replaced recently: the model has exceeded its `memory`" in findings(client)
    )
    wait_until(lambda: metric(client, 'covey_replica_restarts_total{deployment="leaking"}') >= 1)


@pytest.mark.parametrize(
    ("fault", "reason"), [("hang", "exceeded its `timeout`"), ("crash", "exit status: 3")]
)
def test_another_worker_takes_the_call_of_one_that_fails(
    client: covey.Client, tmp_path: Path, fault: str, reason: str
) -> None:
    marker = str(tmp_path / "failed")

    def fail_once(rows: Any) -> Any:
        if "fail" in set(rows["note"]) and not Path(marker).exists():
            Path(marker).touch()
            threading.Event().wait() if fault == "hang" else os._exit(3)
        return rows["count"]

    deploy(client, fault, fail_once, workers=2, timeout="5s")
    ready = f'covey_python_workers_ready{{deployment="{fault}"}}'
    wait_until(lambda: metric(client, ready) == 2)
    assert client.predict(fault, {"count": 7, "note": "fail"})["prediction"].to_pylist() == [7]
    assert Path(marker).exists()
    wait_until(lambda: reason in findings(client))
    wait_until(lambda: "a worker was replaced recently" in str(cli(client, "deploy", "show", fault)))
    wait_until(lambda: metric(client, ready) == 2)


def test_a_declared_model_may_be_random_or_read_the_clock(client: covey.Client) -> None:
    start = time.time()

    def sample(rows: Any) -> Any:
        return np.random.default_rng().random(len(rows)) + time.time() - start

    with pytest.raises(covey.InvalidError, match="set `deterministic` to False"):
        client.log_model(sample, name="sampled", example=ROWS)
    deploy(client, "sampled", sample, deterministic=False)
    before = time.time() - start
    served = client.predict("sampled", ROWS)["prediction"].to_pylist()
    assert len(set(served)) == 3
    assert min(served) >= before
    assert client.get("model", "sampled")["status"] == "unverified"


def test_a_version_whose_outputs_have_changed_loads_after_a_restart(tmp_path: Path) -> None:
    today = tmp_path / "today"
    today.write_text("10")
    with covey.start(tmp_path / "node", timeout=60, python_runtime=True) as client:
        with pytest.warns(UserWarning, match="today`, which is not stored with the version"):
            deploy(client, "dated", lambda rows: int(today.read_text()) - rows["count"])
        assert "original returns" not in findings(client)
    today.write_text("11")
    with covey.start(tmp_path / "node", timeout=60, python_runtime=True) as client:
        assert predict(client, "dated", ROWS)["prediction"].to_pylist() == [10, 9, 8]
        wait_until(lambda: "original returns" in findings(client))
        assert metric(client, 'covey_model_faults_total{fault="mismatch"') >= 1

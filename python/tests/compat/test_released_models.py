"""Python models that release 0.3 has stored or serves keep their predictions and response types."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pytest
from support.launcher import cli
from support.releases import extract, unpack_binary
from support.zoo.runner import predict

import covey

RELEASE = "b8b6233"
ROWS = {"count": [1, 2, 30], "note": ["a", None, "lost"], "kind": ["x", "y", "x"]}
EXPECTED = {"prediction": [11.0, 22.0, 301.0], "score": [11.0, 22.0, 301.0], "length": [1.0, 7.0, 4.0]}
# Either package runs this.
PROGRAM = f"""
import sys, covey, pandas as pd

def score(rows):
    score = rows["count"] * 10 + rows["kind"].cat.codes + 1
    return pd.DataFrame({{"score": score, "length": rows["note"].fillna("missing").str.len()}})

client, name = covey.connect(sys.argv[1]), sys.argv[2]
example = pd.DataFrame({ROWS}).astype({{"kind": "category"}})
client.log_model(score, name=name, alias="live", example=example)
client.apply(covey.Deployment(name=name, model=name, alias="live"))
"""


def register(client: covey.Client, name: str, environment: dict[str, str]) -> None:
    assert client.node
    command = [sys.executable, "-c", PROGRAM, client.node.endpoint, name]
    result = subprocess.run(
        command, env=environment, capture_output=True, text=True, timeout=300, check=False
    )
    assert result.returncode == 0, result.stderr


def served(client: covey.Client, name: str) -> Any:
    table = predict(client, name, pd.DataFrame(ROWS)).arrow
    assert set(table.schema.types) == {pa.float64()}
    return table.to_pydict()


def test_the_released_package_registers_a_model_on_the_current_server(tmp_path: Path) -> None:
    extract(RELEASE, "python", tmp_path)
    path = os.pathsep.join([str(tmp_path / "python"), *sys.path])
    with covey.start(tmp_path / "node", timeout=60, python_runtime=True) as client:
        register(client, "released", {**os.environ, "PYTHONPATH": path})
        assert served(client, "released") == EXPECTED


@pytest.mark.full
def test_both_packages_register_models_before_and_after_an_upgrade(tmp_path: Path) -> None:
    extract(RELEASE, "python", tmp_path)
    path = os.pathsep.join([str(tmp_path / "python"), *sys.path])
    packages = {"released": {**os.environ, "PYTHONPATH": path}, "current": dict(os.environ)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", path)
        patch.setenv("COVEY_BINARY", str(unpack_binary(RELEASE, tmp_path)))
        with covey.start(tmp_path / "node", timeout=60, python_runtime=True) as client:
            for package, environment in packages.items():
                register(client, f"{package}-before", environment)
                assert served(client, f"{package}-before") == EXPECTED
            with pytest.raises(covey.InvalidError, match="require cluster version 4"):
                client.log_model(lambda rows: rows["note"], name="strings", example=pd.DataFrame(ROWS))
    with covey.start(tmp_path / "node", timeout=60, python_runtime=True) as client:
        cli(client, "upgrade", "finalize")
        for package, environment in packages.items():
            register(client, f"{package}-after", environment)
            assert served(client, f"{package}-before") == served(client, f"{package}-after") == EXPECTED
        # The meaning of the score is the same.
        register(client, "released-before", packages["current"])

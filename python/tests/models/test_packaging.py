"""A version holds the data files, wheels and index options that its model needs."""

from __future__ import annotations

import functools
import importlib
import shutil
import sys
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from support.wheels import write_wheel
from support.zoo.routes import log_flavor, tracking
from support.zoo.runner import predict

import covey
from covey.runtime import user_files

ROWS = pd.DataFrame({"count": [1, 2, 30]})
PRICING = """
import json
from importlib.resources import files
from pathlib import Path

RATES = Path(__file__).parent / "data" / "rates.json"

def price(rows):
    fee = int(files("pricing").joinpath("data/fee.txt").read_text())
    return rows["count"] * json.loads(RATES.read_text())["rate"] + fee
"""


def multiplier(module: str) -> Any:
    return lambda model_input: model_input["count"] * importlib.import_module(module).RATE


def serve(client: covey.Client, name: str, version: int = 1) -> list[float]:
    client.apply(covey.Deployment(name=f"{name}-{version}", model=name, version=version))
    served: list[float] = predict(client, f"{name}-{version}", ROWS)["prediction"].to_pylist()
    client.delete("deployment", f"{name}-{version}")
    return served


@pytest.fixture
def index(tmp_path: Path) -> Iterator[str]:
    """The URL of a package index that serves `tmp_path/index`."""
    handler = functools.partial(SimpleHTTPRequestHandler, directory=str(tmp_path / "index"))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_the_data_files_of_the_users_package_are_stored(
    client: covey.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    package = tmp_path / "pricing"
    (package / "data").mkdir(parents=True)
    files = {
        "__init__.py": PRICING,
        "data/rates.json": '{"rate": 3}',
        "data/fee.txt": "100",
        ".env": "hidden",
    }
    for name, text in files.items():
        (package / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    client.log_model(importlib.import_module("pricing").price, name="packaged", example=ROWS)
    stored = {Path(path).name for path in user_files.find(["pricing"], []).names}
    assert stored == {tmp_path.name, "pricing", "__init__.py", "data", "rates.json", "fee.txt"}
    shutil.rmtree(package)
    assert serve(client, "packaged") == [103, 106, 190]


def test_each_version_keeps_its_own_wheel(
    client: covey.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for rate in (7, 8):
        wheel = write_wheel(tmp_path / str(rate), "levy", rate)
        monkeypatch.syspath_prepend(wheel)
        sys.modules.pop("levy", None)
        client.log_model(multiplier("levy"), name="wheeled", example=ROWS, requirements=[str(wheel)])
        wheel.unlink()
    del sys.modules["levy"]
    assert [serve(client, "wheeled", version) for version in (1, 2)] == [[7, 14, 210], [8, 16, 240]]


def test_an_mlflow_model_installs_its_bundled_wheel(
    client: covey.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wheel = write_wheel(tmp_path, "bundled", 5)
    monkeypatch.syspath_prepend(wheel)
    options = {"code_paths": [str(wheel)], "pip_requirements": [f"code/{wheel.name}"], "input_example": ROWS}
    with tracking(client) as mlflow:
        uri = log_flavor("pyfunc", "bundled", python_model=multiplier("bundled"), **options)
        wheel.unlink()
        assert not mlflow.register_model(uri, "bundled").status_message
    assert serve(client, "bundled") == [5, 10, 150]


def test_an_mlflow_model_installs_from_its_private_index(
    client: covey.Client, tmp_path: Path, index: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(write_wheel(tmp_path / "index" / "internal", "internal", 4))
    options = {"pip_requirements": [f"--index-url {index}", "internal==1.0"], "input_example": ROWS}
    with tracking(client) as mlflow:
        uri = log_flavor("pyfunc", "indexed", python_model=multiplier("internal"), **options)
        assert not mlflow.register_model(uri, "indexed").status_message
    assert serve(client, "indexed") == [4, 8, 120]

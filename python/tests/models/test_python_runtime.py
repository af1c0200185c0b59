"""Python models in worker processes: inputs, faults, requirements and permissions."""

from __future__ import annotations

import importlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from support.launcher import enable_auth
from support.wheels import write_wheel

import covey

ROWS = pd.DataFrame({"count": [1, 2, 30, 4], "note": ["a", "", None, "lost card"]})


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A separate node, so that its workers end with this module."""
    with covey.start(tmp_path_factory.mktemp("runtime") / "node", timeout=60, python_runtime=True) as client:
        yield client


def deploy(client: covey.Client, name: str, model: Callable[[Any], Any], **options: Any) -> None:
    assert client.log_model(model, name=name, alias="live", example=ROWS, **options).runtime == "python"
    client.apply(covey.Deployment(name=name, model=name, alias="live", log_predictions=True))


def test_online_batch_and_monitored_predictions_match_the_function(client: covey.Client) -> None:
    def score(rows: Any) -> Any:
        return rows["count"].map(str).str.len() * 100 + rows["note"].fillna("missing").str.len()

    deploy(client, "lengths", score)
    client.apply(covey.Monitor(name="lengths", deployment="lengths", window="1d"))
    expected = [101, 100, 207, 109]
    assert client.predict("lengths", ROWS, ids=list("abcd"))["prediction"].to_pylist() == expected
    batch = client.predict_all("lengths", ROWS)
    assert (batch["prediction"].to_pylist(), str(batch["count"].type)) == (expected, "int64")
    assert set(client.drift("lengths", flush=True)["feature"].to_pylist()) >= {"count", "note"}
    assert client.label("lengths", ["a"], [1.0]).joined == 1
    # The first row's 7 does not become 7.0.
    mixed = client.predict("lengths", {"count": [7, None], "note": "a"})
    assert mixed["prediction"].to_pylist() == [101, 301]
    with pytest.raises(covey.InvalidError, match="`count` has a magnitude"):
        client.predict("lengths", {"count": 2**60 + 3, "note": "a"})


def test_exceptions_memory_exhaustion_and_crashes_affect_only_their_rows(client: covey.Client) -> None:
    def fragile(rows: Any) -> Any:
        notes = set(rows["note"])
        if "raise" in notes:
            raise KeyError("no such note")
        if "allocate" in notes:
            np.ones(3 << 30, dtype=np.uint8)
        if "crash" in notes:
            os._exit(3)
        return rows["count"]

    deploy(client, "fragile", fragile)
    mixed = client.predict("fragile", {"count": 5, "note": ["raise", "a", "allocate"]}, row_by_row=True)
    assert mixed["prediction"].to_pylist() == [None, 5, None]
    raised, _, exhausted = mixed["reason"].to_pylist()
    assert "KeyError: 'no such note'" in raised
    assert "`memory`" in exhausted
    with pytest.raises(covey.Error, match="exit status: 3"):
        client.predict("fragile", {"count": 5, "note": "crash"})
    deadline = time.monotonic() + 120
    while True:
        try:
            assert client.predict("fragile", {"count": 6, "note": "a"})["prediction"].to_pylist() == [6]
            break
        except covey.UnavailableError:
            assert time.monotonic() < deadline, "the worker was not restarted"


def test_a_version_whose_outputs_have_changed_does_not_take_over(
    client: covey.Client, tmp_path: Path
) -> None:
    factor = tmp_path / "factor"
    factor.write_text("2")
    deploy(client, "replayed", lambda rows: rows["count"])
    assert client.predict("replayed", ROWS).version == 1
    with pytest.warns(UserWarning, match="not stored with the version"):
        client.log_model(lambda rows: rows["count"] * int(factor.read_text()), name="replayed", example=ROWS)
    factor.write_text("3")
    with pytest.warns(UserWarning, match="output 0 is 3, but the original returns 2"):
        client.set_alias("replayed", "live", 2)
    assert client.predict("replayed", ROWS).version == 1
    client.set_alias("replayed", "live", 1)


def test_requirements_are_installed_once(
    client: covey.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    wheel = write_wheel(tmp_path, "tariff", 7)
    monkeypatch.syspath_prepend(wheel)

    def price(rows: Any) -> Any:
        return rows["count"] * importlib.import_module("tariff").RATE

    with pytest.raises(covey.InvalidError, match="No module named 'tariff'"):
        client.log_model(price, name="priced", example=ROWS)
    client.log_model(price, name="priced", example=ROWS, requirements=[f"tariff @ {wheel.as_uri()}"])
    wheel.unlink()
    client.apply(covey.Deployment(name="priced", model="priced", version=1))
    assert client.predict("priced", ROWS)["prediction"].to_pylist() == [7, 14, 210, 28]


def test_the_runtime_needs_the_operators_opt_in_and_its_own_permission(tmp_path: Path) -> None:
    def register(client: covey.Client, name: str) -> int:
        return client.log_model(lambda rows: rows["count"], name=name, example=ROWS).version

    with (
        covey.start(tmp_path / "node", timeout=60) as client,
        pytest.raises(covey.InvalidError, match="python_runtime=True"),
    ):
        register(client, "own")
    with covey.start(tmp_path / "node", timeout=60, python_runtime=True) as client:
        assert client.node
        grants = [
            covey.Grant(["read", "write"], ["model", "artifact"]),
            covey.Grant(["run"], ["model"], ["own"]),
        ]
        client.apply(covey.Role(name="author", grants=grants))
        tokens = enable_auth(client, notebook="author")
        with covey.connect(client.node.endpoint, token=tokens["notebook"]) as author:
            with pytest.raises(covey.PermissionDeniedError, match="run"):
                register(author, "other")
            assert register(author, "own") == 1

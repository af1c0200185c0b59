"""A pytest fixture for testing definitions on a real node.

Enable it with `pytest_plugins = ["covey.testing"]` in the top-level `conftest.py`.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest

from . import Client, start


@pytest.fixture
def covey_options() -> dict[str, Any]:
    """The keyword arguments of `covey.start` for `covey_client`. Override this fixture to change them."""
    return {}


@pytest.fixture
def covey_client(
    covey_options: dict[str, Any], tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Client]:
    """A client of a new, empty node. During the test, `covey.connect()` and the CLI use that node too."""
    directory = tmp_path_factory.mktemp("covey")
    # The code under test must not reach the developer's cluster, and the node must not take its settings.
    for name in list(os.environ):
        if name.startswith("COVEY_") and name != "COVEY_BINARY":
            monkeypatch.delenv(name)
    monkeypatch.setenv("COVEY_CONTEXTS", str(directory / "contexts.json"))
    with start(directory / "node", **covey_options) as client:
        assert client.node  # noqa: S101 (`start` sets it)
        monkeypatch.setenv("COVEY_ENDPOINT", f"http://{client.node.endpoint}")
        yield client

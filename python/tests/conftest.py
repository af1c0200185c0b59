"""One node for all tests, run by the package itself."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from manual import Reader

import covey


@pytest.fixture(scope="session", autouse=True)
def _no_settings_of_this_machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Isolates the tests from the user's endpoint and tokens."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("ENDPOINT", "CONTEXT", "TOKEN", "CA", "CERT", "KEY", "USER", "TIMEOUT"):
            patch.delenv(f"COVEY_{name}", raising=False)
        patch.setenv("COVEY_CONTEXTS", str(tmp_path_factory.mktemp("settings") / "contexts.json"))
        yield


@pytest.fixture(scope="session")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A client of a node with nothing in it."""
    with covey.start(tmp_path_factory.mktemp("nodes") / "node", timeout=60) as client:
        yield client


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    """Somebody who types the commands of the manual, and whose nodes end with the test."""
    reader = Reader(tmp_path)
    yield reader
    reader.stop()

"""One node for each test file, run by the package itself."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.manual import Shell

import covey

# These modules have plain assertions, whose failures show their values only if pytest rewrites them.
pytest.register_assert_rewrite(
    "support.callers",
    "support.guide_pages",
    "support.inference_calls",
    "support.part_files",
    "support.scenarios",
)


@pytest.fixture(scope="session", autouse=True)
def _isolated_settings(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Isolates the tests from the user's endpoint and tokens."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("ENDPOINT", "CONTEXT", "PROJECT", "TOKEN", "CA", "CERT", "KEY", "USER", "TIMEOUT"):
            patch.delenv(f"COVEY_{name}", raising=False)
        patch.setenv("COVEY_CONTEXTS", str(tmp_path_factory.mktemp("settings") / "contexts.json"))
        yield


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A client for an initially empty node. Each file has its own, so their names cannot collide."""
    with covey.start(tmp_path_factory.mktemp("nodes") / "node", timeout=60, python_runtime=True) as client:
        yield client


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """A shell for documented commands. Its background processes are killed after the test."""
    with Shell(tmp_path) as shell:
        yield shell

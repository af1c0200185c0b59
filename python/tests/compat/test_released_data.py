"""A release's recorded queries that need Python or an ADBC driver. `node/tests/compat` runs the others."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.databases.drivers import library
from support.launcher import cli, wait_for
from support.releases import RELEASES, extract

import covey
from covey.node import find_binary

LAKE = Path("/tmp/covey-lake")  # noqa: S108 (the path in the stored sources)


def releases_with(queries: str) -> list[str]:
    return sorted(path.parent.name for path in RELEASES.glob(f"*/answers-{queries}.txt"))


@contextmanager
def source_files(commit: str) -> Iterator[None]:
    """Extracts a release's source files. The Rust tests use the same path, and take the same lock."""
    with LAKE.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        LAKE.mkdir()
        try:
            extract(commit, "lake", LAKE.parent)
            yield
        finally:
            shutil.rmtree(LAKE)


@contextmanager
def released_node(commit: str, directory: Path, *options: str) -> Iterator[str]:
    """Runs the current binary on a release's data. Yields its endpoint once every deployment is ready."""
    extract(commit, "data", directory)
    with covey.start(directory / "data", options=options, timeout=60) as client:
        assert client.node
        wait_for(
            lambda: cli(client, "deploy", "list", "--project", "*"),
            lambda deployments: deployments and all(each["ready"] for each in deployments),
            poll=0.2,
        )
        yield f"http://{client.node.endpoint}"


def parse(text: str) -> dict[str, Any]:
    """The JSON output and the exit status of each query in the output of `answers.sh`."""
    blocks = (block.strip().splitlines() for block in text.split("\n$ covey ")[1:])
    return {query: [json.loads("".join(lines) or "null"), status] for query, *lines, status in blocks}


def without_added_fields(current: Any, recorded: Any) -> Any:
    if isinstance(current, dict) and isinstance(recorded, dict):
        return {key: without_added_fields(current[key], recorded[key]) for key in current if key in recorded}
    if isinstance(current, list) and isinstance(recorded, list) and len(current) == len(recorded):
        return list(map(without_added_fields, current, recorded))
    return current


def assert_recorded(commit: str, queries: str, endpoint: str, *packages: Path) -> None:
    """Compares the current responses with the recorded ones. `packages` precede the installed packages."""
    path = os.pathsep.join([*map(str, packages), *sys.path])
    result = subprocess.run(
        ["bash", str(RELEASES / commit / "answers.sh"), find_binary(), endpoint, queries],
        env={**os.environ, "PYTHON": sys.executable, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    recorded = parse((RELEASES / commit / f"answers-{queries}.txt").read_text())
    assert recorded
    assert without_added_fields(parse(result.stdout), recorded) == recorded


@pytest.mark.parametrize("commit", releases_with("database"))
def test_a_database_source_resumes_from_its_stored_cursor(commit: str, tmp_path: Path) -> None:
    options = f"--allow-source=sqlite://{LAKE}", f"--allow-driver=sqlite={library('sqlite')}"
    with source_files(commit), released_node(commit, tmp_path, *options) as endpoint:
        assert_recorded(commit, "database", endpoint)


@pytest.mark.parametrize("commit", releases_with("notebook"))
@pytest.mark.parametrize("package", ["current", "released"])
def test_stored_events_and_endpoints_keep_working(commit: str, package: str, tmp_path: Path) -> None:
    packages = []
    if package == "released":
        extract(commit, "python", tmp_path)
        packages.append(tmp_path / "python")
    with released_node(commit, tmp_path) as endpoint:
        assert_recorded(commit, "notebook", endpoint, *packages)

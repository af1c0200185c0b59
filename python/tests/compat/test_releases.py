"""A program written for a released Python package works with the current server, with either package."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.releases import RECORDED, WITHOUT_PACKAGE, extract

import covey

PROGRAM = Path(__file__).parents[1] / "support" / "scripts" / "released_program.py"


def run_program(packages: Path, directory: Path) -> None:
    """Runs the program against a new node, and checks that it imported `covey` from `packages`."""
    with covey.start(directory / "node", timeout=60) as client:
        assert client.node
        result = subprocess.run(
            [sys.executable, str(PROGRAM), client.node.endpoint],
            env={**os.environ, "PYTHONPATH": os.pathsep.join([str(packages), *sys.path])},
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
    assert result.returncode == 0, result.stderr
    assert Path(result.stdout.splitlines()[-1]) == packages / "covey" / "__init__.py"


@pytest.mark.parametrize("commit", sorted({path.name for path in RECORDED.iterdir()} - WITHOUT_PACKAGE))
def test_a_released_package_works_with_the_current_server(commit: str, tmp_path: Path) -> None:
    extract(commit, "python", tmp_path)
    run_program(tmp_path / "python", tmp_path)


def test_the_same_program_works_with_the_current_package(tmp_path: Path) -> None:
    run_program(Path(covey.__file__).parents[1], tmp_path)

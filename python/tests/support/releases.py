"""Finds and unpacks the binaries, packages and recorded data of earlier releases."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pyarrow as pa
import pytest

from support.manual import ROOT

RELEASES = ROOT / "compat"
RECORDED = ROOT / "node" / "tests" / "compat" / "released"
WITHOUT_PACKAGE = {"77fd508"}


def unpack_binary(commit: str, directory: Path) -> Path:
    """Extracts a release's binary. Skips the test if none is supplied or built."""
    assert (RELEASES / commit).is_dir()
    command = [str(ROOT / "deploy" / "releases.sh"), "path", commit]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    if found.returncode != 0:
        pytest.skip(found.stderr.strip())
    binary = directory / "covey"
    archive = found.stdout.strip()
    with pa.input_stream(archive, compression="zstd") as source, binary.open("wb") as target:
        shutil.copyfileobj(source, target)
    binary.chmod(0o755)
    return binary


def extract(commit: str, name: str, directory: Path) -> None:
    with pa.input_stream(RELEASES / commit / f"{name}.tar.zst", compression="zstd") as archive:
        subprocess.run(["tar", "--extract"], input=archive.read(), cwd=directory, check=True)

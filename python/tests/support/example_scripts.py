"""Runs the scripts in `examples`."""

from __future__ import annotations

import runpy
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.manual import ROOT


@contextmanager
def run_example(name: str, directory: Path, *arguments: str) -> Iterator[SimpleNamespace]:
    """Yields a finished script's variables, and then stops its node."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(directory)
        patch.setattr("sys.argv", ["run.py", *arguments])
        variables = SimpleNamespace(**runpy.run_path(str(ROOT / "examples" / name / "run.py")))
        with variables.client:
            yield variables

"""Separate virtual environments for clients with their own dependencies."""

from __future__ import annotations

import fcntl
import subprocess
import sys
import venv
from collections.abc import Sequence
from pathlib import Path

INSTALL = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]


def cached(name: str, requirements: Sequence[str]) -> Path:
    """Returns the interpreter of a cached virtual environment with these requirements."""
    directory = Path(sys.prefix).parent / name
    python, installed = directory / "environment" / "bin" / "python", directory / "installed.txt"
    requested = "\n".join(requirements)
    # Concurrent tests may need the same environment.
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not installed.exists() or installed.read_text() != requested:
            venv.create(directory / "environment", clear=True, with_pip=True)
            subprocess.run([str(python), *INSTALL, *requirements], check=True)
            installed.write_text(requested)
    return python

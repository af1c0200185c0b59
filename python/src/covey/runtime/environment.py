"""Installs a model's requirements into a cached virtual environment.

An environment holds only the packages that differ from those of the node's interpreter.
"""

from __future__ import annotations

import fcntl
import hashlib
import importlib.util
import re
import site
import subprocess
import sys
import tempfile
import venv
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from .. import _moved
from ..errors import InvalidError
from .requirements import is_satisfied

# A longer line is not a file name.
_NAME_MAX = 255
_INSTALL = ("-m", "pip", "install", "--quiet", "--no-input", "--disable-pip-version-check", "--no-cache-dir")


def interpreter(
    requirements: Sequence[str], files: Path, cache: Path, variables: Mapping[str, str]
) -> Path | None:
    """Returns an interpreter with these packages, or None if this one has them.

    Paths in `requirements` are relative to `files`. pip gets `variables`.
    """
    missing = [line for line in requirements if not is_satisfied(line, files)]
    if not missing:
        return None
    bases = [path for path in (*site.getsitepackages(), site.getusersitepackages()) if path in sys.path]
    installed = sorted(str(path) for base in bases for path in Path(base).glob("*.dist-info"))
    contents = [digest for line in sorted(requirements) for digest in _digests(line, files)]
    key = hashlib.sha256(
        repr((sys.version, installed, sorted(requirements), *contents)).encode()
    ).hexdigest()[:16]
    directory = cache / key
    python, complete = directory / "bin" / "python", directory / "requirements.txt"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f"{key}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            venv.create(directory, clear=True, symlinks=True, with_pip=not importlib.util.find_spec("pip"))
            inherited = "".join(f"import site; site.addsitedir({base!r})\n" for base in bases)
            (next(directory.glob("lib/python*/site-packages")) / "covey-base.pth").write_text(inherited)
            _install(python, requirements, files, variables)
            # pip keeps an inherited package that has the name and version of a wheel.
            if wheels := [line for line in missing if line.endswith(".whl") and (files / line).is_file()]:
                _install(python, wheels, files, variables, "--force-reinstall", "--no-deps")
            complete.write_text("\n".join(requirements))
    return python


def _digests(line: str, files: Path) -> list[str]:
    """The digests of the version's own files that a line names. Another version may reuse a name."""
    name = re.split(r"[ =]", line, maxsplit=1)[-1].strip() if line.startswith("-") else line
    path = files / name
    if len(name) > _NAME_MAX or Path(name).is_absolute() or not path.exists():
        return []
    found = sorted(path.rglob("*")) if path.is_dir() else [path]
    return [hashlib.sha256(file.read_bytes()).hexdigest() for file in found if file.is_file()]


def _install(
    python: Path, requirements: Sequence[str], files: Path, variables: Mapping[str, str], *options: str
) -> None:
    with tempfile.NamedTemporaryFile("w", suffix=".txt", dir=files, encoding="utf-8") as file:
        file.write("\n".join(requirements))
        file.flush()
        command = [str(python), *_INSTALL, *options, "--requirement", file.name]
        result = subprocess.run(  # noqa: S603 (pip)
            command, cwd=files, env=variables, capture_output=True, text=True, check=False
        )
    if result.returncode:
        lines = result.stderr.splitlines()
        errors = [line[:300] for line in lines if line.lower().startswith("error")] or lines[-1:]
        reason = f"its requirements cannot be installed: {' '.join(errors)}"
        raise InvalidError(reason, "correct `requirements`, or install them for the node's interpreter")


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

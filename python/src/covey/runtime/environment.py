"""Installs a model's requirements into a cached virtual environment.

An environment holds only the packages that differ from those of the node's interpreter.
"""

from __future__ import annotations

import fcntl
import hashlib
import importlib.metadata
import importlib.util
import site
import subprocess
import sys
import venv
from collections.abc import Mapping, Sequence
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from ..errors import InvalidError
from .options import parse_requirement

_INSTALL = ("-m", "pip", "install", "--quiet", "--no-input", "--disable-pip-version-check", "--no-cache-dir")


def merge(detected: Sequence[str], requested: Sequence[str]) -> list[str]:
    """Combines requirements. A requested one replaces the detected one for its package."""
    replaced = {canonicalize_name(parse_requirement(line).name) for line in requested}
    kept = [line for line in detected if canonicalize_name(parse_requirement(line).name) not in replaced]
    return [*kept, *requested]


def interpreter(requirements: Sequence[str], cache: Path, variables: Mapping[str, str]) -> Path | None:
    """Returns an interpreter with these packages, or None if this one has them. pip gets `variables`."""
    if all(_is_satisfied(parse_requirement(line)) for line in requirements):
        return None
    bases = [path for path in (*site.getsitepackages(), site.getusersitepackages()) if path in sys.path]
    installed = sorted(str(path) for base in bases for path in Path(base).glob("*.dist-info"))
    key = hashlib.sha256(repr((sys.version, installed, sorted(requirements))).encode()).hexdigest()[:16]
    directory = cache / key
    python, complete = directory / "bin" / "python", directory / "requirements.txt"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f"{key}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            venv.create(directory, clear=True, symlinks=True, with_pip=not importlib.util.find_spec("pip"))
            inherited = "".join(f"import site; site.addsitedir({base!r})\n" for base in bases)
            (next(directory.glob("lib/python*/site-packages")) / "covey-base.pth").write_text(inherited)
            _install(python, requirements, variables)
            complete.write_text("\n".join(requirements))
    return python


def _install(python: Path, requirements: Sequence[str], variables: Mapping[str, str]) -> None:
    command = [str(python), *_INSTALL, *requirements]
    result = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)  # noqa: S603 (parsed)
    if result.returncode:
        lines = result.stderr.splitlines()
        errors = [line[:300] for line in lines if line.lower().startswith("error")] or lines[-1:]
        reason = f"its requirements cannot be installed: {' '.join(errors)}"
        raise InvalidError(reason, "correct `requirements`, or install them for the node's interpreter")


def _is_satisfied(requirement: Requirement) -> bool:
    if requirement.marker and not requirement.marker.evaluate():
        return True
    try:
        version = importlib.metadata.version(requirement.name)
    except importlib.metadata.PackageNotFoundError:
        return False
    is_plain = not requirement.url and not requirement.extras
    return is_plain and requirement.specifier.contains(version, prereleases=True)

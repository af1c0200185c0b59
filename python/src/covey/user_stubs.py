"""Finds `covey.v1` stubs that an application has generated from the .proto files.

protoc writes no `__init__.py`, and Python prefers this regular package to such a namespace package anywhere
on `sys.path`. So `covey.v1` has to add the application's directories to its own search path.
"""

from __future__ import annotations

import pkgutil
from pathlib import Path


def directories() -> list[str]:
    """The `covey/v1` directories that contain an application's stubs, in the order of `sys.path`."""
    packages = map(Path, pkgutil.extend_path([], "covey"))
    return [str(package / "v1") for package in packages if _has_stubs(package)]


def _has_stubs(package: Path) -> bool:
    # This package ships only messages: service stubs inside it were installed by another distribution.
    is_client = (package / "from_mlflow.py").exists()
    suffixes = ("_pb2_grpc",) if is_client else ("_pb2", "_grpc")
    return any(module.name.endswith(suffixes) for module in pkgutil.iter_modules([str(package / "v1")]))

"""Exports trained versions for other libraries."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Literal

from ..calls.references import ModelName
from ..errors import InvalidError
from ..node import subcommands
from ..transport.effects import Plan
from .versions import find_version


def export_model(
    model: ModelName,
    path: str | os.PathLike[str],
    version: int | None = None,
    *,
    alias: str | None = None,
    format: Literal["lightgbm", "onnx"] | None = None,  # noqa: A002 (the name in the CLI)
) -> Plan[Path]:
    """Writes a tree model that Covey has trained to a file, and returns its path.

    Args:
        model: The model name.
        path: The file to write.
        version: The version number. Defaults to the newest.
        alias: An alias to resolve instead of a version number.
        format: `onnx` for any tree model, or `lightgbm` for boosted trees. Defaults to `onnx` for a path that
            ends with `.onnx`, and otherwise to `lightgbm`.
    """
    if format not in (None, "lightgbm", "onnx"):
        raise InvalidError(f"`format` is {format!r}", 'pass "lightgbm" or "onnx"')
    file = Path(path)
    chosen = format or ("onnx" if file.suffix.lower() == ".onnx" else "lightgbm")
    found = yield from find_version(model, version, alias)
    yield from subcommands.run(
        ["model", "export", f"--format={chosen}", f"--to={file}", f"{found.model}@{found.number}"]
    )
    return file

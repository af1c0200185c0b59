"""Converts a model that was registered through MLflow, for its node to verify."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

from ..importing import mlflow_models, native, original
from . import stored


def convert(source: Path, target: Path) -> None:
    """Writes the expected outputs and the files for both runtimes. `result.json` lists them."""
    directory = mlflow_models.unpack(source)
    model, example = mlflow_models.load(directory)
    recorded = original.record(
        model, original.Options(example=example, method=mlflow_models.method(directory))
    )
    signature, names = recorded.predictor.signature, recorded.names
    files = {original.EXPECTED_FILE: recorded.expected_file(), **stored.describe(signature)}
    is_unnamed = signature.layout != "frame" and example is None
    result = {
        "inputs": [f"f{index}" for index in range(len(names))] if is_unnamed else names,
        "expected": original.EXPECTED_FILE,
        "relative_tolerance": recorded.relative_tolerance,
        "absolute_tolerance": recorded.absolute_tolerance,
        "python": [stored.SIGNATURE],
    }
    with contextlib.suppress(native.UnsupportedError, StopIteration):
        conversion = next(each for each in recorded.conversions() if not each.breaks_ties)
        result["native"] = name = f"covey-{conversion.file}"
        files[name] = conversion.data
    target.mkdir()
    for name, data in files.items():
        (target / name).write_bytes(data)
    (target / "result.json").write_text(json.dumps(result))

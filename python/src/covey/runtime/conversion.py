"""Converts a model that was registered through MLflow, for its node to verify."""

from __future__ import annotations

import contextlib
import json
from dataclasses import replace
from pathlib import Path

from ..importing import mlflow_models, native, original
from ..importing.options import METADATA, METADATA_PREFIX
from ..importing.recorded import EXPECTED_FILE
from . import stored
from .options import SETTINGS, WorkerOptions

_TYPED_SIGNATURE = "covey-signature.pb"


def convert(source: Path, target: Path, *, is_typed: bool, is_bound: bool) -> None:
    """Writes the expected outputs and the files for both runtimes. `result.json` lists them.

    `is_typed` says whether the cluster can store a typed signature, and `is_bound` whether tags describe
    the inputs.
    """
    model, options, settings = mlflow_models.read(mlflow_models.unpack(source), is_typed=is_typed)
    worker = WorkerOptions((), **{name: settings[name] for name in SETTINGS if name in settings})
    recorded = original.record(model, replace(options, is_bound=is_bound))
    if unknown := sorted(settings.keys() - {*METADATA, *SETTINGS}):
        note = f"the metadata `{METADATA_PREFIX}{unknown[0]}` is unknown, and has no effect"
        recorded = replace(recorded, warnings=(*recorded.warnings, note))
    signature, names = recorded.predictor.signature, recorded.names
    files = {EXPECTED_FILE: recorded.expected_file(), **stored.describe(signature, worker, is_typed=is_typed)}
    is_unnamed = signature.layout != "frame" and options.example is None
    result = {
        "inputs": [f"f{index}" for index in range(len(names))] if is_unnamed else names,
        "expected": EXPECTED_FILE,
        "relative_tolerance": options.tolerance,
        "absolute_tolerance": options.tolerance * recorded.scale,
        "python": [stored.SIGNATURE],
    }
    if is_typed:
        result["typed_signature"] = _TYPED_SIGNATURE
        files[_TYPED_SIGNATURE] = recorded.typed_signature().SerializeToString()
    with contextlib.suppress(native.UnsupportedError, StopIteration):
        conversion = next(each for each in recorded.conversions() if not each.breaks_ties)
        result["native"] = name = f"covey-{conversion.file}"
        files[name] = conversion.data
    target.mkdir()
    for name, data in files.items():
        (target / name).write_bytes(data)
    (target / "result.json").write_text(json.dumps(result))

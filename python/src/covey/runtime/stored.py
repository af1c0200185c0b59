"""The files of a model version that the Python runtime serves."""

from __future__ import annotations

import json
import pickle
import sys
from collections.abc import Sequence
from pathlib import Path

from ..errors import InvalidError
from ..importing import mlflow_models
from ..importing.onnx_graph import OnnxGraph
from ..importing.original import unwrap
from ..importing.predictor import Predictor, is_from
from ..importing.signature import Signature
from ..importing.text import Encoder

DESCRIPTION, SIGNATURE = "python-model.json", "python-signature.json"
_PICKLE, _REQUIREMENTS, _VERSION = "python-model.pkl", "python-requirements.txt", "python-version.txt"
_PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"


def describe(signature: Signature, memory: str | None = None) -> dict[str, bytes]:
    """The files that describe a model to the server and to the worker."""
    inputs = [
        {"name": str(position), "kind": "text" if each.is_text else "number"}
        for position, each in enumerate(signature.inputs)
    ]
    description = {
        "python_runtime": True,
        "inputs": inputs,
        "answer": signature.answer,
        "outputs": signature.outputs,
        # The first start on a node may install requirements.
        "start_within": "10m",
        **({} if memory is None else {"memory": memory}),
    }
    text = json.dumps(description, ensure_ascii=False)
    return {DESCRIPTION: text.encode(), SIGNATURE: signature.to_json().encode()}


def serialize(predictor: Predictor, requested: Sequence[str]) -> dict[str, bytes]:
    """The files that hold a model. `requested` adds to the detected requirements, or replaces one by name."""
    from . import environment, pickling

    model = predictor.model
    try:
        if is_from(model, "mlflow") and hasattr(model, "metadata"):
            return {**mlflow_models.pack(model), _REQUIREMENTS: "\n".join(requested).encode()}
        pickled = pickling.dump(model)
    except Exception as error:
        reason = f"the {type(model).__name__} cannot be serialized: {error}"
        raise InvalidError(reason, "remove open files, connections and locks from it") from error
    packages = pickled.packages | ({"pandas"} if predictor.signature.layout == "frame" else set())
    packages |= model.packages if isinstance(model, Encoder) else set()
    packages |= {"onnx", "onnxruntime"} if isinstance(model, OnnxGraph) else set()
    # The estimators of boosting libraries import scikit-learn without requiring it.
    packages |= {"sklearn"} if is_from(model, "sklearn") else set()
    lines = environment.merge(pickling.pins(packages), requested)
    version = {_VERSION: _PYTHON.encode()} if pickled.has_code else {}
    return {_PICKLE: pickled.data, _REQUIREMENTS: "\n".join(lines).encode(), **version}


def requirements(directory: Path) -> list[str]:
    """The packages that `load` needs."""
    from . import environment

    file = directory / _REQUIREMENTS
    own = file.read_text(encoding="utf-8").splitlines() if file.exists() else []
    if (directory / _PICKLE).exists():
        return own
    return environment.merge(["pandas", *mlflow_models.requirements(mlflow_models.unpack(directory))], own)


def load(directory: Path) -> Predictor:
    """Loads a version's files. This runs the model's code."""
    signature = Signature.from_json((directory / SIGNATURE).read_text(encoding="utf-8"))
    if not (directory / _PICKLE).exists():
        return Predictor(unwrap(mlflow_models.load(mlflow_models.unpack(directory))[0]), signature)
    if (directory / _VERSION).exists() and (version := (directory / _VERSION).read_text()) != _PYTHON:
        reason = f"the model contains code for Python {version}, but this is Python {_PYTHON}"
        raise InvalidError(reason, f"register it from Python {_PYTHON}")
    with (directory / _PICKLE).open("rb") as file:
        return Predictor(pickle.load(file), signature)  # noqa: S301 (running the model's code is the purpose)

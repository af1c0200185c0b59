"""The files of a model version that the Python runtime serves."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from ..errors import Error, InvalidError, warn
from ..importing import mlflow_models
from ..importing.onnx_graph import OnnxGraph
from ..importing.original import silenced, unwrap
from ..importing.predictor import Predictor, is_from
from ..importing.recorded import Original
from ..importing.signature import Signature
from ..importing.text import Encoder
from . import user_files
from .options import WorkerOptions
from .requirements import bundle, is_from_index, merge, to_wheel

DESCRIPTION, SIGNATURE = "python-model.json", "python-signature.json"
_PICKLE, _REQUIREMENTS, _VERSION = "python-model.pkl", "python-requirements.txt", "python-version.txt"
_PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"


def describe(signature: Signature, worker: WorkerOptions, *, is_typed: bool) -> dict[str, bytes]:
    """The files that describe a model to the server and to the worker."""
    if not is_typed and (worker.workers or worker.timeout):
        reason = "`workers` and `timeout` require cluster version 4"
        raise InvalidError(reason, "finish the upgrade with `covey upgrade finalize`")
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
        **worker.description(),
    }
    text = json.dumps(description, ensure_ascii=False)
    return {DESCRIPTION: text.encode(), SIGNATURE: signature.to_json().encode()}


def serialize(recorded: Original, worker: WorkerOptions) -> dict[str, bytes]:
    """The files that hold a model. Given requirements add to the detected ones, or replace one by name."""
    from . import pickling

    model, is_typed = recorded.predictor.model, recorded.options.is_typed
    requested, files = bundle(worker.requirements) if is_typed else (list(worker.requirements), {})
    try:
        if mlflow_models.is_pyfunc(model):
            return {**mlflow_models.pack(model), **files, _REQUIREMENTS: "\n".join(requested).encode()}
        pickled = pickling.dump(model, lambda modules: _user_files(recorded, modules) if is_typed else None)
    except Error:
        raise
    except Exception as error:
        reason = f"the {type(model).__name__} cannot be serialized: {error}"
        raise InvalidError(reason, "remove open files, connections and locks from it") from error
    detected = []
    for distribution in pickling.distributions(pickled.packages | _indirect_packages(recorded.predictor)):
        name = distribution.metadata["Name"]
        # Package indexes do not serve local versions such as 2.5.0+cpu.
        line = f"{name}=={distribution.version.partition('+')[0]}"
        if not is_from_index(distribution) and line in merge([line], requested):
            if wheel := is_typed and to_wheel(distribution):
                line, files[wheel[0]] = wheel
            else:
                warn(
                    f"`{name}` is not from a package index; install it on every node, or pass its wheel "
                    "in `requirements`"
                )
        detected.append(line)
    files |= {_VERSION: _PYTHON.encode()} if pickled.has_code else {}
    files |= {user_files.ARCHIVE: pickled.files.archive()} if pickled.files else {}
    return {_PICKLE: pickled.data, _REQUIREMENTS: "\n".join(merge(detected, requested)).encode(), **files}


def requirements(directory: Path) -> tuple[list[str], Path]:
    """The packages that `load` needs, and the directory that their paths are relative to."""
    file = directory / _REQUIREMENTS
    own = file.read_text(encoding="utf-8").splitlines() if file.exists() else []
    if (directory / _PICKLE).exists():
        return own, directory
    files = mlflow_models.unpack(directory)
    return merge(["pandas", *mlflow_models.requirements(files)], own), files


def load(directory: Path) -> Predictor:
    """Loads a version's files. This runs the model's code."""
    signature = Signature.from_json((directory / SIGNATURE).read_text(encoding="utf-8"))
    if not (directory / _PICKLE).exists():
        model = mlflow_models.load(mlflow_models.unpack(directory), as_pyfunc=signature.is_pyfunc)
        return Predictor(unwrap(model), signature)
    if (directory / _VERSION).exists() and (version := (directory / _VERSION).read_text()) != _PYTHON:
        reason = f"the model contains code for Python {version}, but this is Python {_PYTHON}"
        raise InvalidError(reason, f"register it from Python {_PYTHON}")
    with (directory / _PICKLE).open("rb") as file:
        return Predictor(user_files.unpickle(file, directory), signature)


def _user_files(recorded: Original, modules: set[str]) -> user_files.UserFiles:
    """The files to store. Warns about others that the model reads."""
    with silenced():
        opened = user_files.opened_by(lambda: recorded.predictor.predict(recorded.rows))
    files = user_files.find(modules, opened)
    if others := sorted(path for path in opened if str(path) not in files.names):
        warn(
            f"the model reads `{others[0]}`, which is not stored with the version, so every node needs it; "
            "to store it, move it into the model's package, or read it before log_model"
        )
    return files


def _indirect_packages(predictor: Predictor) -> set[str]:
    """The packages that a model needs without referring to them."""
    model, signature = predictor.model, predictor.signature
    packages = {"pandas"} if signature.layout == "frame" or signature.container == "series" else set()
    containers = {"polars": "polars", "torch": "torch", "sparse": "scipy"}
    packages |= {package for name, package in containers.items() if signature.container == name}
    packages |= model.packages if isinstance(model, Encoder) else set()
    packages |= {"onnx", "onnxruntime"} if isinstance(model, OnnxGraph) else set()
    # The estimators of boosting libraries import scikit-learn without requiring it.
    return packages | ({"sklearn"} if is_from(model, "sklearn") else set())

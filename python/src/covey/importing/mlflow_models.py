"""Reads MLflow model directories, and converts them to and from the flat file names of a model version."""

from __future__ import annotations

import importlib.metadata
import re
import shutil
import string
import tempfile
from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote

import numpy as np
import pyarrow as pa

from .. import _moved
from ..errors import InvalidError
from .options import METADATA, METADATA_PREFIX, Options

_DIRECTORY = "covey-mlflow-model"
_UNESCAPED = "".join(sorted(set(string.punctuation) - set("%+/\\")))
_MLFLOW = re.compile(r"^mlflow(?=$|[\s=<>~!;])")
# Flavors whose pyfunc only wraps the library's own object.
_LIBRARIES = ("sklearn", "xgboost", "lightgbm", "catboost", "onnx")
_TYPES = {
    "boolean": pa.bool_(),
    "integer": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
    "datetime": pa.timestamp("ns"),
}


def unpack(files: Path) -> Path:
    """Restores the model directory from files with escaped names, in a subdirectory if necessary."""
    sources = [file for file in files.iterdir() if file.is_file()]
    if not any("%" in file.name for file in sources):
        return files
    directory = files / _DIRECTORY
    for source in sources:
        path = PurePosixPath(unquote(source.name))
        if path.is_absolute() or ".." in path.parts:
            raise ValueError(f"file name {source.name!r} is outside the model directory")
        target = directory / path
        target.parent.mkdir(parents=True, exist_ok=True)
        try:
            target.hardlink_to(source)
        except FileExistsError:
            continue
        except OSError:
            shutil.copyfile(source, target)
    return directory


def pack(model: Any) -> dict[str, bytes]:
    """The files of a loaded pyfunc model, by escaped name."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = _restore(model, Path(temporary, "model"))
        return {
            quote(file.relative_to(directory).as_posix(), safe=_UNESCAPED): file.read_bytes()
            for file in sorted(directory.rglob("*"))
            if file.is_file() and "__pycache__" not in file.parts
        }


def requirements(directory: Path) -> list[str]:
    """The lines of the model's pip requirements. Loading it needs only the MLflow client."""
    file = directory / "requirements.txt"
    lines = file.read_text(encoding="utf-8").replace("\\\n", " ").splitlines() if file.exists() else []
    lines = [line.split(" #")[0].strip() for line in lines]
    lines = [_MLFLOW.sub("mlflow-skinny", line) for line in lines if line and line[0] != "#"]
    # MLflow records `xgboost` even for the CPU build, which provides the same module.
    if any(importlib.metadata.distributions(name="xgboost-cpu")):
        lines = [re.sub(r"^xgboost(?===|$)", "xgboost-cpu", line) for line in lines]
    return lines if any(line.startswith("mlflow-skinny") for line in lines) else ["mlflow-skinny", *lines]


def is_pyfunc(model: object) -> bool:
    """Whether a model is one that `mlflow.pyfunc.load_model` has returned."""
    return any(kind.__name__ == "PyFuncModel" for kind in type(model).__mro__)


def load(directory: Path, *, as_pyfunc: bool = False) -> Any:
    """Loads the library's own object, or else the pyfunc. This runs the model's code."""
    flavor = "pyfunc" if as_pyfunc else _flavor(_metadata(directory).flavors)
    return importlib.import_module(f"mlflow.{flavor}").load_model(str(directory))


def read(directory: Path, *, is_typed: bool) -> tuple[Any, Options, dict[str, Any]]:
    """Loads the object to serve. Also returns its options, and all of Covey's keys in its metadata."""
    metadata = _metadata(directory)
    # Only the pyfunc takes parameters.
    model = load(directory, as_pyfunc=is_typed and bool(metadata.get_params_schema()))
    pyfunc = model if is_pyfunc(model) else None
    if pyfunc is None and "python_function" in metadata.flavors:
        # MLflow's wrapper lacks methods that Covey serves, such as `decision_function`.
        with suppress(importlib.import_module("mlflow.exceptions").MlflowException):
            pyfunc = load(directory, as_pyfunc=True)
    example = _example(metadata, metadata.load_input_example(str(directory)))
    if model is not pyfunc and isinstance(example, dict):
        is_table = all(np.ndim(values) <= 1 for values in example.values())
        example = (
            importlib.import_module("pandas").DataFrame({it: np.atleast_1d(example[it]) for it in example})
            if is_table
            else None
        )
    method = metadata.flavors.get("python_function", {}).get("predict_fn")
    method = None if method == "predict" or model is pyfunc else method
    options = Options(example, method=method, is_typed=is_typed, pyfunc=pyfunc, is_from_mlflow=True)
    own = settings(metadata)
    return model, replace(options, **{name: own[name] for name in METADATA if name in own}), own


def with_defaults(pyfunc: Any, options: Options) -> Options:
    """Completes the arguments of `log_model` with a loaded model's example and metadata."""
    own, defaults = settings(pyfunc.metadata), Options()
    unset = {
        name: own[name]
        for name in METADATA
        if name in own and getattr(options, name) in (getattr(defaults, name), [])
    }
    if options.example is None and not options.inputs:
        unset |= {
            "example": _example(pyfunc.metadata, getattr(pyfunc, "input_example", None)),
            "is_from_mlflow": True,
        }
    unset.pop("method", None)
    return replace(options, pyfunc=pyfunc, **unset)


def settings(metadata: Any) -> dict[str, Any]:
    """Covey's keys in a model's metadata, without their prefix."""
    pairs = (metadata.metadata or {}).items()
    return {
        key.removeprefix(METADATA_PREFIX): value
        for key, value in pairs
        if str(key).startswith(METADATA_PREFIX)
    }


def _metadata(directory: Path) -> Any:
    return importlib.import_module("mlflow.models").Model.load(str(directory))


def _restore(model: Any, directory: Path) -> Path:
    """A loaded model does not record its directory, so it is downloaded or saved again."""
    metadata, download = model.metadata, importlib.import_module("mlflow.artifacts").download_artifacts
    if getattr(metadata, "model_id", None):
        return Path(download(f"models:/{metadata.model_id}", dst_path=str(directory)))
    if getattr(metadata, "run_id", None):
        return Path(download(f"runs:/{metadata.run_id}/{metadata.artifact_path}", dst_path=str(directory)))
    flavor, settings = _flavor(metadata.flavors), metadata.flavors["python_function"]
    save = importlib.import_module(f"mlflow.{flavor}").save_model
    options = {"path": str(directory), "signature": metadata.signature, "pip_requirements": []}
    if flavor == "sklearn":
        options |= {"serialization_format": "cloudpickle", "pyfunc_predict_fn": settings["predict_fn"]}
    if flavor not in ("pyfunc", "onnx"):
        save(model.get_raw_model(), **options)
    elif "python_model" in settings and not settings.get("code"):
        context = model._model_impl.context  # noqa: SLF001 (MLflow has no accessor)
        options |= {"artifacts": context.artifacts or None, "model_config": context.model_config}
        save(python_model=model.unwrap_python_model(), **options)
    else:
        reason = f"model is a saved `{settings['loader_module']}` model whose files cannot be located"
        raise InvalidError(reason, "log it to an MLflow run, and load it from there")
    return directory


def _flavor(flavors: dict[str, dict[str, Any]]) -> str:
    loader = flavors.get("python_function", {}).get("loader_module")
    return next((it for it in _LIBRARIES if it in flavors and loader in (None, f"mlflow.{it}")), "pyfunc")


def _example(metadata: Any, example: Any) -> Any:
    """The input example, or else the signature's columns or tensors without rows."""
    if isinstance(example, str):
        return [example]
    if example is not None or (schema := metadata.get_input_schema()) is None:
        return example
    if not schema.is_tensor_spec():
        return pa.schema([_column(index, column) for index, column in enumerate(schema.inputs)]).empty_table()
    if any(size < 1 for tensor in schema.inputs for size in tensor.shape[1:]):
        # The model may know its inputs.
        return None
    arrays = {
        it.name: np.empty((0, *it.shape[1:]), "U" if it.type.kind in "OUS" else it.type)
        for it in schema.inputs
    }
    return arrays.get(None, arrays)


def _column(index: int, column: Any) -> tuple[str, pa.DataType]:
    name = column.name if isinstance(column.name, str) else f"f{index}"
    if getattr(column.type, "name", None) not in _TYPES:
        raise ValueError(
            f"input {name!r} has type {column.type}; use numbers, strings or timestamps, or log an example"
        )
    return name, _TYPES[column.type.name]


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

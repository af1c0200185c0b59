"""Reads MLflow model directories, and converts them to and from the flat file names of a model version."""

from __future__ import annotations

import importlib.metadata
import re
import shutil
import string
import tempfile
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import quote, unquote

import numpy as np
import pyarrow as pa

from ..errors import InvalidError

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
    "datetime": pa.timestamp("us"),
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
    """The model's pip requirements, without pip options. Loading it needs only the MLflow client."""
    file = directory / "requirements.txt"
    lines = file.read_text(encoding="utf-8").splitlines() if file.exists() else []
    lines = [line.split(" #")[0].strip() for line in lines]
    lines = [_MLFLOW.sub("mlflow-skinny", line) for line in lines if line and line[0] not in "#-"]
    # MLflow records `xgboost` even for the CPU build, which provides the same module.
    if any(importlib.metadata.distributions(name="xgboost-cpu")):
        lines = [re.sub(r"^xgboost(?===|$)", "xgboost-cpu", line) for line in lines]
    return lines if any(line.startswith("mlflow-skinny") for line in lines) else ["mlflow-skinny", *lines]


def load(directory: Path) -> tuple[object, pa.Table | None]:
    """Loads the library's own object, or else the pyfunc, with example rows. This runs the model's code.

    Without an input example, the table has the signature's columns and no rows. Unnamed columns are
    called `f0`, `f1` and so on.
    """
    metadata = importlib.import_module("mlflow.models").Model.load(str(directory))
    model = importlib.import_module(f"mlflow.{_flavor(metadata.flavors)}").load_model(str(directory))
    example = _example(metadata.load_input_example(str(directory)))
    return model, _empty_table(metadata.get_input_schema()) if example is None else example


def method(directory: Path) -> str | None:
    """The method named by the metadata `covey.method`, or by a `pyfunc_predict_fn` other than the default."""
    model = importlib.import_module("mlflow.models").Model.load(str(directory))
    if requested := (model.metadata or {}).get("covey.method"):
        return str(requested)
    name = model.flavors.get("python_function", {}).get("predict_fn")
    return None if name == "predict" or _flavor(model.flavors) == "pyfunc" else name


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


def _example(example: Any) -> pa.Table | None:
    if hasattr(example, "columns"):
        names = [name if isinstance(name, str) else f"f{name}" for name in example.columns]
        return pa.Table.from_pandas(example.set_axis(names, axis=1), preserve_index=False)
    if hasattr(example, "toarray"):
        example = example.toarray()
    if isinstance(example, list) and example and isinstance(example[0], dict):
        return pa.Table.from_pylist(example)
    if isinstance(example, list):
        example = np.array(example, dtype=object)
    if isinstance(example, np.ndarray) and example.ndim in (1, 2) and example.size:
        columns = example.reshape(len(example), -1).T
        return pa.table(
            {f"f{index}": pa.array(column, from_pandas=True) for index, column in enumerate(columns)}
        )
    return None


def _empty_table(schema: Any) -> pa.Table | None:
    if schema is None:
        return None
    if schema.is_tensor_spec():
        tensor, *others = schema.inputs
        width = tensor.shape[1] if len(tensor.shape) == 2 else 1
        if others or len(tensor.shape) > 2 or width < 1:
            return None
        kind = pa.string() if tensor.type.kind in "OUS" else pa.from_numpy_dtype(tensor.type)
        return pa.schema([(f"f{index}", kind) for index in range(width)]).empty_table()
    fields = []
    for index, column in enumerate(schema.inputs):
        name = column.name if isinstance(column.name, str) else f"f{index}"
        if getattr(column.type, "name", None) not in _TYPES:
            raise ValueError(f"input {name!r} has type {column.type}; use numbers, strings or timestamps")
        fields.append((name, _TYPES[column.type.name]))
    return pa.schema(fields).empty_table()

"""Registers in-memory models from other libraries."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa

from . import api, artifacts, effects
from .effects import Plan
from .errors import Error, InvalidError
from .tables import Rows, cast_table, to_parquet, to_table
from .wire import registry_pb2 as registry


@dataclass(frozen=True)
class Logged:
    """A version of a model in the registry."""

    model: str
    version: int
    # The names of its inputs, in the order of the model.
    inputs: list[str]


@dataclass(frozen=True)
class _SerializedModel:
    """A model serialized by its own library."""

    file: str
    data: bytes
    inputs: list[str]


def log_model(
    model: Any,
    *,
    name: str,
    alias: str | None = None,
    service: str | None = None,
    service_revision: int | None = None,
    inputs: Sequence[str] = (),
    example: Rows | None = None,
) -> Plan[Logged]:
    """Registers an XGBoost, LightGBM, CatBoost or scikit-learn model, with bit-identical predictions.

    Args:
        model: The trained model, or a scikit-learn pipeline (which requires the `skl2onnx` package).
        name: The registered model's name. It is created if it does not exist.
        alias: An alias to point to the new version, such as the one that a deployment serves.
        service: The feature service that provides the inputs. Without one, callers pass them to `predict`.
        service_revision: The revision that the model was trained on, from `TrainingSet.service_revision`.
            Defaults to the current definitions.
        inputs: Input names in model order. Defaults to the names used in training.
        example: Example inputs, such as the training set. Used as the drift reference and to infer
            scikit-learn input types.
    """
    rows = None if example is None else to_table(example)
    saved = _serialize(model, rows, list(inputs))
    reference = None
    if rows is not None:
        available = [each for each in saved.inputs if each in rows.column_names]
        reference = yield from artifacts.upload(
            "reference.parquet", to_parquet(cast_table(rows.select(available) if available else rows))
        )
    file = yield from artifacts.upload(saved.file, saved.data)
    return (yield from register(name, file, (service, service_revision), saved.inputs, reference, alias))


def register(
    name: str,
    file: registry.Artifact,
    service: tuple[str | None, int | None],
    inputs: Sequence[str],
    reference: registry.Artifact | None,
    alias: str | None,
) -> Plan[Logged]:
    """Registers an uploaded file as the next version of a model. `service` is a name and a revision."""
    request = registry.ImportModelRequest(
        model=name,
        file=file,
        service=service[0] or "",
        service_revision=service[1] or 0,
        inputs=inputs,
        reference=reference,
        alias=alias or "",
    )
    version = yield from effects.call(api.IMPORT_MODEL, request, is_long=True)
    return Logged(version.model, version.number, [field.name for field in version.spec.signature])


def _serialize(model: Any, rows: pa.Table | None, inputs: list[str]) -> _SerializedModel:
    """Serializes a model in its library's format, detecting the library from the model's classes."""
    libraries = {kind.__module__.partition(".")[0] for kind in type(model).__mro__}
    for library, save in _SAVERS.items():
        if library in libraries:
            try:
                return save(model, rows, inputs)
            except Error:
                raise
            except Exception as error:
                # Each library raises its own exceptions for untrained or unserializable models.
                reason = f"the {type(model).__name__} cannot be serialized: {error}"
                raise InvalidError(reason, "train it first, or remove the unsupported component") from error
    next_step = (
        "pass an XGBoost, LightGBM, CatBoost or scikit-learn model, or register its file with covey.Model"
    )
    raise InvalidError(f"unsupported model type {type(model).__module__}.{type(model).__name__}", next_step)


def _save_xgboost(model: Any, _rows: pa.Table | None, inputs: list[str]) -> _SerializedModel:
    booster = model.get_booster() if hasattr(model, "get_booster") else model
    return _SerializedModel(
        "model.ubj", bytes(booster.save_raw("ubj")), inputs or list(booster.feature_names or ())
    )


def _save_lightgbm(model: Any, _rows: pa.Table | None, inputs: list[str]) -> _SerializedModel:
    booster = getattr(model, "booster_", model)
    return _SerializedModel("model.txt", booster.model_to_string().encode(), inputs)


def _save_catboost(model: Any, _rows: pa.Table | None, inputs: list[str]) -> _SerializedModel:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "model.json"
        model.save_model(str(path), format="json")
        return _SerializedModel(path.name, path.read_bytes(), inputs)


def _save_sklearn(model: Any, rows: pa.Table | None, inputs: list[str]) -> _SerializedModel:
    try:
        from skl2onnx import to_onnx
    except ImportError:
        next_step = "pip install skl2onnx, and retry"
        raise InvalidError("a scikit-learn model requires the package `skl2onnx`", next_step) from None
    names = inputs or [str(name) for name in getattr(model, "feature_names_in_", ())]
    names = names or [f"x{index}" for index in range(model.n_features_in_)]
    options = {id(model): {"zipmap": False}} if hasattr(model, "predict_proba") else None
    converted = to_onnx(model, initial_types=_tensors(model, rows, names), options=options)
    return _SerializedModel("model.onnx", converted.SerializeToString(), names)


def _tensors(model: Any, rows: pa.Table | None, names: list[str]) -> list[tuple[str, Any]]:
    """Returns the ONNX inputs: one tensor, or one per column if the model selects columns by name."""
    from skl2onnx.common import data_types as onnx

    if not _selects_columns(model):
        return [("inputs", onnx.FloatTensorType([None, len(names)]))]
    missing = set(names) - set(rows.column_names if rows is not None else ())
    if missing or rows is None:
        reason = f"the types of the columns {', '.join(sorted(missing))} are not known"
        raise InvalidError(reason, "pass sample rows with these columns to log_model(..., example=...)")
    tensor_types = {
        pa.string(): onnx.StringTensorType,
        pa.int64(): onnx.Int64TensorType,
        pa.bool_(): onnx.BooleanTensorType,
    }
    columns = cast_table(rows.select(names)).schema
    return [
        (column.name, tensor_types.get(column.type, onnx.FloatTensorType)([None, 1])) for column in columns
    ]


def _selects_columns(model: Any) -> bool:
    """Whether a pipeline's steps select columns by name."""
    parts = [step for _, step in getattr(model, "steps", ())]
    return hasattr(model, "transformers") or any(_selects_columns(part) for part in parts)


_SAVERS: dict[str, Callable[[Any, pa.Table | None, list[str]], _SerializedModel]] = {
    "xgboost": _save_xgboost,
    "lightgbm": _save_lightgbm,
    "catboost": _save_catboost,
    "sklearn": _save_sklearn,
}

"""Converts other scikit-learn models to ONNX with skl2onnx."""

from __future__ import annotations

from typing import Any

from ..signature import Signature
from . import boosters
from .conversion import Conversion, UnsupportedError

# Errors of skl2onnx can include the whole model.
_REASON_MAX = 160
_NEIGHBOR_MODELS = ("KNNImputer", "LocalOutlierFactor")


def convert(model: Any, signature: Signature) -> Conversion | None:
    """Returns the ONNX graph of a scikit-learn model, or `None` for other objects."""
    is_sklearn = any(base.__module__.startswith("sklearn.") for base in type(model).__mro__)
    if not is_sklearn or boosters.library(model) is not None:
        return None
    parts = [model, *getattr(getattr(model, "best_estimator_", model), "get_params", dict)().values()]
    kinds = [type(part).__name__ for part in parts]
    has_neighbors = any("Neighbors" in kind or kind in _NEIGHBOR_MODELS for kind in kinds)
    try:
        from skl2onnx import to_onnx
    except ImportError:
        raise UnsupportedError("a conversion to ONNX requires the package `skl2onnx`") from None
    options = {id(model): {"zipmap": False}} if hasattr(model, "predict_proba") else None
    try:
        converted = to_onnx(model, initial_types=_tensors(model, signature), options=options)
    except Exception as error:
        reason = str(error).partition("\n")[0][:_REASON_MAX]
        raise UnsupportedError(f"skl2onnx cannot convert the {type(model).__name__}: {reason}") from error
    # The parameters do not show an estimator that a nested search has selected.
    has_top_k = any(node.op_type == "TopK" for node in converted.graph.node)
    return Conversion("model.onnx", converted.SerializeToString(), has_neighbors or has_top_k)


def _tensors(model: Any, signature: Signature) -> list[tuple[str, Any]]:
    """Returns the ONNX inputs: one tensor, or one per column if the model selects columns by name."""
    from skl2onnx.common import data_types as onnx

    if not _selects_columns(model):
        return [("inputs", onnx.FloatTensorType([None, len(signature.inputs)]))]
    tensors = {"string": onnx.StringTensorType, "int64": onnx.Int64TensorType, "bool": onnx.BooleanTensorType}
    return [
        (each.name, tensors.get(each.dtype, onnx.FloatTensorType)([None, 1])) for each in signature.inputs
    ]


def _selects_columns(model: Any) -> bool:
    """Whether a pipeline's steps select columns by name."""
    parts = [step for _, step in getattr(model, "steps", ())]
    return hasattr(model, "transformers") or any(_selects_columns(part) for part in parts)

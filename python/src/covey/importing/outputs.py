"""Chooses a model's method, and names its outputs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from ..errors import InvalidError
from .predictor import Predictor, to_array
from .signature import DIMENSION_MAX, PREDICTION, Signature, vector_outputs

_METHODS = ("predict_proba", "predict", "transform", "score_samples", "__call__")


def choose_method(model: Any, requested: str | None) -> str:
    """The requested method, or the most informative one that the model has."""
    kind = f"{type(model).__module__}.{type(model).__name__}"
    if requested is not None:
        if not callable(getattr(model, requested, None)):
            raise InvalidError(f"method: {kind} has no method `{requested}`", "name one of its methods")
        return requested
    last = getattr(model, "best_estimator_", model)
    while hasattr(last, "steps"):
        last = last.steps[-1][1]
    # Probabilities would ignore the threshold.
    methods = _METHODS[1:] if "ThresholdClassifier" in type(last).__name__ else _METHODS
    method = next((name for name in methods if hasattr(model, name)), None)
    if method is None:
        next_step = "pass a fitted estimator or a function, or register a model file with covey.Model"
        raise InvalidError(f"unsupported model type {kind}", next_step)
    return method


def describe(predictor: Predictor, rows: Any, classes: Sequence[object]) -> Signature:
    """Completes a signature from the model's result for some rows. `classes` overrides the model's own."""
    model, signature = predictor.model, predictor.signature
    result = predictor.call(rows)
    values = to_array(result, len(rows))
    width, own = values.shape[1], getattr(model, "classes_", None)
    known: list[Any] = list(classes) or ([] if own is None else list(own))
    if known and np.ndim(known[0]):
        names = [f"{target}_{name}" for target, each in enumerate(known) for name in each]
        _check_classes(classes, len(names) == width, width)
        return replace(signature, outputs=_numbered(names, width))
    names = [str(name) for name in known]
    _check_classes(classes, len(names) > 1 and width in (1, len(names)), width)
    if not names and width == 1 and isinstance(values[0, 0], str):
        reason = f"the model returns labels such as `{values[0, 0]}`, and does not list them"
        raise InvalidError(reason, "pass every possible label to log_model(..., classes=[...])")
    if signature.method == "predict_proba" and width > 1:
        is_multilabel = hasattr(model, "predict") and to_array(model.predict(rows), len(rows)).shape[1] > 1
        answer: Any = "number" if is_multilabel else "classes"
        return replace(signature, answer=answer, outputs=_numbered(names, width))
    if len(names) > 1 and (classes or (signature.method == "predict" and width == 1)):
        return replace(signature, answer="classes", outputs=tuple(names))
    columns = result if isinstance(result, dict) else getattr(result, "columns", names)
    return replace(signature, outputs=_numbered([str(name) for name in columns], width))


def describe_vector(predictor: Predictor, rows: Any) -> Signature:
    """Completes the signature of a model whose outputs are the components of one vector."""
    width = to_array(predictor.call(rows), len(rows)).shape[1]
    if not 2 <= width <= DIMENSION_MAX:
        reason = f"vector: the model returns {width} outputs per row"
        raise InvalidError(reason, f"a vector has 2 to {DIMENSION_MAX} components")
    return replace(predictor.signature, outputs=vector_outputs(width))


def _check_classes(classes: Sequence[object], is_valid: bool, width: int) -> None:
    if classes and not is_valid:
        reason = f"classes: {list(classes)} does not fit a model with {width} outputs per row"
        raise InvalidError(reason, "name every class, in the order of the model's outputs")


def _numbered(names: Sequence[str], width: int) -> tuple[str, ...]:
    if width == 1:
        return (PREDICTION,)
    return tuple(names) if len(names) == width else tuple(str(index) for index in range(width))

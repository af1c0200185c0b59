"""Chooses a model's method, names its outputs, and determines which is the score and what it means."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
import pyarrow as pa

from .. import _moved
from ..errors import InvalidError
from . import results
from .observation import Observation
from .options import Options
from .predictor import Predictor
from .results import Field, Form, Matrix
from .signature import DIMENSION_MAX, PREDICTION, Signature, is_vector, vector_outputs

_METHODS = ("predict_proba", "predict", "transform", "score_samples", "__call__")
_ELEMENT = re.compile(r"(.+)\[(\d+)\]")
# Names in messages, and in the signature's choices.
_LISTED_MAX, _CHOICES_MAX = 8, 1_000


@dataclass(frozen=True)
class Score:
    """What `prediction` means."""

    meaning: Literal["unspecified", "probability", "value", "class_index", "first_output", "absent"]
    # The output or class, and all that it could be.
    name: str = ""
    choices: Sequence[str] = ()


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


def describe(
    predictor: Predictor, rows: Any, result: tuple[Form, list[Field]], observed: Observation, options: Options
) -> tuple[Signature, Score]:
    """Completes a signature from the model's result for some rows."""
    form, fields = result
    if not sum(each.width for each in fields):
        raise ValueError("it returns no outputs")
    if options.vector:
        return _vector(predictor.signature, fields), Score("unspecified")
    # Tensors of different shapes do not form one matrix.
    is_matrix = len({each.shape[1:] for each in fields}) == 1
    signature = _numeric(predictor, rows, fields, observed, options) if is_matrix else None
    is_default = signature is not None and options.score in (None, _default_score(signature))
    if signature is not None and is_default and not options.typed_outputs:
        # The numbers of a result with a tensor have no names.
        has_tensor = any(each.width > 1 and len(each.shape) > (form == "array") for each in fields)
        tensors = [each for each in fields if has_tensor and each.name != PREDICTION]
        columns = tuple(each.column(each.name or results.TENSOR) for each in tensors)
        signature = replace(
            signature, columns=columns if options.is_typed and len(signature.outputs) > 1 else ()
        )
        score = _numeric_score(predictor.model, signature, fields, observed, options)
    else:
        if not options.is_typed:
            reason = "outputs that keep their type, and `score`, require cluster version 4"
            raise InvalidError(
                reason, "finish the upgrade; or return only numbers, or list labels in `classes`"
            )
        if form == "array" and signature and options.score in signature.outputs and fields[0].width > 1:
            fields = results.unstack(fields[0], signature.outputs)
        if form == "series":
            fields = [replace(fields[0], name=options.score if options.score == fields[0].name else "")]
        signature, score = _typed(predictor.signature, fields, observed, options)
    if options.score_meaning is None:
        return signature, score
    if score.meaning in ("absent", "class_index") or signature.answer == "classes":
        reason = f"score_meaning: `{options.score_meaning}` does not apply to classes, or without a score"
        raise InvalidError(reason, "omit it, or name an output with `score`")
    is_probability = options.score_meaning == "probability" and len(signature.outputs) == 1
    signature = replace(signature, answer="probability") if is_probability else signature
    return signature, replace(score, meaning=options.score_meaning)


def with_range(score: Score, scores: Matrix, options: Options) -> Score:
    """A number outside of 0 to 1 shows that a score is not a probability."""
    is_outside = bool(((scores < 0) | (scores > 1)).any())
    if is_outside and options.score_meaning == "probability":
        reason = "score_meaning: the score is not a probability, because it is outside of 0 to 1"
        raise InvalidError(reason, 'name another output with `score`, or pass score_meaning="value"')
    return replace(score, meaning="value") if is_outside and score.meaning == "unspecified" else score


def ambiguity(score: Score, options: Options) -> str | None:
    """The warning for a score that nothing has chosen."""
    if score.meaning != "first_output":
        return None
    return (
        f"the model has the outputs {_listed(score.choices)}, and `{PREDICTION}` is the first of them; "
        f"choose the score with {options.name('score')}, name the classes of probabilities with "
        f"{options.name('classes')}, or keep lists whole with {options.name('typed_outputs')}"
    )


def _numeric(
    predictor: Predictor, rows: Any, fields: list[Field], observed: Observation, options: Options
) -> Signature | None:
    """The signature with numbers as outputs; None if the result has other values."""
    model, signature, classes = predictor.model, predictor.signature, options.classes
    width, own = sum(each.width for each in fields), getattr(model, "classes_", None)
    known: list[Any] = list(classes) or ([] if own is None else list(own))
    is_numeric = all(each.is_numeric() for each in fields)
    if known and np.ndim(known[0]):
        names = [f"{target}_{name}" for target, each in enumerate(known) for name in each]
        _check_classes(classes, len(names) == width, width)
        return replace(signature, outputs=_numbered(names, width)) if is_numeric else None
    names = [str(name) for name in known]
    _check_classes(classes, len(names) > 1 and width in (1, len(names)) and (width == 1 or is_numeric), width)
    if len(names) > 1 and (classes or (signature.method == "predict" and width == 1)):
        return replace(signature, answer="classes", outputs=tuple(names))
    if not is_numeric:
        return None
    if signature.method == "predict_proba" and width > 1:
        labels = (
            results.split(model.predict(rows), len(fields[0].numbers()))[1]
            if hasattr(model, "predict")
            else []
        )
        kind: Any = "number" if sum(each.width for each in labels) > 1 else "classes"
        return replace(signature, answer=kind, outputs=_numbered(names, width))
    columns = [each.name for each in fields] if fields[0].name else names
    if found := observed.classes_of(np.hstack([each.numbers() for each in fields])):
        is_named = len(columns) == width and tuple(columns) != _numbered((), width)
        return replace(signature, answer="classes", outputs=tuple(columns if is_named else found))
    return replace(signature, outputs=_numbered(columns, width))


def _default_score(signature: Signature) -> str | None:
    if signature.answer != "classes":
        return signature.outputs[0]
    return signature.outputs[1] if len(signature.outputs) == 2 else None


def _numeric_score(
    model: Any, signature: Signature, fields: list[Field], observed: Observation, options: Options
) -> Score:
    names = signature.outputs[:_CHOICES_MAX]
    if signature.answer == "classes":
        return Score("probability", names[1], names) if len(names) == 2 else Score("class_index", "", names)
    first = fields[0]
    floats = [each for each in fields if _is_float(each)]
    if len(names) == 1 or is_vector(signature.outputs):
        return _single_score(first, 0, observed, Score("unspecified"))
    # An estimator's method documents its outputs.
    is_chosen = (
        options.score or hasattr(model, "fit") or (len(floats) == first.width == 1 and floats[0] is first)
    )
    default = Score("unspecified" if is_chosen else "first_output", names[0], names)
    return _single_score(first, 0, observed, default) if is_chosen else default


def _single_score(field: Field, index: int, observed: Observation, default: Score) -> Score:
    """Refines the meaning of one element of a field."""
    if not _is_float(field):
        return replace(default, meaning="value")
    found = observed.class_of(field.numbers()[:, index])
    return default if found is None else Score("probability", *found)


def _typed(
    signature: Signature, fields: list[Field], observed: Observation, options: Options
) -> tuple[Signature, Score]:
    named = {
        each.name if len(fields) > 1 or each.name not in ("", "0") else PREDICTION: each for each in fields
    }
    if len(named) != len(fields) or "" in named:
        raise ValueError(f"its outputs {_listed([each.name for each in fields])} do not have distinct names")
    signature = replace(
        signature, columns=tuple(it.column(name) for name, it in named.items()), is_typed=True
    )
    floats = [name for name, it in named.items() if it.width == 1 and _is_float(it)]
    if options.score is not None:
        name, index = _element(options.score, named)
        choices = floats if options.score in floats else [options.score, *floats]
        default = Score("unspecified", options.score, choices)
    elif floats:
        name, index = floats[0], 0
        default = Score("unspecified" if len(floats) == 1 else "first_output", name, floats)
    else:
        return signature, Score("absent")
    score = (
        default if default.meaning == "first_output" else _single_score(named[name], index, observed, default)
    )
    return replace(signature, score=(name, index)), score


def _is_float(field: Field) -> bool:
    kind = field.values.type
    return bool(pa.types.is_floating(kind) or (pa.types.is_decimal(kind) and kind.scale > 0))


def _element(score: str, named: dict[str, Field]) -> tuple[str, int]:
    """The column and position that `score` names."""
    found = None if score in named else _ELEMENT.fullmatch(score)
    name, index = (found[1], int(found[2])) if found else (score, 0)
    field = named.get(name)
    if field is None or not field.is_numeric() or (index >= field.width if found else field.width > 1):
        names = [f"{name}[INDEX]" if it.width > 1 else name for name, it in named.items() if it.is_numeric()]
        next_step = f"name one of {_listed(names)}" if names else "omit it, because no output is a number"
        raise InvalidError(f"score: `{score}` is not a numeric output of the model", next_step)
    return name, index


def _vector(signature: Signature, fields: list[Field]) -> Signature:
    width = sum(each.numbers().shape[1] for each in fields)
    if not 2 <= width <= DIMENSION_MAX:
        reason = f"vector: the model returns {width} outputs per row"
        raise InvalidError(reason, f"a vector has 2 to {DIMENSION_MAX} components")
    return replace(signature, outputs=vector_outputs(width))


def _check_classes(classes: Sequence[object], is_valid: bool, width: int) -> None:
    if classes and not is_valid:
        reason = f"classes: {list(classes)} does not fit a model with {width} outputs per row"
        raise InvalidError(reason, "name every class, in the order of the model's outputs")


def _numbered(names: Sequence[str], width: int) -> tuple[str, ...]:
    if width == 1:
        return (PREDICTION,)
    return tuple(names) if len(names) == width else tuple(str(index) for index in range(width))


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - _LISTED_MAX} more" if len(names) > _LISTED_MAX else ""
    return ", ".join(f"`{name}`" for name in names[:_LISTED_MAX]) + more


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

"""Records how a pyfunc's result is made from the served outputs, for the route `/invocations`.

`node/compat/inference/src/invocations/response.rs` reads the layout.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from . import results
from .results import Field, Outputs
from .signature import Signature

_OTHER_METHOD = (
    "MLflow serves the model's `predict`, which its probabilities do not determine; register it with the "
    'metadata {"covey.method": "predict"}'
)


def layout(signature: Signature, result: Any, served: Outputs, *, has_own_labels: bool) -> str:
    """Describes a pyfunc's `result` for the rows of `served`.

    With `has_own_labels`, a label may not be the most probable class.
    """
    form, fields = results.split(result, len(served.numbers))
    described: list[dict[str, Any]] = []
    first = 0
    for field in fields:
        source = (
            _from_columns(signature, field, fields)
            if signature.is_typed
            else _from_numbers(signature, field, served, first)
        )
        if source is None or (source["source"] == "label" and has_own_labels):
            return unavailable(_OTHER_METHOD)
        first += field.width if source["source"] == "numbers" else 0
        missing = "NaN" if field.has_nan else "null"
        described.append(
            {"name": field.name, "shape": field.shape, "style": _style(field), "missing": missing, **source}
        )
    return json.dumps(
        {"form": "records" if form == "series" else form, "fields": described}, separators=(",", ":")
    )


def unavailable(reason: str) -> str:
    """The layout of a version that cannot respond as MLflow does."""
    return json.dumps({"unavailable": reason})


def _from_columns(signature: Signature, field: Field, fields: Sequence[Field]) -> dict[str, Any] | None:
    names = [each.name for each in signature.columns]
    if len(fields) == 1:
        is_whole = signature.is_pyfunc or field.width == sum(
            int(np.prod(it.shape)) for it in signature.columns
        )
        return {"source": "columns", "first": 0, "count": len(names)} if is_whole else None
    return (
        {"source": "columns", "first": names.index(field.name), "count": 1} if field.name in names else None
    )


def _from_numbers(signature: Signature, field: Field, served: Outputs, first: int) -> dict[str, Any] | None:
    numbers = served.numbers[:, first : first + field.width]
    is_label = (
        signature.answer == "classes" and field.width == 1 and not pa.types.is_floating(field.values.type)
    )
    is_whole = signature.answer != "classes" or field.width > 1
    if not is_label and field.is_numeric() and numbers.shape[1] == field.width:
        is_equal = np.allclose(field.numbers(), numbers, rtol=1e-4, atol=1e-6, equal_nan=True)
        if (signature.is_pyfunc and (is_whole or signature.outputs[first] == field.name)) or (
            is_equal and is_whole
        ):
            return {"source": "numbers", "first": first, "count": field.width}
    if signature.answer != "classes" or field.width != 1:
        return None
    labels = [_label(name, field.values.type) for name in signature.outputs]
    is_most_probable = [labels[index] for index in served.numbers.argmax(axis=1)] == field.values.to_pylist()
    return {"source": "label", "labels": labels} if is_most_probable or signature.is_pyfunc else None


def _label(name: str, kind: pa.DataType) -> object:
    if pa.types.is_boolean(kind):
        return name == "True"
    try:
        return int(name) if pa.types.is_integer(kind) else float(name) if pa.types.is_floating(kind) else name
    except ValueError:
        return name


def _style(field: Field) -> str:
    kind = field.values.type
    if pa.types.is_timestamp(kind):
        return "same" if kind.tz else "naive"
    return "integer" if pa.types.is_integer(kind) else "boolean" if pa.types.is_boolean(kind) else "same"

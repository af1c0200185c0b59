"""The inputs of an MLflow model that its callers may omit, and that its example need not have."""

from __future__ import annotations

import typing
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pyarrow as pa

from .inputs import Matched
from .options import Options
from .signature import Input

# The dtype and the exact dtype for each of MLflow's scalar types.
_TYPES: dict[str, Any] = {
    "boolean": ("bool", None),
    "integer": ("int64", "int32"),
    "long": ("int64", None),
    "float": ("float32", None),
    "double": ("float64", None),
    "string": ("string", None),
    "datetime": ("timestamp", "datetime64[ns]"),
}


def complete(matched: Matched, model: Any, options: Options) -> tuple[Matched, list[str]]:
    """Adds the declared inputs that the example lacks, and marks the optional ones. Also returns warnings."""
    signature, table = matched.signature, matched.table
    if model is not options.pyfunc or signature.layout != "frame" or signature.container == "numbered":
        return matched, []
    present = {each.name for each in signature.inputs} | {each.name for each in signature.tensors}
    absent = {name: kind for name, kind in _declared(model).items() if name not in present}
    can_add = options.is_typed and not options.is_bound
    added = [
        Input(name, _TYPES[kind][0], exact=_TYPES[kind][1])
        for name, kind in absent.items()
        if can_add and kind in _TYPES
    ]
    names = [each.name for each in added]
    optional = {*names, *(_with_defaults(model) if options.is_typed else ())}
    inputs = tuple(replace(it, is_optional=it.name in optional) for it in (*signature.inputs, *added))
    if table is not None:
        for name in names:
            table = table.append_column(name, pa.nulls(len(table)))
    notes = [
        f"the model's input `{name}` is ignored in requests; to use it, add it to the example"
        for name in absent
        if name not in names
    ]
    signature = replace(signature, inputs=inputs)
    return replace(matched, signature=signature, names=[*matched.names, *names], table=table), notes


def _declared(pyfunc: Any) -> dict[str, str]:
    """The type of each named column of the signature, or of each field of its only object."""
    schema = pyfunc.metadata.get_input_schema()
    columns = [] if schema is None or schema.is_tensor_spec() else schema.to_dict()
    if len(columns) == 1 and "name" not in columns[0]:
        return {name: each["type"] for name, each in columns[0].get("properties", {}).items()}
    return {each["name"]: each["type"] for each in columns if isinstance(each.get("name"), str)}


def _with_defaults(pyfunc: Any) -> list[str]:
    """The fields that have a default, if the model takes a list of pydantic objects."""
    with suppress(Exception):
        (row,) = typing.get_args(pyfunc.unwrap_python_model().predict_type_hints.input)
        return [name for name, field in row.model_fields.items() if not field.is_required()]
    return []

"""Tensors in requests and results. Each row travels as a flat list, with its shape beside it."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from ..errors import InvalidError
from . import components
from .columns import is_list
from .tables import Rows, to_original_table

# The shape of one row, by tensor. An array has no name.
Shapes = dict[str, list[int]]


def to_flat_table(rows: Rows | None, inputs: Sequence[str]) -> tuple[pa.Table, Shapes]:
    """Converts rows for a model with these inputs. Also returns the shapes that flattening has lost."""
    shapes: Shapes = {}

    def is_input(name: str) -> bool:
        return name in inputs or components.is_vector(name, inputs)

    def flatten(name: str, values: Any) -> Any:
        values = values.detach().cpu().numpy() if hasattr(values, "detach") else values
        if not isinstance(values, np.ndarray) or values.dtype.names or not values.ndim:
            return values
        if values.ndim > 2:
            shapes[name] = list(values.shape[1:])
            values = values.reshape(len(values), math.prod(values.shape[1:]))
        if name:
            return values[:, 0] if name in inputs and values.shape[1:] == (1,) else values
        is_column = (
            values.ndim == 1 and len(inputs) == 1 and not any(isinstance(it, Mapping) for it in values[:1])
        )
        return values[:, None] if is_column else values

    flat: Any = flatten("", rows)
    if (
        len(inputs) == 1
        and isinstance(rows, list)
        and rows
        and all(isinstance(it, (str, int, float)) or it is None for it in rows)
    ):
        flat = {inputs[0]: rows}
    if isinstance(rows, Mapping):
        flat = {name: flatten(name, values) if is_input(name) else values for name, values in rows.items()}
    table = to_original_table(flat, inputs)
    for index, field in enumerate(table.schema):
        if is_list(field.type) and is_list(field.type.value_type) and is_input(field.name):
            values = flatten(field.name, _stacked(field.name, table.column(index)))
            table = table.set_column(index, field.name, pa.array(list(values)))
    return table, shapes


def check(given: Shapes, expected: Shapes) -> None:
    """Rejects a tensor that has another shape than the model's. A model's only tensor may have any name."""
    for name, shape in given.items():
        own = next(iter(expected.values())) if len(expected) == 1 else expected.get(name, [1])
        if shape != own and [math.prod(own)] != shape:
            reason = f"a row of `{name or 'rows'}` has the shape {shape}, but the model takes {own}"
            raise InvalidError(reason, "reshape or transpose it")


def nested(column: pa.ChunkedArray, shape: Sequence[int]) -> pa.Array | pa.ChunkedArray:
    """Restores the shape of a tensor, whose rows are flat lists."""
    if len(shape) < 2 or not is_list(column.type):
        return column
    lists = column.combine_chunks()
    values = lists.flatten()
    for size in reversed(shape[1:]):
        values = pa.ListArray.from_arrays(pa.array(range(0, len(values) + 1, size), pa.int32()), values)
    offsets = np.concatenate([[0], np.cumsum(np.asarray(lists.is_valid()) * shape[0])])
    return pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), values, mask=lists.is_null())


def _stacked(name: str, column: pa.ChunkedArray) -> Any:
    try:
        return np.array(column.to_pylist(), dtype=np.float64)
    except (ValueError, TypeError):
        reason = f"column `{name}` has nested lists that are missing, differ in length or are not numbers"
        raise InvalidError(reason, "pass one tensor of the model's shape in each row") from None

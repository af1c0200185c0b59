"""Reads a model's example in the forms that users have: data frames, arrays, tensors and lists."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from ..errors import InvalidError
from ..values import components
from ..values.columns import is_list
from ..values.tables import to_table
from .predictor import is_from
from .signature import DIMENSION_MAX, Tensor


@dataclass(frozen=True)
class Example:
    """An example with one column per input."""

    table: pa.Table
    # The tensors that were flattened into columns. An array has one without a name.
    tensors: tuple[Tensor, ...] = ()
    # The NumPy or pandas dtype of each column that has one.
    dtypes: Mapping[str, Any] | None = None


def as_array(example: Any) -> Any:
    """The example as an array, or None if its columns have names."""
    if hasattr(example, "toarray"):
        return example.toarray()
    if hasattr(example, "detach"):
        return example.detach().cpu().numpy()
    if isinstance(example, list) and example and not isinstance(example[0], Mapping):
        return np.array(example, dtype=object)
    is_array = isinstance(example, np.ndarray) and not example.dtype.names
    return np.asarray(example) if is_array or getattr(example, "ndim", None) == 1 else None


def has_tensors(example: Any) -> bool:
    """Whether the example is a mapping with an array that has more dimensions than its rows."""
    return isinstance(example, Mapping) and any(getattr(it, "ndim", 0) > 1 for it in example.values())


def read_array(example: Any, array: Any, names: Sequence[str]) -> Example:
    """Flattens each row of an array into these columns."""
    tensor = _tensor("", array)
    flat = array.reshape(len(array), int(np.prod(tensor.shape)))
    dtype = example.dtype if is_from(example, "pandas") else array.dtype
    dtypes = None if isinstance(example, list) else dict.fromkeys(names, dtype)
    return Example(to_table(flat, names), (tensor,), dtypes)


def read_tensors(example: Mapping[str, Any]) -> Example:
    """Flattens named arrays."""
    arrays = {
        str(name): np.asarray(it.detach().cpu() if hasattr(it, "detach") else it)
        for name, it in example.items()
    }
    columns = {
        name: values for tensor, array in arrays.items() for name, values in _elements(tensor, array).items()
    }
    tensors = tuple(_tensor(name, array) for name, array in arrays.items() if array.ndim > 1)
    return Example(to_table(columns), tensors, {name: values.dtype for name, values in columns.items()})


def read_frame(example: Any, inputs: Sequence[str]) -> Example:
    """Reads named columns. Without `inputs`, a column of equally shaped arrays is a tensor."""
    dtypes = None
    if is_from(example, "pandas"):
        dtypes = {str(name): dtype for name, dtype in example.dtypes.items()}
    table = to_table(example)
    if inputs:
        return Example(components.expand_columns(table, inputs), (), dtypes)
    columns, tensors = {}, []
    for name, column in zip(table.column_names, table.columns, strict=True):
        if not is_list(column.type) or not len(column):
            columns[name] = column
            continue
        array = _stacked(name, column)
        tensors.append(_tensor(name, array))
        elements = _elements(name, array)
        columns |= {it: pa.array(values, from_pandas=True) for it, values in elements.items()}
        dtypes = {**(dtypes or {}), **dict.fromkeys(elements, array.dtype)}
    return Example(pa.table(columns) if tensors else table, tuple(tensors), dtypes)


def take(rows: Any, indexes: Any) -> Any:
    """Copies rows of an example, in its own form. A model may change its argument."""
    if isinstance(rows, Mapping):
        return {name: take(values, indexes) for name, values in rows.items()}
    if isinstance(rows, list):
        return [rows[index] for index in indexes]
    if hasattr(rows, "iloc"):
        return rows.iloc[indexes].copy()
    return (rows.tocsr() if hasattr(rows, "tocsr") else rows)[indexes]


def _stacked(name: str, column: pa.ChunkedArray) -> Any:
    kind = column.type
    while is_list(kind):
        kind = kind.value_type
    try:
        array = np.array(column.to_pylist(), dtype=kind.to_pandas_dtype())
    except (ValueError, TypeError, NotImplementedError):
        array = np.empty(0)
    if array.ndim < 2 or not array.size:
        reason = f"input `{name}` has lists that are missing or differ in length"
        raise InvalidError(reason, "pad them to one length, or pass them as strings")
    return array


def _tensor(name: str, array: Any) -> Tensor:
    if np.prod(array.shape[1:]) > DIMENSION_MAX and (name or array.ndim > 2):
        reason = f"input `{name or 'example'}` has the shape {array.shape}"
        raise InvalidError(reason, f"a row of a tensor has at most {DIMENSION_MAX} elements")
    return Tensor(name, tuple(array.shape[1:]))


def _elements(name: str, array: Any) -> dict[str, Any]:
    """One column per element of a row. The only one has the name of the tensor."""
    flat = array.reshape(len(array), int(np.prod(array.shape[1:]))).T
    return {name: flat[0]} if len(flat) == 1 else {f"{name}[{at}]": values for at, values in enumerate(flat)}

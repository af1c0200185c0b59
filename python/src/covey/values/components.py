"""A model reads a vector as one numeric input per component, named `vector[index]`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError

_RANGE = re.compile(r"(.+)\[(\d{1,5}):(\d{1,5})\]")


def is_vector(name: str, inputs: Collection[str]) -> bool:
    """Whether the inputs have the components of a vector with this name."""
    return f"{name}[0]" in inputs


def expand_names(names: Iterable[str]) -> list[str]:
    """Replaces each range such as `taste[0:3]` by the names of its components."""
    expanded: list[str] = []
    for name in names:
        found = _RANGE.fullmatch(name)
        indexes = range(int(found[2]), int(found[3])) if found else ()
        expanded += [f"{found[1]}[{index}]" for index in indexes] if found and indexes else [name]
    return expanded


def expand_columns(table: pa.Table, inputs: Collection[str], *, is_exact: bool = False) -> pa.Table:
    """Replaces the vectors that these inputs read by their components: float32, unless `is_exact`."""
    columns: dict[str, pa.Array | pa.ChunkedArray] = {}
    for name, column in zip(table.column_names, table.columns, strict=True):
        if is_vector(name, inputs) and f"{name}[0]" not in table.column_names:
            dimension = sum(each.startswith(f"{name}[") for each in inputs)
            columns |= _components(name, column, dimension, pa.float64() if is_exact else pa.float32())
        else:
            columns[name] = column
    return table if list(columns) == table.column_names else pa.table(columns)


def _components(name: str, column: pa.ChunkedArray, dimension: int, kind: pa.DataType) -> dict[str, pa.Array]:
    try:
        present = column.drop_null().cast(pa.list_(kind, dimension))
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError, pa.ArrowTypeError):
        reason = f"column `{name}` must be vector({dimension})"
        raise InvalidError(reason, f"pass {dimension} numbers or None in each row") from None
    matrix = np.full((len(column), dimension), np.nan, kind.to_pandas_dtype())
    matrix[column.is_valid().to_numpy()] = pc.list_flatten(present).to_numpy().reshape(-1, dimension)
    return {f"{name}[{index}]": pa.array(values, from_pandas=True) for index, values in enumerate(matrix.T)}

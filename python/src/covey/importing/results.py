"""Converts what a model returns to numbers and typed columns, without changing a value."""

from __future__ import annotations

import importlib
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from ..values.columns import TIMESTAMP, is_bytes, is_list, is_text
from .signature import EXACT_MAX, PREDICTION, Column, Signature

Matrix: TypeAlias = npt.NDArray[np.float64]
# An array, a pandas Series, a table or a list of dictionaries, or a dictionary of arrays.
Form: TypeAlias = Literal["array", "series", "records", "columns"]

# The column of an unnamed tensor that is served in addition to its numbers.
TENSOR = "output"
TYPES = {
    "bool": pa.bool_(),
    "int64": pa.int64(),
    "float32": pa.float32(),
    "float64": pa.float64(),
    "string": pa.string(),
    "bytes": pa.binary(),
    "date": pa.date32(),
    "timestamp": TIMESTAMP,
}


@dataclass(frozen=True)
class Field:
    """One named part of a result."""

    # Empty for an array.
    name: str
    # The elements of all rows, in row-major order.
    values: pa.Array
    # The shape of one row.
    shape: tuple[int, ...] = ()
    # Whether the original marks a missing value with NaN instead of None.
    has_nan: bool = False

    @property
    def width(self) -> int:
        """The number of elements per row."""
        return math.prod(self.shape)

    def is_numeric(self) -> bool:
        """Whether float64 holds all values."""
        kind = self.values.type
        if pa.types.is_integer(kind) or (pa.types.is_decimal(kind) and kind.scale <= 0):
            return all(abs(it or 0) <= EXACT_MAX for it in pc.min_max(self.values).as_py().values())
        checks = (pa.types.is_floating, pa.types.is_boolean, pa.types.is_null, pa.types.is_decimal)
        return any(check(kind) for check in checks)

    def numbers(self) -> Matrix:
        """One row of float64 per row."""
        if not self.is_numeric():
            raise ValueError(
                f"output `{self.name or PREDICTION}` has a value of type {self.values.type} that float64 "
                "cannot hold; register the model with typed_outputs=True"
            )
        numbers = _cast(self.values, pa.float64()).to_numpy(zero_copy_only=False)
        return np.asarray(numbers, np.float64).reshape(-1, self.width)

    def column(self, name: str) -> Column:
        """Describes it as a typed column."""
        kind = self.values.type
        if is_list(kind) and not self.shape:
            return Column(name, f"list({_type_name(name, kind.value_type)})")
        element = _type_name(name, kind)
        return Column(name, f"list({element})" if self.shape else element, self.shape)


@dataclass(frozen=True)
class Outputs:
    """The result for some rows, as the server receives it."""

    numbers: Matrix
    # The typed columns.
    columns: tuple[pa.Array, ...] = ()

    def take(self, rows: Any) -> Outputs:
        """Selects rows by slice, indexes or mask."""
        indexes = np.arange(len(self.numbers))[rows]
        return Outputs(self.numbers[indexes], tuple(each.take(indexes) for each in self.columns))

    @classmethod
    def concat(cls, parts: Sequence[Outputs]) -> Outputs:
        """The rows of all parts."""
        columns = zip(*(part.columns for part in parts), strict=True)
        return cls(np.vstack([part.numbers for part in parts]), tuple(map(pa.concat_arrays, columns)))


def split(result: Any, rows: int) -> tuple[Form, list[Field]]:
    """Returns the parts of a result for this number of rows."""
    named: Mapping[Any, Any]
    if isinstance(result, Mapping):
        return "columns", [_field(str(name), values, rows) for name, values in result.items()]
    if isinstance(result, list) and result and hasattr(result[0], "model_dump"):
        result = [each.model_dump() for each in result]
    if isinstance(result, list) and result and isinstance(result[0], Mapping):
        names = dict.fromkeys(name for row in result for name in row)
        named = {name: [row.get(name) for row in result] for name in names}
    elif hasattr(result, "iloc") and result.ndim == 2:
        return "records", [_field(str(name), values, rows) for name, values in result.items()]
    elif hasattr(result, "iloc"):
        return "series", [_field("0" if result.name is None else str(result.name), result, rows)]
    elif isinstance(result, pa.Table) or hasattr(result, "get_columns"):
        table = result if isinstance(result, pa.Table) else result.to_arrow()
        named = dict(zip(table.column_names, table.columns, strict=True))
    else:
        return "array", [_field("", result, rows)]
    return "records", [_field(str(name), values, rows) for name, values in named.items()]


def convert(signature: Signature, result: Any, rows: int) -> Outputs:
    """Converts a result to the outputs that the signature declares."""
    is_floats = isinstance(result, np.ndarray) and result.dtype.kind == "f" and not signature.columns
    if is_floats and result.shape[:1] == (rows,) and result.size == rows * len(signature.outputs):
        return Outputs(result.astype(np.float64).reshape(rows, -1))
    form, fields = split(result, rows)
    columns = _columns(signature, form, fields)
    if not signature.is_typed:
        return Outputs(_numbers(signature, fields), columns)
    if signature.score is None:
        return Outputs(np.full((rows, 1), np.nan), columns)
    name, index = signature.score
    values = columns[[each.name for each in signature.columns].index(name)]
    values = pc.list_element(values, index) if is_list(values.type) else values
    return Outputs(Field(name, values).numbers(), columns)


def unstack(field: Field, names: Sequence[str]) -> list[Field]:
    """One field per element of a row."""
    rows = np.arange(0, len(field.values), field.width)
    return [Field(name, field.values.take(rows + index)) for index, name in enumerate(names)]


def _numbers(signature: Signature, fields: list[Field]) -> Matrix:
    """Labels become 1 for their class and 0 for the others."""
    outputs, width = signature.outputs, sum(each.width for each in fields)
    if signature.answer == "classes" and width == 1:
        labels = np.array([str(each) for each in fields[0].values.to_numpy(zero_copy_only=False)])
        matches = labels[:, None] == np.array(outputs)
        if not matches.any(axis=1).all():
            label = labels[~matches.any(axis=1)][0]
            raise ValueError(f"the model returned `{label}`, which is not one of its `classes` {outputs}")
        return np.asarray(matches, np.float64)
    if width != len(outputs):
        raise ValueError(f"the model returned {width} outputs per row instead of {len(outputs)}")
    by_name = {each.name: each for each in fields}
    ordered = [by_name[name] for name in outputs] if by_name.keys() == set(outputs) else fields
    return np.hstack([each.numbers() for each in ordered])


def _columns(signature: Signature, form: Form, fields: list[Field]) -> tuple[pa.Array, ...]:
    declared = signature.columns
    if len(fields) == 1 and len(declared) == 1:
        return (_typed(declared[0], fields[0], is_optional=not signature.is_typed),)
    if form == "array" and len(declared) == fields[0].width:
        fields = unstack(fields[0], [each.name for each in declared])
    by_name = {each.name: each for each in fields}
    if signature.is_typed and (others := by_name.keys() - {each.name for each in declared}):
        raise ValueError(f"the model returned the output `{min(others)}`, which its example did not have")
    for each in declared:
        if each.name not in by_name:
            raise ValueError(f"the model returned no output `{each.name}`")
    return tuple(_typed(each, by_name[each.name], is_optional=not signature.is_typed) for each in declared)


def _typed(column: Column, field: Field, *, is_optional: bool) -> pa.Array:
    """With `is_optional`, the numbers have the same values, so a tensor that a list cannot hold is null."""
    element = TYPES[column.data_type.removeprefix("list(").removesuffix(")")]
    values, lengths = field.values, np.full(len(field.values) // field.width, field.width)
    is_null = None
    if not column.data_type.startswith("list("):
        if field.width != 1:
            raise ValueError(f"output `{column.name}` has {field.width} values per row instead of 1")
        return _exact(column, values, element)
    if is_list(values.type) or pa.types.is_null(values.type):
        values = values.cast(pa.list_(element)) if pa.types.is_null(values.type) else values
        lengths, is_null = pc.list_value_length(values).fill_null(0).to_numpy(), values.is_null()
        values = values.flatten()
    if column.shape and (lengths != math.prod(column.shape)).any():
        raise ValueError(f"output `{column.name}` does not have the shape {list(column.shape)}")
    values = _exact(column, values, element)
    is_valid = (
        pc.is_finite(values).fill_null(fill_value=False)
        if pa.types.is_floating(element)
        else values.is_valid()
    )
    if is_valid.false_count and not is_optional:
        raise ValueError(
            f"output `{column.name}` has a missing or infinite element, which a list cannot hold"
        )
    offsets = pa.array(np.concatenate([[0], np.cumsum(lengths)]), pa.int32())
    if is_valid.false_count:
        is_null = pa.array(~is_valid.to_numpy(zero_copy_only=False).reshape(len(lengths), -1).all(axis=1))
        lists = pa.ListArray.from_arrays(offsets, values)
        return pc.if_else(is_null, pa.scalar(None, lists.type), lists)
    return pa.ListArray.from_arrays(offsets, values, mask=is_null)


def _exact(column: Column, values: pa.Array, target: pa.DataType) -> pa.Array:
    """Casts values to their declared type. pandas turns integers into floats for a missing value."""
    if values.null_count == len(values):
        return pa.nulls(len(values), target)
    own = TYPES[_type_name(column.name, values.type)]
    numeric = (pa.int64(), pa.float32(), pa.float64())
    if own != target and (own not in numeric or target not in numeric):
        raise ValueError(f"output `{column.name}` has type {values.type} instead of {column.data_type}")
    if target == pa.int64() and own != target and pc.max(pc.abs(values)).as_py() >= EXACT_MAX:
        raise ValueError(f"output `{column.name}` has integers that a missing value has turned into floats")
    try:
        return _cast(values, target)
    except pa.ArrowInvalid:
        reason = f"output `{column.name}` has a value that does not fit its type, {column.data_type}"
        raise ValueError(f"{reason}; have the model always return floats or strings") from None


def _cast(values: pa.Array, target: pa.DataType) -> pa.Array:
    # Arrow's direct cast of a decimal does not give the nearest float.
    is_inexact = pa.types.is_decimal(values.type) and pa.types.is_floating(target)
    return (values.cast(pa.string()) if is_inexact else values).cast(target)


def _type_name(name: str, kind: pa.DataType) -> str:
    is_integral = pa.types.is_decimal(kind) and kind.scale <= 0
    for matches, found in (
        (pa.types.is_boolean(kind), "bool"),
        (pa.types.is_integer(kind) or is_integral, "int64"),
        (kind in (pa.float16(), pa.float32()), "float32"),
        (pa.types.is_floating(kind) or pa.types.is_decimal(kind), "float64"),
        (is_text(kind) or pa.types.is_null(kind), "string"),
        (is_bytes(kind), "bytes"),
        (pa.types.is_date(kind), "date"),
        (pa.types.is_timestamp(kind), "timestamp"),
    ):
        if matches:
            return found
    raise ValueError(f"output `{name}` has type {kind}; return numbers, strings, times, or lists of them")


def _field(name: str, values: Any, rows: int) -> Field:
    values = _unwrapped(values)
    shape: tuple[int, ...] = ()
    if isinstance(values, np.ndarray):
        # A model may squeeze the result for one row.
        values = values[None] if values.ndim == 0 or (rows == 1 and len(values) != 1) else values
        count, shape, values = len(values), values.shape[1:], values.ravel()
    else:
        count = len(values)
    if count != rows:
        raise ValueError(f"the model returned {count} results for {rows} rows")
    dtype = getattr(values, "dtype", None)
    has_nan = getattr(dtype, "kind", "") == "f" and isinstance(dtype, np.dtype)
    has_nan |= isinstance(getattr(dtype, "na_value", None), float) or str(dtype) == "category"
    try:
        array = (
            values if isinstance(values, (pa.Array, pa.ChunkedArray)) else pa.array(values, from_pandas=True)
        )
    except (pa.ArrowException, OverflowError, TypeError) as error:
        raise ValueError(
            f"the values of output `{name or PREDICTION}` have no common type: {error}"
        ) from None
    array = array.combine_chunks() if isinstance(array, pa.ChunkedArray) else array
    return Field(
        name, array.dictionary_decode() if pa.types.is_dictionary(array.type) else array, shape, has_nan
    )


def _unwrapped(values: Any) -> Any:
    """The values as a NumPy array, a pandas or Arrow column, or a list."""
    if hasattr(values, "detach"):
        return values.detach().cpu().numpy()
    if hasattr(values, "toarray"):
        return values.toarray()
    if hasattr(values, "to_arrow"):
        return values.to_arrow()
    if isinstance(values, (pa.Array, pa.ChunkedArray)):
        return values
    if hasattr(values, "isna") and not hasattr(values, "iloc"):
        # NumPy would convert a pandas array of integers with a null to floats.
        return importlib.import_module("pandas").Series(values)
    if hasattr(values, "iloc"):
        is_tensor = (
            values.ndim == 1 and values.dtype == object and len(values) and np.ndim(values.iloc[0]) > 1
        )
        return np.stack(values.tolist()) if is_tensor else values.to_numpy() if values.ndim > 1 else values
    if not isinstance(values, (list, tuple)):
        return np.asarray(values)
    if isinstance(values, list) and values and isinstance(values[0], np.ndarray) and values[0].ndim == 2:
        # A multi-output classifier returns one matrix per target.
        return np.hstack(values)
    return _matrix(values)


def _matrix(values: Sequence[Any]) -> Any:
    """Lists of numbers of equal length are a matrix. NumPy would convert mixed values to one type."""
    try:
        array = np.asarray(values)
    except ValueError:
        return list(values)
    is_exact = array.dtype.kind in "bi" or (
        array.dtype.kind == "f" and not (np.abs(array) >= EXACT_MAX).any()
    )
    return array if is_exact else list(values)

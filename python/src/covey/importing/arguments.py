"""Builds a model's argument from the columns that the server provides, with its training types."""

from __future__ import annotations

import importlib
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from decimal import Context, Decimal
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from .signature import EXACT_MAX, Input, Signature

# One array per input: float64 with NaN, or strings with None.
Columns: TypeAlias = Sequence[npt.NDArray[Any]]

_DIGITS = Context(prec=400)


def take(columns: Columns, rows: Any) -> Columns:
    """Selects rows by slice, indexes or mask."""
    return [column[rows] for column in columns]


def is_missing(values: npt.NDArray[Any]) -> Any:
    """The rows without a value."""
    return np.equal(values, np.array(None)) if values.dtype == object else np.isnan(values)


def build(signature: Signature, columns: Columns) -> Any:
    """Converts columns to the model's types and layout."""
    typed = [_typed(each, column) for each, column in zip(signature.inputs, columns, strict=True)]
    rows: Any
    if signature.layout == "column":
        rows = typed[0]
    elif signature.layout == "matrix":
        rows = np.column_stack(typed)
        rows = rows.reshape(len(rows), *signature.tensors[0].shape) if signature.tensors else rows
    elif signature.layout == "arrays":
        rows = {name: np.asarray(values) for name, values, _ in _named(signature, typed)}
    else:
        import pandas as pd

        named = _named(signature, typed)
        rows = pd.DataFrame({name: list(it) if is_tensor else it for name, it, is_tensor in named})
        pairs = zip(signature.inputs, columns, strict=True)
        rows = (
            rows.drop(columns=omitted)
            if (omitted := [it.name for it, values in pairs if it.is_optional and is_missing(values).all()])
            else rows
        )
    return _contained(signature, rows)


def integer_range(spec: Input) -> tuple[int, int]:
    """The smallest and largest value of an integer input."""
    name = (spec.exact or "").lower().removesuffix("[pyarrow]")
    limits = np.iinfo(name if "int" in name else "int64")
    return limits.min, limits.max


def misfits(spec: Input, values: npt.NDArray[Any]) -> Any:
    """The rows whose value does not fit an integer or boolean input. The model receives them as floats."""
    if spec.is_wide:
        return is_missing(values) & (not _is_nullable(spec))
    if spec.categories is not None or spec.dtype not in ("int64", "bool"):
        return np.False_
    low, high = (0, 1) if spec.dtype == "bool" else integer_range(spec)
    wrong = (values != np.rint(values)) | (values < low) | (values >= float(high + 1))
    return wrong & ~np.isnan(values) if _is_nullable(spec) else wrong


def separated(spec: Input, values: npt.NDArray[Any]) -> list[Any]:
    """The masks of the rows that need a call of their own, because they would change a column for all."""
    masks = (misfits(spec, values), is_missing(values) if spec.is_optional else np.False_)
    return [mask for mask in masks if mask.any()]


def check_exact(inputs: Sequence[Input], columns: Columns) -> None:
    """Rejects integers that may have been rounded, because the server holds numbers as float64."""
    for spec, column in zip(inputs, columns, strict=True):
        if spec.dtype == "int64" and (np.abs(column) >= EXACT_MAX).any():
            raise ValueError(
                f"`{spec.name}` has a magnitude of 2^53 or more; register the model with such a value in its "
                "example, or use a string input"
            )


def _named(signature: Signature, typed: list[Any]) -> Iterator[tuple[str, Any, bool]]:
    """Yields each column or tensor with its name, and whether it is a tensor."""
    shapes, position = {each.name: each.shape for each in signature.tensors}, 0
    while position < len(typed):
        name = signature.inputs[position].name
        name = name if name in shapes or name.removesuffix("[0]") not in shapes else name.removesuffix("[0]")
        size = math.prod(shapes.get(name, ()))
        if name in shapes:
            yield name, np.column_stack(typed[position : position + size]).reshape(-1, *shapes[name]), True
        else:
            yield name, typed[position], False
        position += size


def _contained(signature: Signature, rows: Any) -> Any:
    container = signature.container
    if container == "torch":
        convert = importlib.import_module("torch").from_numpy
        return {name: convert(it) for name, it in rows.items()} if isinstance(rows, dict) else convert(rows)
    converters: dict[str | None, Any] = {
        None: lambda: rows,
        "polars": lambda: _polars(signature, rows),
        "sparse": lambda: importlib.import_module("scipy.sparse").csr_matrix(rows),
        "series": lambda: importlib.import_module("pandas").Series(rows, dtype=rows.dtype),
        "list": lambda: rows.tolist(),
        "records": lambda: _records(signature, rows),
        "numbered": lambda: rows.set_axis(range(rows.shape[1]), axis=1),
    }
    return converters[container]()


def _polars(signature: Signature, rows: Any) -> Any:
    """A column has the example's type unless that would change a value. pandas loses it beside a null."""
    table = pa.Table.from_pandas(rows, preserve_index=False).replace_schema_metadata(None)
    for index, field in enumerate(pa.ipc.read_schema(pa.py_buffer(bytes.fromhex(signature.schema)))):
        column = table.column(index)
        with suppress(pa.ArrowException):
            is_null = column.null_count == len(column)
            typed = pa.nulls(len(column), field.type) if is_null else column.cast(field.type)
            if is_null or typed.cast(column.type).equals(column):
                table = table.set_column(index, field.with_name(table.column_names[index]), typed)
    return importlib.import_module("polars").from_arrow(table)


def _records(signature: Signature, rows: Any) -> list[dict[str, Any]]:
    optional = {each.name for each in signature.inputs if each.is_optional}
    records = rows.astype(object).where(rows.notna(), None).to_dict("records")
    return [
        {name: it for name, it in row.items() if it is not None or name not in optional} for row in records
    ]


def _is_nullable(spec: Input) -> bool:
    exact = spec.exact or ""
    return exact in ("object", "boolean") or exact[:1].isupper() or exact.endswith("[pyarrow]")


def _typed(spec: Input, values: npt.NDArray[Any]) -> Any:
    if spec.categories is not None:
        return _categorical(spec, values)
    if spec.dtype in ("timestamp", "date"):
        return _times(spec, values)
    if spec.is_text and not spec.is_wide:
        return _strings(spec, values)
    if misfits(spec, values).any():
        return values.astype("float64")
    if spec.is_wide and not _is_nullable(spec):
        return np.array([int(value) for value in values], dtype=spec.exact)
    if not _is_nullable(spec):
        return values.astype(spec.exact or spec.dtype)
    pairs = zip(values.tolist(), is_missing(values), strict=True)
    return _objects(spec, [None if missing else _number(spec, value) for value, missing in pairs])


def _number(spec: Input, value: Any) -> object:
    if spec.scale is not None:
        number = Decimal(repr(value))
        padded = number.quantize(Decimal(1).scaleb(-spec.scale), context=_DIGITS)
        return padded if padded == number else number
    kinds: dict[str, Any] = {"bool": bool, "int64": int, "string": int}
    return kinds.get(spec.dtype, float)(value)


def _objects(spec: Input, values: list[Any]) -> Any:
    """A column with the input's pandas dtype, from Python objects and None."""
    import pandas as pd

    if spec.exact not in (None, "object"):
        dtype: Any = pd.api.types.pandas_dtype(spec.exact)
        return pd.array(values, dtype=dtype)
    missing = pd.NA if spec.missing_as_na else None if spec.missing_as_none else np.nan
    return pd.Series([missing if value is None else value for value in values], dtype=object)


def _strings(spec: Input, values: npt.NDArray[Any]) -> Any:
    if spec.exact is None and not spec.missing_as_none:
        return np.array([np.nan if value is None else value for value in values], dtype=object)
    if spec.exact == "U":
        return values if is_missing(values).any() else values.astype(str)
    return _objects(spec, values.tolist())


def _categorical(spec: Input, values: npt.NDArray[Any]) -> Any:
    import pandas as pd

    codes = {category: code for code, category in enumerate(spec.categories or ())}
    if spec.unknown != "missing":
        for value in values[~is_missing(values)].tolist():
            if value in codes:
                continue
            if spec.unknown == "rejected":
                raise ValueError(
                    f"`{spec.name}` has a category that the example lacks, and the model reads category "
                    "codes; register it with the dtype that it was trained on"
                )
            codes[int(value) if spec.dtype == "int64" and value % 1 == 0 else value] = len(codes)
    dtype = pd.CategoricalDtype(list(codes), spec.ordered)
    return pd.Categorical.from_codes([codes.get(value, -1) for value in values.tolist()], dtype=dtype)


def _times(spec: Input, values: npt.NDArray[Any]) -> Any:
    import pandas as pd

    if spec.dtype == "date":
        return _objects(spec, values.astype("datetime64[D]").tolist())
    times = pd.DatetimeIndex(values.astype("datetime64[us]"), tz="UTC").tz_convert(spec.time_zone)
    if spec.exact == "object":
        return _objects(spec, [None if pd.isna(each) else each for each in times.to_pydatetime()])
    return times if spec.exact is None else times.astype(pd.api.types.pandas_dtype(spec.exact))

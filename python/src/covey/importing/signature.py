"""How a model object is called, and what its outputs mean."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from typing import Any, Literal

OutputKind = Literal["number", "probability", "classes"]
# The name in release 0.3.
Answer = OutputKind
DType = Literal["float64", "float32", "int64", "bool", "string", "timestamp", "date"]
Category = str | int | float | bool
PREDICTION = "prediction"
# The column of a vector output.
EMBEDDING = "embedding"
DIMENSION_MAX = 16_384
# The largest magnitude up to which float64 holds every integer.
EXACT_MAX = 1 << 53


def vector_outputs(dimension: int) -> tuple[str, ...]:
    """The output names by which servers and clients recognize a vector."""
    return tuple(f"{EMBEDDING}[{index}]" for index in range(dimension))


def is_vector(outputs: Sequence[str]) -> bool:
    """Whether these outputs are the components of one vector."""
    return len(outputs) > 1 and all(name == f"{EMBEDDING}[{index}]" for index, name in enumerate(outputs))


@dataclass(frozen=True)
class Input:
    """One input column. The server provides it as float64 (NaN if missing) or as a nullable string."""

    # The column name that the model was trained with, or `x0`, `x1`, ... if it has none.
    name: str
    # The type in which the model receives it.
    dtype: DType = "float64"
    # Set if the model receives a pandas categorical.
    categories: tuple[Category, ...] | None = None
    ordered: bool = False
    # Whether missing strings are None instead of NaN, which scikit-learn distinguishes.
    missing_as_none: bool = False
    # The time zone of a timestamp, which the server provides in microseconds.
    time_zone: str | None = None
    # The NumPy or pandas dtype in training, such as `int8`, `Int64`, `object` or `datetime64[ns]`.
    exact: str | None = None
    # Whether missing objects are `pandas.NA`.
    missing_as_na: bool = False
    # The number of decimal places, if the model receives `Decimal` objects.
    scale: int | None = None
    # What becomes of a value that is not among the categories. Only a fitted model knows all of its own.
    unknown: Literal["missing", "kept", "rejected"] = "missing"
    # Whether it is an integer that float64 would round. The server provides its digits.
    is_wide: bool = False
    # Whether the model does not receive it in a row where it is null.
    is_optional: bool = False

    @property
    def is_text(self) -> bool:
        """Whether the server provides strings."""
        return self.dtype == "string"

    @property
    def closed_categories(self) -> tuple[Category, ...] | None:
        """The categories, if no other value reaches the model."""
        return None if self.unknown == "kept" else self.categories


@dataclass(frozen=True)
class Tensor:
    """Consecutive inputs that the model receives as one array."""

    # Empty for a model's only, unnamed tensor.
    name: str
    # The shape of one row.
    shape: tuple[int, ...]


@dataclass(frozen=True)
class Column:
    """An output that keeps its type."""

    name: str
    # A column type, such as `int64` or `list(float32)`.
    data_type: str
    # The shape of a tensor's row; empty for a scalar, and for a list whose length varies.
    shape: tuple[int, ...] = ()


@dataclass(frozen=True)
class Signature:
    """A model's inputs, method and outputs."""

    inputs: tuple[Input, ...]
    # How the rows are passed: a DataFrame, an array, the values of the only column, or named arrays.
    layout: Literal["frame", "matrix", "column", "arrays"] = "frame"
    # Such as `predict`, `predict_proba` or `decision_function`.
    method: str = "predict"
    # `probability` is the positive class alone. `classes` has one output per class: its probability, or
    # 1 and 0 if the method returns labels. Stored signatures use this field name.
    answer: OutputKind = "number"
    # Class or target names.
    outputs: tuple[str, ...] = (PREDICTION,)
    # The kind of object that holds the rows, if it is not that of pandas or NumPy with named columns.
    container: Literal["polars", "torch", "sparse", "list", "records", "series", "numbered"] | None = None
    # For Polars: the example's Arrow schema, serialized as hexadecimal digits.
    schema: str = ""
    tensors: tuple[Tensor, ...] = ()
    columns: tuple[Column, ...] = ()
    # Whether the columns are the whole result, and the only number is the score.
    is_typed: bool = False
    # With `is_typed`: the score's column and its position in a row of that column, if there is a score.
    score: tuple[str, int] | None = None
    # Whether the model is an MLflow pyfunc, and not the library object within it.
    is_pyfunc: bool = False
    # The names of its inference parameters.
    parameters: tuple[str, ...] = ()
    # Whether each row needs a call of its own, because the model reorders them.
    is_row_by_row: bool = False

    def untyped(self) -> Signature:
        """The inputs as clusters below version 4 provide them."""
        inputs = (
            Input(it.name, it.dtype, it.categories, it.ordered, it.missing_as_none, it.time_zone)
            for it in self.inputs
        )
        plain = (
            replace(it, dtype="int64") if own.is_wide else it
            for it, own in zip(inputs, self.inputs, strict=True)
        )
        return Signature(tuple(plain), self.layout, self.method, self.answer, self.outputs)

    def to_json(self) -> str:
        """Serializes the signature for the Python runtime."""
        return json.dumps(_without_defaults(self))

    @classmethod
    def from_json(cls, text: str) -> Signature:
        """The inverse of `to_json`."""
        stored = json.loads(text)
        for name, kind in (("inputs", Input), ("tensors", Tensor), ("columns", Column)):
            stored[name] = [kind(**_with_tuples(each)) for each in stored.get(name, ())]
        return cls(**_with_tuples(stored))


def _without_defaults(value: Any) -> Any:
    """Workers of earlier releases reject unknown fields, but require `categories` and `outputs`."""
    if isinstance(value, tuple):
        return [_without_defaults(each) for each in value]
    if not is_dataclass(value):
        return value
    return {
        field.name: _without_defaults(getattr(value, field.name))
        for field in fields(value)
        if getattr(value, field.name) != field.default or field.name in ("categories", "outputs")
    }


def _with_tuples(stored: dict[str, Any]) -> dict[str, Any]:
    return {name: tuple(value) if isinstance(value, list) else value for name, value in stored.items()}

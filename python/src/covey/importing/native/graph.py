"""Builds a pipeline file. Arithmetic on symbolic columns records steps, with NumPy's float32 rounding."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..signature import Category, Input, OutputKind
from .conversion import UnsupportedError

# Computes a tree model's split thresholds, as pairs of feature position and value.
Splits = Callable[[], Iterable[tuple[int, float]]]


@dataclass(frozen=True)
class Column:
    """A column of a pipeline."""

    graph: Graph
    index: int
    # The NumPy type that the original model holds it in, or `string`.
    dtype: str = "float64"
    # Set while the original holds it as a pandas categorical.
    categories: tuple[Category, ...] | None = None
    # Replaces missing strings. Steps cannot produce strings, so the step that reads the column applies it.
    fill: str | None = None

    @property
    def is_text(self) -> bool:
        """Whether the column holds strings."""
        return self.dtype == "string"

    @property
    def missing_as_none(self) -> bool:
        """Whether the original holds missing values as `None`, which scikit-learn distinguishes from NaN."""
        if not self.is_text:
            return False
        source = self.graph.inputs[self.index]
        return source.missing_as_none and source.categories is None

    @property
    def number(self) -> int:
        """The index, for a step that reads numbers."""
        if self.is_text:
            name = self.graph.inputs[self.index].name
            raise UnsupportedError(f"input `{name}` has strings, but the model reads it as a number")
        return self.index

    def astype(self, dtype: str) -> Column:
        """Converts to a floating-point type."""
        is_rounded = dtype == "float32" and self.dtype not in ("float32", "bool")
        index = self.graph.add("unary", ["float32", self.number]).index if is_rounded else self.number
        return Column(self.graph, index, dtype)

    def apply(self, function: str) -> Column:
        """Applies a unary function."""
        return self.graph.add("unary", [function, self.number]).astype(float_type([self]))

    def combine(self, function: str, other: Column | float) -> Column:
        """Applies a binary function. A Python number takes the column's type, as in NumPy."""
        if not isinstance(other, Column):
            dtype = str(getattr(other, "dtype", self.dtype))
            other = self.graph.constant(other, "float32" if dtype == "float32" else "float64")
        result = self.graph.add("binary", [function, self.number, other.number])
        if function in ("equal", "greater"):
            return replace(result, dtype="bool")
        return result.astype(float_type([self, other]))

    def __add__(self, other: Column | float) -> Column:
        return self.combine("add", other)

    def __sub__(self, other: Column | float) -> Column:
        return self.combine("subtract", other)

    def __rsub__(self, other: float) -> Column:
        return self.graph.constant(other, float_type([self])) - self

    def __mul__(self, other: Column | float) -> Column:
        return self.combine("multiply", other)

    def __truediv__(self, other: Column | float) -> Column:
        return self.combine("divide", other)

    def at_least(self, other: float) -> Column:
        """Returns 1 where the column is greater than or equal to a number, and 0 elsewhere."""
        return self.combine("greater", other) + self.combine("equal", other)

    def clip(self, low: float, high: float) -> Column:
        """Limits the values. NaN stays NaN."""
        return self.combine("maximum", float(low)).combine("minimum", float(high))

    def select(self, then: Column, otherwise: Column) -> Column:
        """Returns `then` where this column is not 0, and `otherwise` elsewhere."""
        result = self.graph.add("select", [self.number, then.number, otherwise.number])
        return replace(result, dtype=float_type([then, otherwise]))

    def lookup(
        self, entries: Mapping[Any, float], missing: float = math.nan, unknown: float = math.nan
    ) -> Column:
        """Maps categories to numbers."""
        for key in entries:
            is_exact = isinstance(key, int | float | np.number | np.bool_) and abs(float(key)) < 2**53
            if not (isinstance(key, str) if self.is_text else is_exact):
                raise UnsupportedError(f"category {key!r} cannot be matched in a {self.dtype} column")
        if self.fill is not None:
            missing = entries.get(self.fill, unknown)
        if self.is_text and (declared := self.graph.inputs[self.index].closed_categories) is not None:
            entries, unknown = {key: entries.get(key, unknown) for key in declared}, missing
        pairs = [[key if self.is_text else float(key), _nullable(value)] for key, value in entries.items()]
        defaults = {"missing": _nullable(missing), "unknown": _nullable(unknown)}
        kind = "strings" if self.is_text else "numbers"
        return self.graph.add("lookup", {"column": self.index, kind: pairs, **defaults})

    def codes(self, categories: Iterable[Any]) -> Column:
        """Returns each value's position among the categories, or NaN."""
        return self.lookup({category: code for code, category in enumerate(categories)})


@dataclass(frozen=True)
class Table:
    """The DataFrame, array or sparse matrix that a part of a model receives."""

    columns: Sequence[Column]
    is_sparse: bool = False
    # The column names, until the first transformation.
    names: Sequence[str] = ()

    @property
    def graph(self) -> Graph:
        """The pipeline that the columns belong to."""
        return self.columns[0].graph

    def as_array(self) -> Table:
        """Gives the numeric columns one type, as a conversion from a DataFrame does."""
        dtype = float_type(self.columns)
        columns = [
            replace(each, categories=None) if each.is_text else each.astype(dtype) for each in self.columns
        ]
        return Table(columns, self.is_sparse)

    def validated(self, dtype: str = "", *, allow_nan: bool = False) -> list[Column]:
        """Converts to floats and rejects the rows for which scikit-learn's input validation raises."""
        dtype = dtype or float_type(self.columns)
        columns = [column.astype(dtype) for column in self.columns]
        self.graph.require_finite(
            each.astype("float64").combine("coalesce", 0) if allow_nan else each for each in columns
        )
        return columns


class Graph:
    """The steps of a pipeline."""

    def __init__(self, inputs: Sequence[Input]) -> None:
        self.inputs = inputs
        # Each step's first result column, kind and arguments.
        self.steps: list[tuple[int, str, Any]] = []
        # Each tree model's columns and thresholds.
        self.splits: list[tuple[Sequence[Column], Splits]] = []
        self._files: list[bytes] = []
        # Whether the outputs combine several estimators, so that no single one explains them.
        self.is_ensemble = False
        # Set if the tree model's margins are not named after the outputs.
        self.margins: Sequence[str] = ()
        self._margin_count = 0
        self._width = len(inputs)
        self._known: dict[str, int] = {}

    def table(self) -> Table:
        """Returns the inputs as the original model receives them."""
        columns = []
        for index, each in enumerate(self.inputs):
            column = Column(self, index)
            if each.dtype == "float32":
                column = column.astype("float32")
            if each.closed_categories is not None and not each.is_text:
                column = column.lookup({category: float(category) for category in each.closed_categories})
            columns.append(Column(self, column.index, each.dtype, each.categories))
        return Table(columns, names=[each.name for each in self.inputs])

    def add(self, kind: str, arguments: Any) -> Column:
        """Appends a step with one result, or reuses an identical step."""
        key = json.dumps([kind, arguments])
        if key not in self._known:
            self._known[key] = self._append(kind, arguments, 1)[0].index
        return Column(self, self._known[key])

    def constant(self, value: float, dtype: str = "float64") -> Column:
        """Returns a column with one value."""
        if math.isinf(value):
            # JSON has no infinity.
            return replace(self.constant(math.copysign(1, value)) / 0, dtype=dtype)
        return replace(self.add("constant", _nullable(np.dtype(dtype).type(value))), dtype=dtype)

    def require_finite(self, columns: Iterable[Column]) -> None:
        """Gives no prediction for rows in which one of the columns is missing or infinite."""
        self._append("require_finite", [column.number for column in columns], 0)

    def linear(self, columns: Sequence[Column], weights: Any, intercepts: Any) -> list[Column]:
        """Returns `columns @ weights.T + intercepts`."""
        rows = np.atleast_2d(weights.toarray() if hasattr(weights, "toarray") else weights).tolist()
        results = []
        for row, intercept in zip(rows, np.broadcast_to(intercepts, len(rows)), strict=True):
            terms = [[column.number, weight] for column, weight in zip(columns, row, strict=True) if weight]
            results.append(self.add("linear", {"terms": terms, "intercept": float(intercept)}))
        return results

    def estimator(
        self, kind: str, arguments: dict[str, Any], columns: Sequence[Column], splits: Splits
    ) -> list[Column]:
        """Appends a `forest` or `model` step."""
        self.splits.append((columns, splits))
        self._margin_count = len(arguments["start"]) if kind == "forest" else arguments["width"]
        arguments = {"columns": [column.index for column in columns], **arguments}
        return self._append(kind, arguments, self._margin_count)

    def embed(
        self, data: bytes, arguments: dict[str, Any], columns: Sequence[Column], splits: Splits
    ) -> list[Column]:
        """Appends a `model` step and its file."""
        self._files.append(data)
        return self.estimator("model", {"bytes": len(data), **arguments}, columns, splits)

    def serialize(self, meaning: OutputKind, names: Sequence[str], outputs: Sequence[Column]) -> bytes:
        """Returns the file."""
        document = {
            "inputs": [
                {"name": each.name, "kind": "string" if each.is_text else "number"} for each in self.inputs
            ],
            "steps": [{kind: arguments} for _, kind, arguments in self.steps],
            "outputs": [
                {"name": name, "column": each.number} for name, each in zip(names, outputs, strict=True)
            ],
            "meaning": meaning,
            "margins": self._margin_names(names),
        }
        text = json.dumps(document, separators=(",", ":"), allow_nan=False)
        return b"".join([f"covey-pipeline 1\n{text}\n".encode(), *self._files])

    def _margin_names(self, outputs: Sequence[str]) -> Sequence[str]:
        if self.is_ensemble or len(self.splits) != 1 or self._margin_count > len(outputs):
            return ()
        # The only margin of a binary classifier belongs to the positive class.
        return self.margins or outputs[-self._margin_count :]

    def _append(self, kind: str, arguments: Any, width: int) -> list[Column]:
        first = self._width
        self.steps.append((first, kind, arguments))
        self._width += width
        return [Column(self, index) for index in range(first, self._width)]


def float_type(columns: Sequence[Column]) -> str:
    """Returns the floating-point type in which NumPy computes with the columns."""
    dtypes = {column.dtype for column in columns} - {"bool", "int8", "uint8", "int16", "uint16"}
    return "float32" if dtypes == {"float32"} else "float64"


def _nullable(value: float) -> float | None:
    return None if math.isnan(value) else float(value)

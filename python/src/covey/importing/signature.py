"""How a model object is called, and what its outputs mean."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Literal

Answer = Literal["number", "probability", "classes"]
DType = Literal["float64", "float32", "int64", "bool", "string", "timestamp"]
Category = str | int | float | bool
PREDICTION = "prediction"
# The column of a vector output.
EMBEDDING = "embedding"
DIMENSION_MAX = 16_384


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
    # Set if the model receives a pandas categorical. Other values become missing.
    categories: tuple[Category, ...] | None = None
    ordered: bool = False
    # Whether missing strings are None instead of NaN, which scikit-learn distinguishes.
    missing_as_none: bool = False
    # The time zone of a timestamp, which the server provides in microseconds.
    time_zone: str | None = None

    @property
    def is_text(self) -> bool:
        """Whether the server provides strings."""
        return self.dtype == "string"


@dataclass(frozen=True)
class Signature:
    """A model's inputs, method and outputs."""

    inputs: tuple[Input, ...]
    # How the rows are passed: a DataFrame, a 2-D array, or the values of the only column.
    layout: Literal["frame", "matrix", "column"] = "frame"
    # Such as `predict`, `predict_proba` or `decision_function`.
    method: str = "predict"
    # `probability` is the positive class alone. `classes` has one output per class: its probability, or
    # 1 and 0 if the method returns labels.
    answer: Answer = "number"
    # Class or target names.
    outputs: tuple[str, ...] = (PREDICTION,)

    def to_json(self) -> str:
        """Serializes the signature for the Python runtime."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Signature:
        """The inverse of `to_json`."""
        fields = json.loads(text)
        for each in fields["inputs"]:
            each["categories"] = None if each["categories"] is None else tuple(each["categories"])
        inputs = tuple(Input(**each) for each in fields["inputs"])
        return cls(**{**fields, "inputs": inputs, "outputs": tuple(fields["outputs"])})

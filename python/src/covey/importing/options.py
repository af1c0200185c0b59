"""The arguments of `log_model` that describe a model. An MLflow model has them in its metadata."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

import pyarrow as pa

from ..errors import InvalidError

TOLERANCE = 1e-5
# The prefix of the keys in an MLflow model's metadata.
METADATA_PREFIX = "covey."
# The options that metadata can set.
METADATA = (
    "method",
    "classes",
    "tolerance",
    "vector",
    "score",
    "score_meaning",
    "typed_outputs",
    "deterministic",
    "missing_strings",
)
_CHOICES = {"score_meaning": ("probability", "value"), "missing_strings": ("none", "nan")}


@dataclass(frozen=True)
class Options:
    """How a model is called, and what its outputs mean."""

    example: Any = None
    inputs: Sequence[str] = ()
    method: str | None = None
    classes: Sequence[object] = ()
    tolerance: float = TOLERANCE
    # The types of the feature service's features.
    declared: Mapping[str, pa.DataType] = field(default_factory=dict)
    # Whether the outputs are the components of one vector.
    vector: bool = False
    score: str | None = None
    score_meaning: Literal["probability", "value"] | None = None
    typed_outputs: bool = False
    deterministic: bool = True
    missing_strings: Literal["none", "nan"] | None = None
    # Whether the cluster can store a typed signature.
    is_typed: bool = True
    # The MLflow pyfunc that is the model, or that wraps it.
    pyfunc: Any = None
    # Whether MLflow has stored the example and the options. It does not keep the style of missing values.
    is_from_mlflow: bool = False
    # Whether a feature service, a list of names or a drift reference fixes the inputs.
    is_bound: bool = False

    def __post_init__(self) -> None:
        if not isinstance(self.tolerance, (int, float)) or not 0 <= self.tolerance < 1:
            raise InvalidError(f"tolerance: {self.tolerance!r} is out of range", "use 0 <= tolerance < 1")
        for name, choices in _CHOICES.items():
            if getattr(self, name) not in (None, *choices):
                raise InvalidError(
                    f"{name}: {getattr(self, name)!r} is unknown", f"use {' or '.join(choices)}"
                )
        for name in ("typed_outputs", "deterministic"):
            if getattr(self, name) not in (True, False):
                raise InvalidError(f"{name}: {getattr(self, name)!r} is not a boolean", "pass True or False")
        if not isinstance(self.classes, (list, tuple)):
            raise InvalidError(f"classes: {self.classes!r} is not a list", "list the class names")
        if self.vector and (self.classes or self.score or self.score_meaning or self.typed_outputs):
            given = next(
                it for it in ("classes", "score", "score_meaning", "typed_outputs") if getattr(self, it)
            )
            raise InvalidError(f"{given}: a vector has no classes, score or columns", f"omit `{given}`")
        if not self.deterministic and not self.is_typed:
            reason = "deterministic=False requires cluster version 4"
            raise InvalidError(reason, "finish the upgrade with `covey upgrade finalize`")

    def name(self, option: str) -> str:
        """How the caller sets an option."""
        return f"the metadata `{METADATA_PREFIX}{option}`" if self.is_from_mlflow else f"`{option}`"

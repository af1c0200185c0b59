"""The result of a conversion, and the reason why there is none."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Conversion:
    """A model file and its name."""

    file: str
    data: bytes
    # Whether it selects nearest neighbors, and so may break distance ties differently from the original.
    breaks_ties: bool = False


class UnsupportedError(Exception):
    """The model has no further native conversion."""


def unsupported(part: Any, setting: str = "") -> UnsupportedError:
    """Returns the error for a part of a model, or for one of its settings."""
    subject = type(part).__name__ + (f" with {setting}" if setting else "")
    return UnsupportedError(f"{subject} has no native implementation")


def sklearn_class(part: Any) -> str:
    """Returns the name of a scikit-learn class. Empty for subclasses, which may behave differently."""
    return type(part).__name__ if type(part).__module__.startswith("sklearn.") else ""

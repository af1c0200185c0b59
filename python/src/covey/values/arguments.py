"""Normalizes arguments: NumPy values count as Python values, and a string is never a list of characters."""

from __future__ import annotations

import operator
from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import Any, TypeAlias

import numpy as np
import pyarrow as pa

from ..errors import ArgumentTypeError, InvalidError

# One name, or several as a list, array, index or series.
Names: TypeAlias = str | Iterable[str] | None

_PLAIN = frozenset((bool, int, float, str))


@dataclass(frozen=True)
class Normalized:
    """The base of definitions. Their list fields also accept an array or a single value."""

    def __post_init__(self) -> None:
        for field in fields(self):
            value, annotation = getattr(self, field.name), str(field.type)
            is_single = value is not None and is_scalar(value)
            if annotation.startswith("Mapping["):
                if is_single:
                    reason = f"`{field.name}` of {type(self).__name__} is {value!r}, which is not a mapping"
                    raise InvalidError(reason, "pass a dictionary")
            elif annotation.startswith("Sequence[") and is_single:
                value = [] if value == "" else [plain(value)]
            else:
                value = plain(value)
            object.__setattr__(self, field.name, value)


def is_scalar(value: object) -> bool:
    """Whether this is one value rather than a collection."""
    if isinstance(value, (str, bytes, bytearray)) or getattr(value, "ndim", None) == 0:
        return True
    return not isinstance(value, Iterable) and not hasattr(value, "__len__")


def plain(value: Any) -> Any:
    """Converts NumPy, Arrow and series values to Python values and lists, recursively."""
    if isinstance(value, (np.ndarray, np.generic)):
        if value.dtype.kind in "mM":
            # At nanosecond resolution, NumPy would return integers.
            value = value.astype(f"{value.dtype.kind}8[us]")
        return plain(value.tolist()) if value.dtype.kind == "O" else value.tolist()
    if isinstance(value, pa.Scalar):
        return value.as_py()
    if isinstance(value, dict):
        return {plain(key): plain(each) for key, each in value.items()}
    if type(value) in (list, tuple):
        items = [plain(each) for each in value]
        # An unchanged list keeps its identity, because its owner may still append to it.
        return value if all(map(operator.is_, items, value)) else type(value)(items)
    if hasattr(value, "__array__") and not hasattr(value, "columns") and not is_scalar(value):
        return [plain(each) for each in value]
    return value


def listed(field: str, value: Any) -> list[Any]:
    """Returns the values of a collection, or a list of one scalar."""
    if hasattr(value, "columns"):
        raise InvalidError(f"`{field}` is a {type(value).__name__}", "pass one of its columns")
    if type(value) is np.ndarray and value.ndim == 1 and value.dtype.kind in "biuf":
        return list(value.tolist())
    if type(value) in (list, tuple) and _PLAIN.issuperset(map(type, value)):
        return list(value)
    return [plain(value)] if is_scalar(value) else [plain(each) for each in value]


def names(field: str, value: Names) -> list[str]:
    """Returns a list of strings. `None` and the empty string yield an empty list."""
    if value is None or (isinstance(value, str) and not value):
        return []
    values = [plain(value)] if is_scalar(value) else [plain(each) for each in value]
    for each in values:
        if not isinstance(each, str):
            raise InvalidError(f"`{field}` contains {each!r}, which is not a string", "pass strings")
    return values


def check_version(version: int | None) -> None:
    """Rejects anything but a version number or `None`."""
    if version is not None and (type(plain(version)) is not int or not 1 <= version < 2**64):
        raise InvalidError(f"version {plain(version)!r} is not valid", "versions start at 1")


def one_spelling(**spellings: Any) -> tuple[str, Any]:
    """The spelling of an argument that the caller used, and its value; or else the first one, and `None`."""
    given = [(name, value) for name, value in spellings.items() if value is not None]
    if len(given) > 1:
        raise ArgumentTypeError(f"`{given[0][0]}` and `{given[1][0]}` mean the same", "pass only one of them")
    return given[0] if given else (next(iter(spellings)), None)

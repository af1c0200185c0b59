"""Reads annotations, and finds the parts of a value that do not fit one."""

from __future__ import annotations

import dataclasses
import numbers
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin

from ..values.arguments import is_scalar, plain
from .references import Reference

# Only the start of a long list is searched.
_ITEMS_MAX = 2_000
_NUMBERS: dict[object, type] = {int: numbers.Integral, float: numbers.Real}
_WORDS: dict[object, str] = {
    str: "a string",
    int: "an integer",
    float: "a number",
    bool: "True or False",
    os.PathLike: "a path",
    Callable: "a function",
    Mapping: "a dictionary",
    Iterable: "a list",
    Sequence: "a list",
}


class Part(NamedTuple):
    """An argument, or a value within one."""

    # For example `columns[0].type`.
    path: str
    value: Any
    annotation: Any
    fits: bool


def evaluate(annotation: object, module: str) -> Any:
    """Evaluates an annotation. One that only type checkers can resolve accepts everything."""
    if not isinstance(annotation, str):
        return Any
    try:
        found = eval(annotation, vars(sys.modules[module]))  # noqa: S307 (source code, as in `typing`)
    except NameError:
        return Any
    return found.type if isinstance(found, dataclasses.InitVar) else found


def alternatives(annotation: Any) -> tuple[Any, ...]:
    """The members of a union, or else the type itself. `Any` stands for forms that are converted."""
    if get_origin(annotation) not in (Union, UnionType):
        return (annotation,)
    return tuple(each for each in get_args(annotation) if each is not Any)


def reference_of(annotation: Any) -> Reference | None:
    """The kind of object that a value of this type names."""
    marks = (mark for each in alternatives(annotation) for mark in getattr(each, "__metadata__", ()))
    return next((mark for mark in marks if isinstance(mark, Reference)), None)


def parts(path: str, value: Any, annotation: Any) -> Iterator[Part]:
    """Yields a value and all values within it, each with whether it has its declared type."""
    matching = next((each for each in alternatives(annotation) if _fits(value, each)), None)
    yield Part(path, value, annotation, matching is not None)
    inner = get_args(matching)
    if matching is not None and dataclasses.is_dataclass(matching):
        for field in dataclasses.fields(matching):
            declared = evaluate(field.type, matching.__module__)
            yield from parts(f"{path}.{field.name}", getattr(value, field.name), declared)
    elif isinstance(value, Mapping) and get_origin(matching) is Mapping:
        for key, each in value.items():
            yield from parts(f"{path}.keys()", key, inner[0])
            yield from parts(f"{path}[{key!r}]", each, inner[1])
    elif isinstance(value, (list, tuple, set, frozenset)) and get_origin(matching) in (
        Sequence,
        Iterable,
        list,
        tuple,
    ):
        for index, each in enumerate(islice(value, _ITEMS_MAX)):
            yield from parts(f"{path}[{index}]", each, inner[index] if _is_pair(matching) else inner[0])


def is_path(part: Part) -> bool:
    """Whether a value names a file."""
    origins = [get_origin(each) for each in alternatives(part.annotation)]
    return isinstance(part.value, (str, os.PathLike)) and os.PathLike in origins


def describe(annotation: Any) -> str:
    """A type in words."""
    words = (_describe(each) for each in alternatives(annotation) if each is not NoneType)
    return " or ".join(dict.fromkeys(words))


def _is_pair(annotation: Any) -> bool:
    return get_origin(annotation) is tuple and ... not in get_args(annotation)


def _fits(value: Any, annotation: Any) -> bool:
    origin = get_origin(annotation) or annotation
    if origin is Annotated:
        # A name, or else rows.
        return isinstance(value, str) if reference_of(annotation) else not is_scalar(value)
    if origin is Literal:
        return isinstance(value, str) and value in get_args(annotation)
    if _is_pair(annotation):
        return isinstance(value, (list, tuple)) and len(value) == len(get_args(annotation))
    if origin in (Sequence, Iterable, list):
        return not (is_scalar(value) or isinstance(value, Mapping) or hasattr(value, "columns"))
    if origin is Any or not isinstance(origin, type):
        return True
    if origin is int and isinstance(value, bool):
        return False
    return isinstance(plain(value) if is_scalar(value) else value, _NUMBERS.get(origin, origin))


def _describe(annotation: Any) -> str:
    origin, inner = get_origin(annotation) or annotation, get_args(annotation)
    if reference := reference_of(annotation):
        return (
            "a column's name"
            if reference.kind == "column"
            else f"the {reference.kind or 'object'} or its name"
        )
    if origin is Annotated:
        return str(inner[1])
    if origin is Literal:
        return "one of " + ", ".join(map(repr, inner))
    if _is_pair(annotation):
        return f"({', '.join(map(describe, inner))})"
    if origin in (Sequence, Iterable, list, Mapping) and inner and inner[-1] not in (Any, object):
        return f"{_WORDS.get(origin, 'a list')} in which each value is {describe(inner[-1])}"
    if dataclasses.is_dataclass(origin):
        return f"covey.{annotation.__name__}(...)"
    return _WORDS.get(origin) or f"a {getattr(origin, '__name__', origin)}"

"""Finds the argument that made a call fail, and says what to write instead."""

from __future__ import annotations

import dataclasses
import difflib
import inspect
import re
import reprlib
from collections.abc import Container, Iterator, Mapping
from numbers import Integral
from typing import Any

from ..errors import Error, InvalidError, NotFoundError, invalid_as
from ..values.arguments import plain
from .annotations import Part, describe, is_path, parts

# Words that YAML, other calls or other libraries use, and the parameters that they may mean.
_SYNONYMS = (
    ("time", "as_of", "event_time", "timestamp", "timestamp_field"),
    ("since", "start", "address", "from", "from_"),
    ("until", "end"),
    ("role", "as", "as_"),
    ("count", "limit", "n", "k"),
    ("rows", "entities", "context", "example", "data", "df", "frame", "spine.file", "batch.file"),
    ("label", "target", "y"),
    ("columns", "schema"),
    ("type", "dtype"),
    ("where", "filter"),
    ("parameters", "params"),
)


def wrong_call(
    name: str, signature: inspect.Signature, keywords: Mapping[str, object], error: TypeError
) -> Error:
    """The error for arguments that do not match a signature."""
    known = [each for each in signature.parameters if each != "self"]
    takes_any = any(each.kind is each.VAR_KEYWORD for each in signature.parameters.values())
    bare = [signature.parameters[each].replace(annotation=signature.empty) for each in known]
    usage = f"write {name}{inspect.Signature(bare)}"
    unknown = next((each for each in keywords if each not in known and not takes_any), None)
    if unknown is None:
        return invalid_as(TypeError, f"{name}: {error}", usage)
    similar = _synonyms(unknown, known) + difflib.get_close_matches(unknown, known)
    return invalid_as(
        TypeError, f"{name} has no argument `{unknown}`", f"write `{similar[0]}=`" if similar else usage
    )


def wrong_argument(
    name: str, arguments: inspect.BoundArguments, types: Mapping[str, Any], error: Exception
) -> Error | None:
    """The error with the argument that explains it; `None` if there is none, or if it is named already."""
    if isinstance(error, Error):
        is_about_arguments = isinstance(error, (InvalidError, NotFoundError))
    else:
        is_about_arguments = type(error).__module__.partition(".")[0] in ("builtins", "pyarrow", "numpy")
    if not is_about_arguments:
        return None
    found = list(_parts(arguments, types))
    # Most calls treat `None` as an omitted value, so it is the least likely cause.
    unfit = sorted((each for each in found if not each.fits), key=lambda each: each.value is None)
    if isinstance(error, Error):
        return _with_argument(error, unfit[0]) if unfit else _respelled(error, arguments.arguments)
    for part in found:
        if next_step := _remedy(part, error):
            explained = invalid_as(type(error), f"{name}: {_quote(part)}: {error}", next_step)
            for attribute in ("errno", "strerror", "filename") if isinstance(error, OSError) else ():
                setattr(explained, attribute, getattr(error, attribute))
            return explained
    if not unfit:
        return None
    return invalid_as(type(error), f"{name}: {_quote(unfit[0])}", f"pass {describe(unfit[0].annotation)}")


def _with_argument(error: Error, part: Part) -> Error | None:
    """Adds an argument that may be the cause to an error that does not mention it."""
    field = re.sub(r"\[.*?\]", "", part.path).rpartition(".")[2]
    if field in error.reason:
        return None
    next_step = f"{error.next_step}; {_quote(part)}, but should be {describe(part.annotation)}"
    return type(error)(error.reason, next_step, error.code)


def _respelled(error: Error, given: Mapping[str, object]) -> Error | None:
    """The error with the caller's name for the API's field, if they differ."""
    field, separator, problem = error.reason.partition(" is invalid: ")
    used = _synonyms(field, given) if separator and field not in given else []
    return type(error)(used[0] + separator + problem, error.next_step, error.code) if used else None


def _synonyms(name: str, known: Container[str]) -> list[str]:
    return [word for words in _SYNONYMS if name in words for word in words if word in known]


def _parts(arguments: inspect.BoundArguments, types: Mapping[str, Any]) -> Iterator[Part]:
    for name, value in arguments.arguments.items():
        if arguments.signature.parameters[name].kind is not inspect.Parameter.VAR_POSITIONAL:
            yield from parts(name, value, types[name])
            continue
        for index, each in enumerate(value):
            title = f"{type(each).__name__}({getattr(each, 'name', ...)!r})".replace("Ellipsis", "...")
            yield from parts(
                title if dataclasses.is_dataclass(each) else f"{name}[{index}]", each, types[name]
            )


def _remedy(part: Part, error: Exception) -> str | None:
    """What to do if the error is about this value, although it has the right type."""
    value = part.value
    if isinstance(error, OSError) and error.filename and is_path(part):
        return "correct the path, or its permissions"
    if isinstance(error, UnicodeEncodeError) and isinstance(value, str) and value == error.object:
        return "pass valid Unicode text"
    is_overflow = isinstance(error, OverflowError) or "out of range" in str(error)
    if is_overflow and isinstance(value, Integral) and not 0 <= plain(value) < 2**32:
        return "pass a smaller number" if plain(value) > 0 else "pass a number that is not negative"
    return None


def _quote(part: Part) -> str:
    """Names an argument and its value. A table is not shown, nor is a credential."""
    is_shown = part.path != "token" and not hasattr(part.value, "shape")
    return f"`{part.path}` is {reprlib.repr(part.value) if is_shown else f'a {type(part.value).__name__}'}"

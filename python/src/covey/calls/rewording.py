"""Lets a class rewrite the errors of all its `checked` methods."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ..errors import Error

_BY_CLASS: dict[type, Callable[[Any, Error], None]] = {}
# Marks an error that an inner call has rewritten.
_IS_REWORDED = "_is_reworded"


def register(owner: type, reword: Callable[[Any, Error], None]) -> None:
    """Sets the function that changes the errors of a class and its subclasses, given the instance."""
    _BY_CLASS[owner] = reword


def apply(instance: object, error: Exception) -> None:
    """Rewrites an error that a method of this instance has raised, at most once."""
    reword = next((_BY_CLASS[it] for it in type(instance).__mro__ if it in _BY_CLASS), None)
    if reword and isinstance(error, Error) and not hasattr(error, _IS_REWORDED):
        setattr(error, _IS_REWORDED, True)
        reword(instance, error)

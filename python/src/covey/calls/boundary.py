"""Wraps the functions that users call."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast, get_args, get_origin

from ..errors import ArgumentTypeError, Error
from ..values.arguments import listed
from . import mistakes, rewording
from .annotations import alternatives, evaluate, reference_of
from .references import Reference

if TYPE_CHECKING:
    from ..transport.effects import Plan

P = ParamSpec("P")
T = TypeVar("T")

_Positional = tuple[Any, ...]
_Keywords = dict[str, Any]


def checked(function: Callable[P, T], name: str | None = None) -> Callable[P, T]:
    """The same function, which accepts objects for names and raises a `covey.Error` for a wrong argument."""
    parameters = _Parameters(function, name or function.__name__)

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> T:
        args, kwargs = parameters.resolve(args, kwargs)
        try:
            return function(*args, **kwargs)
        except Exception as error:
            parameters.explain(error, args, kwargs)
            rewording.apply(args[0] if args else None, error)
            raise

    @functools.wraps(function)
    async def call_async(*args: Any, **kwargs: Any) -> Any:
        args, kwargs = parameters.resolve(args, kwargs)
        try:
            return await cast("Any", function)(*args, **kwargs)
        except Exception as error:
            parameters.explain(error, args, kwargs)
            raise

    return cast("Callable[P, T]", call_async) if inspect.iscoroutinefunction(function) else call


def checked_plan(plan: Callable[P, Plan[T]]) -> Callable[P, Plan[T]]:
    """Like `checked`, for an operation of the client."""
    parameters = _Parameters(plan, plan.__name__.removeprefix("read_").removesuffix("_objects"))

    @functools.wraps(plan)
    def call(*args: Any, **kwargs: Any) -> Plan[T]:
        args, kwargs = parameters.resolve(args, kwargs)
        try:
            return (yield from plan(*args, **kwargs))
        except Exception as error:
            parameters.explain(error, args, kwargs)
            raise

    return call


class _Parameters:
    """A function's parameters. They are read at its first call, when all modules are loaded."""

    def __init__(self, function: Callable[..., object], name: str) -> None:
        self._function, self._name = function, name

    @functools.cached_property
    def _signature(self) -> inspect.Signature:
        return inspect.signature(self._function)

    @functools.cached_property
    def _types(self) -> dict[str, Any]:
        parameters, module = self._signature.parameters, self._function.__module__
        return {name: evaluate(each.annotation, module) for name, each in parameters.items()}

    @functools.cached_property
    def _references(self) -> list[tuple[int, str, Reference, bool]]:
        """The position, name and kind of each parameter that takes names, and whether it takes several."""
        found = []
        for position, (name, annotation) in enumerate(self._types.items()):
            items = [get_args(each)[0] for each in alternatives(annotation) if get_origin(each) is Sequence]
            if reference := reference_of(items[0] if items else annotation):
                found.append((position, name, reference, bool(items)))
        return found

    def resolve(self, args: _Positional, kwargs: _Keywords) -> tuple[_Positional, _Keywords]:
        """Replaces objects by their names."""
        for at, name, _, _ in self._references:
            value = args[at] if at < len(args) else kwargs.get(name)
            if value is not None and not isinstance(value, str):
                break
        else:
            return args, kwargs
        bound = self._bind(self._signature.bind_partial, args, kwargs)
        given = bound.arguments
        for _, name, reference, is_list in self._references:
            if (value := given.get(name)) is None or isinstance(value, (str, bool)):
                continue
            if not is_list:
                given[name], version = reference.resolve(name, value, given.get("kind"))
                if version and "{version}" not in reference.form:
                    self._set_version(given, name, version)
            elif not isinstance(value, Sequence) or not all(isinstance(each, str) for each in value):
                given[name] = [reference.resolve(name, each)[0] for each in listed(name, value)]
        return bound.args, bound.kwargs

    def _set_version(self, given: _Keywords, name: str, version: int) -> None:
        """Selects the version that an object is, unless the call selects one by its alias."""
        parameters = self._signature.parameters
        field = f"{name}_version" if f"{name}_version" in parameters else "version"
        has_alias = field == "version" and given.get("alias") and parameters["alias"].default is None
        if field not in parameters or has_alias:
            return
        if given.get(field) not in (None, 0, version):
            reason = f"`{field}` is {given[field]}, but `{name}` is version {version}"
            raise ArgumentTypeError(reason, f"leave it out, or pass the name as `{name}`")
        given[field] = version

    def explain(self, error: Exception, args: _Positional, kwargs: _Keywords) -> None:
        """Raises a better error, if an argument explains this one."""
        bound = self._bind(self._signature.bind, args, kwargs)
        if explained := mistakes.wrong_argument(self._name, bound, self._types, error):
            raise explained from (error.__cause__ if isinstance(error, Error) else error)

    def _bind(
        self, bind: Callable[..., inspect.BoundArguments], args: _Positional, kwargs: _Keywords
    ) -> inspect.BoundArguments:
        try:
            return bind(*args, **kwargs)
        except TypeError as error:
            raise mistakes.wrong_call(self._name, self._signature, kwargs, error) from None

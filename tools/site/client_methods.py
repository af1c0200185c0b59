"""A Griffe extension that documents the methods of `Client`, which wrap functions, without importing them."""

from __future__ import annotations

import copy
import re
from typing import Any

import griffe


def _wrapped(attribute: griffe.Attribute) -> griffe.Object | None:
    """The function or class in a value such as `_blocking(read_only(store.push))`."""
    value = attribute.value
    if not isinstance(value, griffe.ExprCall) or str(value.function) not in ("_blocking", "_opening"):
        return None
    while isinstance(value, griffe.ExprCall):
        value = value.arguments[0]
    # The class can have a method with the name of the module, so names are resolved in the file.
    head, dot, rest = str(value).partition(".")
    target: griffe.Object = attribute.modules_collection[attribute.module.imports[head] + dot + rest]
    return target.final_target if isinstance(target, griffe.Alias) else target


def _method(name: str, target: griffe.Object) -> griffe.Function:
    docstring = copy.copy(target.docstring)
    if isinstance(target, griffe.Class) and docstring:
        docstring.value = re.sub(r"^ +client: .*\n", "", docstring.value, flags=re.MULTILINE)
        # The constructor's first parameters are `self` and the client.
        parameters = list(target.parameters)[2:]
        returns: str | griffe.Expr | None = griffe.ExprName(target.name, target.module)
    elif isinstance(target, griffe.Function) and isinstance(target.returns, griffe.ExprSubscript):
        parameters = list(target.parameters)
        returns = target.returns.slice
    else:
        raise TypeError(f"{target.path} is neither a class nor a function that returns a `Plan`")
    return griffe.Function(
        name,
        parameters=griffe.Parameters(*map(copy.copy, parameters)),
        returns=returns,
        docstring=docstring,
    )


class ClientMethods(griffe.Extension):
    """Gives each method the parameters, result and docstring of the function that it wraps."""

    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        """Replaces the attributes with methods."""
        client = pkg["client.Client"]
        for name, attribute in list(client.attributes.items()):
            if target := _wrapped(attribute):
                client.set_member(name, _method(name, target))

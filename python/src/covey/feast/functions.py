"""Reads the Python function of an on-demand view as expressions.

The function is not run here. Only the listed syntax and operations are read, so a clock, a random number or
another row can never become a constant of the result.
"""

from __future__ import annotations

import ast
import inspect
import textwrap
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import reduce
from types import ModuleType
from typing import Any

import pandas as pd

from ..errors import Error
from ..expressions.expression import Expression, expression, require, when
from .operations import FUNCTIONS, METHODS, OPERATORS, PROPERTIES

_ACCESSORS = ("str", "dt")


class UntranslatableError(Exception):
    """An on-demand view has no equivalent. The message is the reason."""


@dataclass(frozen=True)
class _List:
    """A list with one value for each row, as in Feast's `python` mode."""

    element: Any


def read_function(
    function: Callable[..., Any], inputs: Mapping[str, Expression], *, has_lists: bool
) -> dict[str, Expression]:
    """The expression of each column that a function returns."""
    try:
        [definition] = ast.parse(textwrap.dedent(inspect.getsource(function))).body
    except (OSError, TypeError, SyntaxError, ValueError):
        raise UntranslatableError("the source code of its function is not available") from None
    if not isinstance(definition, ast.FunctionDef) or len(definition.args.args) != 1:
        raise UntranslatableError("its function is not a `def` with one argument")
    outer = inspect.getclosurevars(function)
    builtins = {it.__name__: it for it in (abs, min, max, len, int, float, zip, dict)}
    names = {**builtins, **function.__globals__, **outer.nonlocals}
    reader = _Reader({name: it for name, it in names.items() if _is_fixed(it)})
    columns = {name: _List(it) if has_lists else it for name, it in inputs.items()}
    reader.names[definition.args.args[0].arg] = columns
    for statement in definition.body:
        if isinstance(statement, ast.Return) and statement.value:
            return _columns(statement, reader.value(statement.value), has_lists=has_lists)
        reader.execute(statement)
    raise UntranslatableError("its function returns nothing")


def _is_fixed(value: object) -> bool:
    """Whether a global name may be read: a module, a function or a constant."""
    if isinstance(value, (tuple, list, set, frozenset)):
        return all(isinstance(it, (int, float, str)) for it in value)
    return isinstance(value, (ModuleType, int, float, str)) or callable(value)


def _columns(statement: ast.stmt, result: object, *, has_lists: bool) -> dict[str, Expression]:
    if not isinstance(result, dict):
        raise _unsupported(statement)
    try:
        return {name: expression(it.element if has_lists else it) for name, it in result.items()}
    except (Error, AttributeError):
        raise _unsupported(statement) from None


def _unsupported(node: ast.AST) -> UntranslatableError:
    return UntranslatableError(f"`{ast.unparse(node).splitlines()[0]:.100}` is not a plain expression")


class _Reader:
    """Evaluates statements over expressions. A `dict` stands for a DataFrame too."""

    def __init__(self, names: dict[str, Any]) -> None:
        self.names = names

    def execute(self, statement: ast.stmt) -> None:
        match statement:
            case ast.Expr(ast.Constant()):
                pass
            case ast.Assign([target], value) | ast.AnnAssign(target, _, ast.expr() as value):
                self._assign(target, self.value(value))
            case ast.Import(names) if all(it.name in ("math", "numpy", "pandas") for it in names):
                self.names |= {it.asname or it.name: __import__(it.name) for it in names}
            case _:
                raise _unsupported(statement)

    def value(self, node: ast.expr) -> Any:
        try:
            return self._value(node)
        except (Error, TypeError, ValueError, AttributeError, LookupError):
            raise _unsupported(node) from None

    def _assign(self, target: ast.expr, value: Any) -> None:
        match target:
            case ast.Name(name):
                self.names[name] = value
            case ast.Tuple(parts) if isinstance(value, tuple) and len(parts) == len(value):
                for part, element in zip(parts, value, strict=True):
                    self._assign(part, element)
            case ast.Subscript(owner, key) if isinstance(frame := self.value(owner), dict):
                frame[self.value(key)] = value
            case _:
                raise _unsupported(target)

    def _value(self, node: ast.expr) -> Any:
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                return self.names[name]
            case ast.List(elements) | ast.Tuple(elements) | ast.Set(elements):
                return [self.value(it) for it in elements]
            case ast.Dict(keys, values) if all(keys):
                return {self.value(key): self.value(it) for key, it in zip(keys, values, strict=True) if key}
            case ast.Subscript(owner, key) if isinstance(frame := self.value(owner), dict):
                selected = self.value(key)
                return {it: frame[it] for it in selected} if isinstance(selected, list) else frame[selected]
            case ast.Attribute():
                return self._attribute(node)
            case ast.Call():
                return self._call(node)
            case ast.ListComp(element, [ast.comprehension(target, source, [], 0)]):
                inner = _Reader(dict(self.names))
                inner._assign(target, self.value(source).element)
                return _List(inner.value(element))
        return self._operation(node)

    def _operation(self, node: ast.expr) -> Any:
        match node:
            case ast.UnaryOp(ast.USub(), ast.Constant(int() | float() as number)):
                return -number
            case ast.UnaryOp(operator, operand):
                return OPERATORS[type(operator)](self.value(operand))
            case ast.BinOp(left, operator, right):
                return OPERATORS[type(operator)](self.value(left), self.value(right))
            case ast.BoolOp(operator, operands):
                return reduce(OPERATORS[type(operator)], map(self.value, operands))
            case ast.Compare(left, [ast.Is() | ast.IsNot() as operator], [ast.Constant(None)]):
                is_null = expression(self.value(left)).is_null()
                return is_null if isinstance(operator, ast.Is) else ~is_null
            case ast.Compare(left, operators, others):
                values = [self.value(it) for it in (left, *others)]
                tests = (OPERATORS[type(it)](*values[at : at + 2]) for at, it in enumerate(operators))
                return reduce(OPERATORS[ast.And], tests)
            case ast.IfExp(test, then, otherwise):
                condition = require("if", self.value(test), ("bool",))
                return when(condition, self.value(then), self.value(otherwise))
        raise _unsupported(node)

    def _member(self, node: ast.Attribute) -> tuple[Any, str]:
        """The owner of an attribute, and its path, such as `str.lower`."""
        if isinstance(node.value, ast.Attribute) and node.value.attr in _ACCESSORS:
            return self.value(node.value.value), f"{node.value.attr}.{node.attr}"
        return self.value(node.value), node.attr

    def _attribute(self, node: ast.Attribute) -> Any:
        owner, path = self._member(node)
        if isinstance(owner, ModuleType) and owner.__name__ in ("math", "numpy", "pandas"):
            return getattr(owner, path)
        if isinstance(owner, dict):
            # A frame's index only aligns its columns.
            return None if path == "index" else owner[path]
        return PROPERTIES[path](owner)

    def _call(self, node: ast.Call) -> Any:
        arguments = [self.value(it) for it in node.args]
        options = {str(it.arg): self.value(it.value) for it in node.keywords}
        if isinstance(node.func, ast.Attribute):
            owner, path = self._member(node.func)
            if isinstance(owner, Expression):
                return METHODS[path](owner, *arguments, **options)
            if isinstance(owner, dict) and path == "copy":
                return dict(owner)
        function = self.value(node.func)
        if function is dict:
            return dict(*arguments, **options)
        if function is pd.DataFrame and options in ({}, {"index": None}):
            return dict(*arguments)
        if function is zip:
            return _List(tuple(it.element for it in arguments))
        return FUNCTIONS[function](*arguments, **options)

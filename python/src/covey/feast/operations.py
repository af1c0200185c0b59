"""Python, NumPy and pandas operations as expressions, for those whose meaning differs from SQL's."""

from __future__ import annotations

import ast
import math
import operator
from collections.abc import Callable
from functools import reduce
from typing import Any

import numpy as np

from ..expressions.expression import (
    INTEGERS,
    Constant,
    Expression,
    Operation,
    expression,
    require,
    walk,
    when,
)

Function = Callable[..., Expression]

_FACTORS_MAX = 4
# The operations whose result is infinite or NaN if an operand is.
_KEEPS_INFINITY = (
    "+",
    "-",
    "*",
    "abs",
    "negated",
    "sqrt",
    "log",
    "log2",
    "log10",
    "sin",
    "cos",
    "floor",
    "ceil",
)


def _number(value: object) -> Expression:
    """Python computes with booleans as with integers."""
    found = expression(value)
    return found.cast("int64") if found.type == "bool" else found


def _arithmetic(function: Function) -> Function:
    return lambda left, right: function(_number(left), _number(right))


def _add(left: object, right: object) -> Expression:
    operands = (expression(left), expression(right))
    if all(it.type == "string" for it in operands):
        return Operation("", "string", f"{left} + {right}", "+", "({} || {})", operands=operands)
    return _number(left) + _number(right)


def _remainder(left: Expression, right: Expression) -> Expression:
    """It has the sign of the divisor in Python, and that of the dividend in SQL."""
    remainder = left % right
    return when((remainder != 0) & ((remainder < 0) != (right < 0)), remainder + right, remainder)


def _power(base: Expression, exponent: Expression) -> Expression:
    """SQL's `power` is a float, which cannot hold every integer."""
    if base.type not in INTEGERS or exponent.type not in INTEGERS:
        return base**exponent
    if not isinstance(exponent, Constant) or not 1 <= int(exponent.sql) <= _FACTORS_MAX:
        raise TypeError(exponent)
    return reduce(operator.mul, [base] * int(exponent.sql))


def _rounding(function: Function) -> Function:
    """An integer stays as it is, because a float cannot hold every one."""
    return lambda value: value if expression(value).type in INTEGERS else function(expression(value))


def _comparison(function: Function) -> Function:
    """A comparison with a missing value is false, except for `!=`."""
    return lambda left, right: function(expression(left), right).fill_null(function is operator.ne)


def hides_infinity(node: Expression) -> bool:
    """Whether a value that can be infinite in pandas, and is null in SQL, can yield a finite result."""
    if not isinstance(node, Operation):
        return False
    absorbing = node.operands[1:] if node.operator == "/" else node.operands
    if node.operator not in _KEEPS_INFINITY and any(map(_can_be_infinite, absorbing)):
        return True
    return any(map(hides_infinity, node.operands))


def _can_be_infinite(node: Expression) -> bool:
    for each in (it for it in walk(node) if isinstance(it, Operation)):
        if each.operator in ("log", "log2", "log10"):
            return True
        if each.operator == "/" and not isinstance(each.operands[1], Constant):
            return True
    return False


def _is_in(value: Expression, options: Any) -> Expression:
    return value.is_in(options).fill_null(False)


def _convert(value: object, kind: object) -> Expression:
    if kind in (float, np.float64, "float", "float64"):
        return _number(value) * 1.0
    if kind in (int, np.int64, "int", "int64"):
        number = _number(value)
        return (
            number
            if number.type in INTEGERS
            else when(number < 0, number.ceil(), number.floor()).cast("int64")
        )
    raise TypeError(kind)


def _between(value: Expression, left: Any, right: Any) -> Expression:
    return ((value >= expression(left)) & (value <= expression(right))).fill_null(False)


def _weekday(value: Expression) -> Expression:
    """Monday is 0 in pandas, and 1 in SQL."""
    return (value.weekday() + 6) % 7


def _with_expressions(function: Callable[..., Any]) -> Function:
    return lambda *operands: function(*map(expression, operands))


OPERATORS: dict[type[ast.AST], Function] = {
    ast.Add: _add,
    ast.Sub: _arithmetic(operator.sub),
    ast.Mult: _arithmetic(operator.mul),
    ast.Div: _arithmetic(operator.truediv),
    ast.Pow: _arithmetic(_power),
    ast.Mod: _arithmetic(_remainder),
    ast.BitAnd: _with_expressions(operator.and_),
    ast.BitOr: _with_expressions(operator.or_),
    ast.And: _with_expressions(operator.and_),
    ast.Or: _with_expressions(operator.or_),
    ast.Lt: _comparison(operator.lt),
    ast.LtE: _comparison(operator.le),
    ast.Gt: _comparison(operator.gt),
    ast.GtE: _comparison(operator.ge),
    ast.Eq: _comparison(operator.eq),
    ast.NotEq: _comparison(operator.ne),
    ast.In: _is_in,
    ast.NotIn: lambda value, options: ~_is_in(value, options),
    ast.USub: _with_expressions(operator.neg),
    ast.Invert: _with_expressions(operator.invert),
    ast.Not: lambda value: ~require("not", value, ("bool",)).fill_null(False),
}
_MATHEMATICS = ("log", "log1p", "log10", "log2", "sqrt", "exp", "sin", "cos")
FUNCTIONS: dict[object, Function] = {
    **{getattr(np, it): _with_expressions(getattr(np, it)) for it in (*_MATHEMATICS, "maximum", "minimum")},
    **{getattr(math, it): _with_expressions(getattr(np, it)) for it in _MATHEMATICS},
    **dict.fromkeys((math.floor, np.floor), _rounding(Expression.floor)),
    **dict.fromkeys((math.ceil, np.ceil), _rounding(Expression.ceil)),
    abs: _with_expressions(abs),
    np.abs: _with_expressions(abs),
    max: _with_expressions(np.maximum),
    min: _with_expressions(np.minimum),
    len: lambda value: require("len", value, ("string",)).length(),
    float: lambda value: _convert(value, float),
    int: lambda value: _convert(value, int),
    np.where: when,
}
# Methods of a series or a string, by their path from the value.
METHODS: dict[str, Function] = {
    "abs": abs,
    "astype": _convert,
    "between": _between,
    "clip": Expression.clip,
    "fillna": Expression.fill_null,
    "isin": _is_in,
    **dict.fromkeys(("isna", "isnull"), Expression.is_null),
    **dict.fromkeys(("notna", "notnull"), lambda value: ~value.is_null()),
    **dict.fromkeys(("lower", "str.lower"), Expression.lower),
    **dict.fromkeys(("upper", "str.upper"), Expression.upper),
    **dict.fromkeys(("startswith", "str.startswith"), Expression.starts_with),
    **dict.fromkeys(("endswith", "str.endswith"), Expression.ends_with),
    "str.len": Expression.length,
}
PROPERTIES: dict[str, Function] = {
    "dt.hour": Expression.hour,
    "dt.day": Expression.day,
    "dt.month": Expression.month,
    "dt.year": Expression.year,
    "dt.dayofweek": _weekday,
    "dt.weekday": _weekday,
}

"""Typed expressions, and their operators and functions."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from typing import Any, TypeAlias, TypeVar

import numpy as np

from ..errors import ArgumentTypeError, ArgumentValueError
from ..values.arguments import listed, plain
from ..values.durations import timestamp_micros
from .guidance import Guided
from .names import digest, shortened

INTEGERS = ("int64", "int32")
NUMBERS = (*INTEGERS, "float64", "float32")
_TIMES = ("timestamp", "date")
_CALENDAR_UNITS = ("year", "quarter", "month", "week", "day", "hour")
# Default names spell operators as words, because XGBoost and LightGBM reject some symbols.
_ARITHMETIC = {"+": "plus", "-": "minus", "*": "times", "/": "over", "%": "mod", "**": "pow"}
COMPARISONS = {"<": "lt", "<=": "le", ">": "gt", ">=": "ge", "==": "eq", "!=": "ne"}
_WORDS = _ARITHMETIC | COMPARISONS | {"&": "and", "|": "or"}
_NUMPY_OPERATORS = {
    "add": "+",
    "subtract": "-",
    "multiply": "*",
    "divide": "/",
    "remainder": "%",
    "power": "**",
    "less": "<",
    "less_equal": "<=",
    "greater": ">",
    "greater_equal": ">=",
    "equal": "==",
    "not_equal": "!=",
    "bitwise_and": "&",
    "bitwise_or": "|",
}
_NUMPY_FUNCTIONS: dict[str, Callable[[Expression], Expression]] = {
    "log": lambda value: value.log(),
    "log1p": lambda value: (value + 1).log(),
    "sqrt": lambda value: value.sqrt(),
    "absolute": abs,
    "exp": lambda value: value.exp(),
    "log10": lambda value: value.log10(),
    "log2": lambda value: value.log2(),
    "sin": lambda value: value.sin(),
    "cos": lambda value: value.cos(),
    "arcsin": lambda value: value.asin(),
    "arccos": lambda value: value.acos(),
    "radians": lambda value: value * (math.pi / 180),
    "floor": lambda value: value.floor(),
    "ceil": lambda value: value.ceil(),
}
_NUMPY_PAIRS: dict[str, Callable[[Operand, Operand], Expression]] = {
    "maximum": lambda left, right: _extreme("maximum", ">=", left, right),
    "minimum": lambda left, right: _extreme("minimum", "<=", left, right),
    "floor_divide": lambda left, right: _binary("/", left, right).floor(),
}

Operand: TypeAlias = "Expression | bool | int | float | str | date"
E = TypeVar("E", bound="Expression")


@dataclass(frozen=True, eq=False, repr=False)
class Expression(Guided):
    """A value for each event. Null follows the rules of SQL, and an undefined result is null."""

    # Its column in results.
    name: str
    # Its value type, such as `float64`.
    type: str
    # The Python code that builds it.
    code: str
    operands: tuple[Expression, ...] = field(default=(), kw_only=True)

    def __array_ufunc__(self, ufunc: np.ufunc, method: str, *operands: Any, **options: object) -> Expression:
        """Translates a NumPy function, or an operator with a NumPy scalar on its left."""
        name = ufunc.__name__ if method == "__call__" and not options else ""
        # NumPy passes the scalar of a comparison as an array without dimensions.
        scalars: list[Any] = [it[()] if isinstance(it, np.ndarray) else it for it in operands]
        if name in _NUMPY_OPERATORS:
            return _binary(_NUMPY_OPERATORS[name], *scalars)
        if name in _NUMPY_PAIRS:
            return _NUMPY_PAIRS[name](*scalars)
        if name in _NUMPY_FUNCTIONS:
            return _NUMPY_FUNCTIONS[name](self)
        functions = ", ".join([*_NUMPY_FUNCTIONS, *_NUMPY_PAIRS])
        next_step = f"use operators, the methods of an expression, or NumPy's {functions}"
        raise ArgumentTypeError(f"this call of `numpy.{ufunc.__name__}` cannot take `{self}`", next_step)

    def alias(self: E, name: str) -> E:
        """The same values under another name."""
        if not isinstance(name, str):
            raise ArgumentTypeError(f"the alias {name!r} is not a string", "pass a column name")
        return replace(self, name=name, code=f"{self.code}.alias({name!r})")

    def is_null(self) -> Expression:
        """Whether the value is missing."""
        return self._method("is_null", "({} is null)", "bool")

    def fill_null(self, value: Operand) -> Expression:
        """Replaces a missing value."""
        other = expression(value)
        return self._method("fill_null", "coalesce({}, {})", _common_type("fill_null", self, other), other)

    def is_in(self, values: Iterable[Operand]) -> Expression:
        """Whether the value is one of these."""
        options = sorted(map(expression, listed("values", values)), key=repr)
        if not options:
            raise ArgumentValueError("`is_in` has no values", "pass at least one")
        _common_type("is_in", self, *options)
        result = self._method("is_in", f"({{}} in ({', '.join(['{}'] * len(options))}))", "bool", *options)
        return replace(result, code=f"{self}.is_in({options})")

    def log(self) -> Expression:
        """The natural logarithm."""
        return self._numeric("log", "ln")

    def log10(self) -> Expression:
        """The logarithm to base 10."""
        return self._numeric("log10", "log10")

    def log2(self) -> Expression:
        """The logarithm to base 2."""
        return self._numeric("log2", "log2")

    def exp(self) -> Expression:
        """The exponential function."""
        return self._numeric("exp", "exp")

    def sin(self) -> Expression:
        """The sine of an angle in radians."""
        return self._numeric("sin", "sin")

    def cos(self) -> Expression:
        """The cosine of an angle in radians."""
        return self._numeric("cos", "cos")

    def asin(self) -> Expression:
        """The inverse sine, in radians."""
        return self._numeric("asin", "asin")

    def acos(self) -> Expression:
        """The inverse cosine, in radians."""
        return self._numeric("acos", "acos")

    def floor(self) -> Expression:
        """The greatest whole number that is not greater, as a float."""
        return self._numeric("floor", "floor")

    def ceil(self) -> Expression:
        """The smallest whole number that is not smaller, as a float."""
        return self._numeric("ceil", "ceil")

    def round(self, digits: int = 0) -> Expression:
        """Rounds to this many decimal places, as a float. As in SQL, a half is rounded away from zero."""
        require("round", self, NUMBERS)
        return self._method("round", "round({}, {})", "float64", require("digits", digits, INTEGERS))

    def clip(self, lower: Operand | None = None, upper: Operand | None = None) -> Expression:
        """Limits a number to a range. Null stays null, and a bound that is null limits nothing."""
        require("clip", self, NUMBERS)
        if lower is None and upper is None:
            raise ArgumentValueError("`clip` has no bounds", "pass `lower`, `upper` or both")
        if isinstance(lower, (int, float)) and isinstance(upper, (int, float)) and lower > upper:
            raise ArgumentValueError(f"`lower` is {lower}, but `upper` is {upper}", "swap them")
        bounds: list[Expression] = []
        sql = "{0}"
        words = []
        for function, word, bound in (("greatest", "lower", lower), ("least", "upper", upper)):
            if bound is not None:
                bounds.append(require("clip", bound, NUMBERS))
                sql = f"{function}({sql}, {{{len(bounds)}}})"
                words.append(word)
        kind = _common_type("clip", self, *bounds)
        sql = f"(case when {{0}} is not null then {sql} end)"
        result = self._method("clip" if len(words) > 1 else f"clip_{words[0]}", sql, kind, *bounds)
        arguments = ", ".join(f"{word}={it}" for word, it in zip(words, bounds, strict=True))
        return replace(result, code=f"{self}.clip({arguments})")

    def lower(self) -> Expression:
        """A string in lowercase."""
        require("lower", self, ("string",))
        return self._method("lower", "lower({})", "string")

    def upper(self) -> Expression:
        """A string in uppercase."""
        require("upper", self, ("string",))
        return self._method("upper", "upper({})", "string")

    def split_part(self, separator: str, position: int) -> Expression:
        """A part of a string between separators. The first is 0, the last -1, and a missing one empty."""
        require("split_part", self, ("string",))
        arguments = require("separator", separator, ("string",)), require("position", position, INTEGERS)
        sql = "split_part({0}, {1}, case when {2} >= 0 then {2} + 1 else {2} end)"
        return self._method("split_part", sql, "string", *arguments)

    def concat(self, other: str | Expression) -> Expression:
        """A string followed by another one. It is null if either is."""
        require("concat", self, ("string",))
        return self._method("concat", "({} || {})", "string", require("concat", other, ("string",)))

    def starts_with(self, prefix: Operand) -> Expression:
        """Whether a string begins with this text."""
        return self._affix("starts_with", prefix)

    def ends_with(self, suffix: Operand) -> Expression:
        """Whether a string ends with this text."""
        return self._affix("ends_with", suffix)

    def sqrt(self) -> Expression:
        """The square root."""
        return self._numeric("sqrt", "sqrt")

    def length(self) -> Expression:
        """The length of a string or list."""
        require("length", self, ("string", "list"))
        return self._method("length", "length({})", "int64")

    def contains(self, value: Operand) -> Expression:
        """Whether a string has this substring, or a list this element."""
        require("contains", self, ("string", "list"))
        return self._method("contains", "contains({}, {})", "bool", expression(value))

    def sum(self) -> Expression:
        """The sum of a list's elements. It is null for an empty list."""
        return self._reduced("sum", "list_sum", "float64")

    def mean(self) -> Expression:
        """The mean of a list's elements."""
        return self._reduced("mean", "list_avg", "float64")

    def min(self) -> Expression:
        """The smallest element of a list."""
        return self._reduced("min", "list_min", self._element_type("min"))

    def max(self) -> Expression:
        """The largest element of a list."""
        return self._reduced("max", "list_max", self._element_type("max"))

    def json(self, path: str, type: str = "string") -> Expression:  # noqa: A002 (the natural name)
        """A field of a JSON string, such as `"device.os"` or `"$.items[0].price"`. A missing one is null.

        Args:
            path: Field names after dots, in double quotes if they have one, and positions in brackets.
            type: `string`, `int64`, `float64` or `bool`. A value that it cannot hold is null.
        """
        require("json", self, ("string",))
        full = path if path.startswith("$") else f"${path}" if path.startswith("[") else f"$.{path}"
        text = self._method("json", "json_extract_string({}, {})", "string", expression(full))
        if type == "bool":
            sql = "(case {} when 'true' then true when 'false' then false end)"
            value: Expression = Operation("", "bool", "", "json", sql, operands=(text,))
        else:
            value = text if type == "string" else text.cast(type)
        words = "_".join(re.findall(r"[^\W_]+", path))
        code = f"{self}.json({path!r})" if type == "string" else f"{self}.json({path!r}, {type!r})"
        return replace(value, name=shortened(f"{_part(self)}_{words}"), code=code)

    def cast(self, type: str) -> Expression:  # noqa: A002 (the natural name)
        """Converts to `int64`, `float64` or `string`. A float is rounded; a non-numeric string is null."""
        if type not in ("int64", "float64", "string"):
            raise ArgumentValueError(f"`type` is {type!r}", "pass 'int64', 'float64' or 'string'")
        require("cast", self, (*(INTEGERS if type == "string" else NUMBERS), "bool", "string"))
        result = self._method(f"as_{type}", f"cast({{}} as {type})", type)
        return replace(result, code=f"{self}.cast({type!r})")

    def dot(self, other: Expression) -> Expression:
        """The dot product of two vectors."""
        return self._similarity("dot", "dot_product", other)

    def cosine(self, other: Expression) -> Expression:
        """The cosine similarity of two vectors."""
        return self._similarity("cosine", "cosine_similarity", other)

    def hour(self, zone: str | Expression | None = None) -> Expression:
        """A timestamp's hour, in UTC or in an IANA time zone."""
        return self._calendar("hour", "hour", zone)

    def weekday(self, zone: str | Expression | None = None) -> Expression:
        """A timestamp's day of the week. Sunday is 0."""
        return self._calendar("weekday", "dayofweek", zone)

    def day(self, zone: str | Expression | None = None) -> Expression:
        """A timestamp's day of the month."""
        return self._calendar("day", "day", zone)

    def month(self, zone: str | Expression | None = None) -> Expression:
        """A timestamp's month, from 1."""
        return self._calendar("month", "month", zone)

    def day_of_year(self, zone: str | Expression | None = None) -> Expression:
        """A timestamp's day of the year, from 1."""
        return self._calendar("day_of_year", "dayofyear", zone)

    def year(self, zone: str | Expression | None = None) -> Expression:
        """A timestamp's year."""
        return self._calendar("year", "year", zone)

    def truncate(self, unit: str, zone: str | Expression | None = None) -> Expression:
        """The start of a timestamp's `year`, `quarter`, `month`, `week`, `day` or `hour`, as a local time.

        A week starts on Monday. As a key of `by`, it yields windows such as the month to date.
        """
        if unit not in _CALENDAR_UNITS:
            raise ArgumentValueError(f"`unit` is {unit!r}", f"pass one of {', '.join(_CALENDAR_UNITS)}")
        require("truncate", self, _TIMES)
        zones = [] if zone is None else [require("zone", zone, ("string",))]
        sql = f"date_trunc('{unit}', {{}} at time zone {{}})" if zones else f"date_trunc('{unit}', {{}})"
        result = self._method(f"{unit}_start", sql, "timestamp", *zones)
        return replace(result, code=f"{self}.truncate({', '.join(map(repr, [unit, *zones]))})")

    def _element_type(self, method: str) -> str:
        kind = require(method, self, ("list",)).type.removeprefix("list(").removesuffix(")")
        return _common_type(method, Expression(self.name, kind, self.code))

    def _reduced(self, method: str, function: str, kind: str) -> Expression:
        if kind == "float64" and self._element_type(method) not in (*NUMBERS, "bool"):
            reason = f"`{method}` does not accept `{self}`, which is of type {self.type}"
            raise ArgumentTypeError(reason, "pass a list of numbers")
        return self._method(method, f"{function}({{}})", kind)

    def _similarity(self, method: str, function: str, other: Expression) -> Expression:
        if expression(other).type == f"list({self.type})":
            result: Expression = getattr(other, method)(self)
            return result
        _common_type(method, require(method, self, ("vector",)), expression(other))
        return self._method(method, f"{function}({{}}, {{}})", "float64", other)

    def _numeric(self, method: str, function: str) -> Expression:
        require(method, self, NUMBERS)
        return self._method(method, f"{function}({{}})", "float64")

    def _affix(self, method: str, text: Operand) -> Expression:
        require(method, self, ("string",))
        return self._method(method, f"{method}({{}}, {{}})", "bool", require(method, text, ("string",)))

    def _calendar(self, method: str, function: str, zone: str | Expression | None) -> Expression:
        require(method, self, _TIMES)
        if zone is None:
            return self._method(method, f"{function}({{}})", "int64")
        local = require("zone", zone, ("string",))
        return self._method(method, f"{function}({{}} at time zone {{}})", "int64", local)

    def _method(self, method: str, sql: str, kind: str, *arguments: Expression) -> Operation:
        name = shortened("_".join([_part(self), method, *map(_part, arguments)]))
        code = f"{self}.{method}({', '.join(map(repr, arguments))})"
        return Operation(name, kind, code, method, sql, operands=(self, *arguments))

    def __getitem__(self, position: int) -> Expression:
        """An element of a list. The first is 0 and the last -1, and one beyond the end is null."""
        kind = self._element_type("[]")
        index = plain(position)
        if isinstance(index, bool) or not isinstance(index, int):
            raise ArgumentTypeError(f"`{self}` has no element {position!r}", "pass an integer")
        sql = f"list_extract({{}}, {index + 1 if index >= 0 else index})"
        result = self._method(f"at_{index}" if index >= 0 else f"from_end_{-index}", sql, kind)
        return replace(result, code=f"{self}[{index}]")

    # Python would otherwise iterate through `__getitem__`, without an end.
    __iter__ = None

    def __add__(self, other: Operand) -> Expression:
        return _binary("+", self, other)

    def __radd__(self, other: Operand) -> Expression:
        return _binary("+", other, self)

    def __sub__(self, other: Operand) -> Expression:
        return _binary("-", self, other)

    def __rsub__(self, other: Operand) -> Expression:
        return _binary("-", other, self)

    def __mul__(self, other: Operand) -> Expression:
        return _binary("*", self, other)

    def __rmul__(self, other: Operand) -> Expression:
        return _binary("*", other, self)

    def __truediv__(self, other: Operand) -> Expression:
        return _binary("/", self, other)

    def __rtruediv__(self, other: Operand) -> Expression:
        return _binary("/", other, self)

    def __floordiv__(self, other: Operand) -> Expression:
        return _binary("/", self, other).floor()

    def __rfloordiv__(self, other: Operand) -> Expression:
        return _binary("/", other, self).floor()

    def __round__(self, digits: int | None = None) -> Expression:
        return self.round(digits or 0)

    def __mod__(self, other: Operand) -> Expression:
        return _binary("%", self, other)

    def __rmod__(self, other: Operand) -> Expression:
        return _binary("%", other, self)

    def __pow__(self, other: Operand) -> Expression:
        return _binary("**", self, other)

    def __rpow__(self, other: Operand) -> Expression:
        return _binary("**", other, self)

    def __and__(self, other: Operand) -> Expression:
        return _binary("&", self, other)

    def __rand__(self, other: Operand) -> Expression:
        return _binary("&", other, self)

    def __or__(self, other: Operand) -> Expression:
        return _binary("|", self, other)

    def __ror__(self, other: Operand) -> Expression:
        return _binary("|", other, self)

    def __lt__(self, other: Operand) -> Expression:
        return _binary("<", self, other)

    def __le__(self, other: Operand) -> Expression:
        return _binary("<=", self, other)

    def __gt__(self, other: Operand) -> Expression:
        return _binary(">", self, other)

    def __ge__(self, other: Operand) -> Expression:
        return _binary(">=", self, other)

    def __eq__(self, other: Operand) -> Expression:  # type: ignore[override] # builds an expression
        return _binary("==", self, other)

    def __ne__(self, other: Operand) -> Expression:  # type: ignore[override] # builds an expression
        return _binary("!=", self, other)

    def __neg__(self) -> Expression:
        kind = _common_type("-", require("-", self, NUMBERS))
        return replace(self._method("negated", "(- {})", kind), code=f"(-{self})")

    def __abs__(self) -> Expression:
        kind = _common_type("abs", require("abs", self, NUMBERS))
        return replace(self._method("abs", "abs({})", kind), code=f"abs({self})")

    def __invert__(self) -> Expression:
        require("~", self, ("bool",))
        return replace(self._method("not", "(not {})", "bool"), code=f"(~{self})")

    def __bool__(self) -> bool:
        next_step = "write `(a > 1) & (b < 2)`, `|` and `~` instead of `and`, `or`, `not` and `1 < a < 2`"
        raise ArgumentTypeError(f"`{self}` has a value for each event, so it is not true or false", next_step)

    def __hash__(self) -> int:
        return id(self)

    def __repr__(self) -> str:
        return self.code


@dataclass(frozen=True, eq=False, repr=False)
class Operation(Expression):
    """An operator or function. `sql` has a `{}` for each operand."""

    operator: str
    sql: str


@dataclass(frozen=True, eq=False, repr=False)
class Constant(Expression):
    """The same value for every event."""

    sql: str


@dataclass(frozen=True, eq=False, repr=False)
class Variable(Expression):
    """A value that a deployment or a forecast supplies."""

    column: str


prediction = Variable("prediction", "float64", "covey.prediction", "prediction")
reasons = Variable("reasons", "list(string)", "covey.reasons", "reasons")
horizon = Variable("horizon", "int64", "covey.horizon", "horizon")
target_time = Variable("target_time", "timestamp", "covey.target_time", "target_time")
target_date = Variable("target_date", "int64", "covey.target_date", "target_date")
threshold = Variable("threshold", "float64", "covey.threshold", "threshold")
decision = Variable("decision", "string", "covey.decision", "decision")


def when(condition: Expression, then: Operand, otherwise: Operand | None) -> Expression:
    """`then` where the condition is true, and `otherwise` where it is false or null. `None` gives a null."""
    operands = (require("when", condition, ("bool",)), expression(then))
    if otherwise is None:
        name = shortened("when_{}_then_{}".format(*map(_part, operands)))
        code = "covey.when({}, {}, None)".format(*operands)
        kind = _common_type("when", operands[1], operands[1])
        return Operation(name, kind, code, "when", "(case when {} then {} end)", operands=operands)
    branches = (*operands, expression(otherwise))
    name = shortened("when_{}_then_{}_else_{}".format(*map(_part, branches)))
    kind, sql = _common_type("when", *branches[1:]), "(case when {} then {} else {} end)"
    return Operation(name, kind, f"covey.when{branches}", "when", sql, operands=branches)


def expression(value: object) -> Expression:
    """An expression as it is, or a Python value as a constant."""
    if isinstance(value, Expression):
        return value
    value = plain(value)
    if isinstance(value, bool):
        kind, sql = "bool", str(value).lower()
    elif isinstance(value, int) and abs(value) < 2**63:
        kind, sql = "int64", str(value)
    elif isinstance(value, float) and math.isfinite(value):
        kind, sql = "float64", repr(value)
    elif isinstance(value, str):
        kind, sql = "string", "'" + value.replace("'", "''") + "'"
    elif isinstance(value, date):
        utc = datetime(1970, 1, 1) + timedelta(microseconds=timestamp_micros("constant", value))
        kind, sql = "timestamp", f"timestamp '{utc}'"
    else:
        next_step = "use a finite number, a string, a boolean or a time; `is_null()` tests for missing values"
        raise ArgumentTypeError(f"{value!r:.200} cannot be part of an expression", next_step)
    name = str(value) if re.fullmatch(r"[\w./-]+", str(value)) else digest(sql)
    return Constant(name, kind, repr(value), sql)


def require(subject: str, value: object, kinds: tuple[str, ...]) -> Expression:
    """Returns an expression, if it has one of these types."""
    found = expression(value)
    if found.type.partition("(")[0] not in kinds:
        reason = f"`{subject}` does not accept `{found}`, which is of type {found.type}"
        raise ArgumentTypeError(reason, f"pass an expression of type {', '.join(kinds)}")
    return found


def walk(root: Expression) -> Iterator[Expression]:
    """An expression and all that it is computed from."""
    yield root
    for operand in root.operands:
        yield from walk(operand)


def _part(operand: Expression) -> str:
    """An operand's name within a longer one."""
    is_compound = isinstance(operand, Operation) and len(operand.operands) > 1
    return f"({operand.name})" if is_compound else operand.name


def _common_type(subject: str, *operands: Expression) -> str:
    kinds = {each.type for each in operands}
    for family, widest in ((INTEGERS, "int64"), (NUMBERS, "float64"), (_TIMES, "timestamp")):
        if kinds <= set(family):
            return widest
    if len(kinds) > 1:
        described = " and ".join(f"`{each}` ({each.type})" for each in operands)
        raise ArgumentTypeError(f"`{subject}` cannot combine {described}", "use values of one type")
    return kinds.pop()


def _extreme(function: str, comparison: str, first: Operand, second: Operand) -> Expression:
    """The greater or smaller number. As in NumPy, it is null if either is."""
    operands = (require(function, first, NUMBERS), require(function, second, NUMBERS))
    name = shortened("_".join([function, *map(_part, operands)]))
    sql = f"(case {{0}} {comparison} {{1}} when true then {{0}} when false then {{1}} end)"
    kind = _common_type(function, *operands)
    return Operation(name, kind, f"np.{function}{operands}", function, sql, operands=operands)


def _binary(operator: str, first: Operand, second: Operand) -> Expression:
    left, right = expression(first), expression(second)
    kind, sql = _common_type(operator, left, right), f"({{}} {operator} {{}})"
    if operator in COMPARISONS:
        kind, sql = "bool", sql.replace("==", "=")
    elif operator == "-" and kind == "timestamp":
        kind, sql = "float64", "(date_diff('microsecond', {1}, {0}) / 1000000)"
    elif operator in _ARITHMETIC:
        require(operator, left, NUMBERS)
        kind = "float64" if operator in ("/", "**") else kind
        sql = "power({}, {})" if operator == "**" else sql
    else:
        require(operator, left, ("bool",))
        sql = f"({{}} {_WORDS[operator]} {{}})"
    name = shortened(f"{_part(left)}_{_WORDS[operator]}_{_part(right)}")
    return Operation(name, kind, f"({left} {operator} {right})", operator, sql, operands=(left, right))

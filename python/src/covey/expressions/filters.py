"""Translates the condition of a window to the filters of its aggregate."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from .columns import Field
from .computed import Computed
from .expression import COMPARISONS, INTEGERS, Constant, Expression, Operation
from .names import quoted, stored_name

if TYPE_CHECKING:
    from .events import Events


def filters_of(
    events: Events, keys: Collection[str], condition: Expression
) -> list[tuple[str, Computed | None]]:
    """A condition in the syntax of aggregate filters. A part that it cannot express is a computed column."""
    if isinstance(condition, Operation) and condition.operator == "&":
        return [it for operand in condition.operands for it in filters_of(events, keys, operand)]
    computed = Computed.of("where", events, condition)
    field, test = _comparison(condition)
    if field is None or field.column in keys:
        return [(f"{quoted(computed.name)} = true", computed)]
    return [(f"{quoted(stored_name(field.column))} {test}", None)]


def _comparison(condition: Expression) -> tuple[Field | None, str]:
    """The column that a condition compares with a constant, and the rest of that comparison."""
    match condition:
        case Field():
            return condition, "= true"
        case Operation(operator="not", operands=(Field() as field,)):
            return field, "= false"
        case Operation(operands=(Field() as field, Constant() as value)) if condition.operator in COMPARISONS:
            is_mixed = field.type in INTEGERS and value.type == "float64"
            if value.type != "timestamp" and not is_mixed:
                return field, f"{condition.operator.replace('==', '=')} {value.sql}"
    return None, ""

"""Expressions over one event, which a view stores as a computed column or uses as a computed key."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from ..errors import ArgumentTypeError, ArgumentValueError
from .columns import Field
from .expression import Constant, Expression, Operation, walk
from .names import digest, quoted, stored_name

if TYPE_CHECKING:
    from .events import Events

# The only key of `by()`.
ALL = Constant("all", "int64", "0", "0")
_KEY_TYPES = ("string", "int64")


@dataclass(frozen=True)
class Computed:
    """A column or key of a view, and its SQL over the stream's columns."""

    name: str
    type: str
    sql: str
    # The columns that it reads, without the time.
    inputs: tuple[str, ...]

    @classmethod
    def of(cls, argument: str, events: Events, node: Expression) -> Computed:
        """Rejects an expression that reads more than one event."""
        sql = row_sql(argument, events, node)
        columns = (it.column for it in walk(node) if isinstance(it, Field))
        inputs = tuple(dict.fromkeys(it for it in columns if it != events.time))
        kind = "timestamp" if node.type == "date" else node.type
        return cls(computed_name(node, sql), kind, sql, inputs)


def computed_name(node: Expression, sql: str) -> str:
    """A stored name that only this SQL has. An alias alone could stand for another expression later."""
    return stored_name(f"{node.name}_{digest(sql)}")


def row_sql(argument: str, events: Events, node: Expression) -> str:
    """An expression in SQL, over the columns of the stream."""
    match node:
        case Constant():
            return node.sql
        case Operation():
            return node.sql.format(*(row_sql(argument, events, it) for it in node.operands))
        case Field() if node.events.name == events.name:
            return "now()" if node.column == events.time else quoted(stored_name(node.column))
    reason = f"`{argument}` cannot select events by `{node}`"
    if argument == "[]":
        reason = f"a window cannot aggregate `{node}`"
    raise ArgumentValueError(reason, f"use only the columns of `{events.name}`, without windows and joins")


def as_key(node: Expression) -> Expression:
    """A string or an integer that is equal for equal values."""
    if node.type in _KEY_TYPES:
        return node
    is_whole = isinstance(node, Operation) and node.operator in ("floor", "ceil")
    if node.type in ("bool", "int32") or is_whole:
        sql = "cast({} as int64)"
    elif node.type in ("timestamp", "date"):
        sql = "date_diff('microsecond', timestamp '1970-01-01', {})"
    else:
        reason = f"by: `{node}` is of type {node.type}, but a key is a string or an integer"
        raise ArgumentTypeError(reason, "round a number with `floor()` or `cast('int64')`")
    return Operation(node.name, "int64", node.code, "key", sql, operands=(node,))


def on_events(node: Expression, events: Events) -> Expression:
    """The same expression over the columns with the same names in another stream."""
    if isinstance(node, Field):
        return events[events.time if node.column == node.events.time else node.column]
    return replace(node, operands=tuple(on_events(it, events) for it in node.operands))

"""Expressions over one event, which a view stores as a computed or joined column, or uses as such a key."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from ..definitions import Joined
from ..definitions.catalog import tolerance_micros
from ..errors import ArgumentTypeError, ArgumentValueError
from .columns import Field, Lookup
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
    # The joined columns that it reads, with their types. One of them may be this column itself.
    joins: tuple[tuple[Joined, str], ...] = field(default=(), compare=False)

    @property
    def is_joined(self) -> bool:
        """Whether it is a joined column without operators, and so has no expression."""
        return any(it.name == self.name for it, _ in self.joins)

    @classmethod
    def of(cls, argument: str, events: Events, node: Expression) -> Computed:
        """Rejects an expression that reads more than one event."""
        sql = row_sql(argument, events, node)
        columns = (it.column for it in walk(node) if isinstance(it, Field))
        inputs = tuple(dict.fromkeys(it for it in columns if it != events.time))
        joins = tuple((_joined(it), it.type) for it in walk(node) if isinstance(it, Lookup))
        if isinstance(node, Lookup):
            return cls(_joined(node).name, node.type, sql, inputs, joins)
        if argument == "by" and joins:
            reason = f"`by` cannot compute the key `{node}` from a joined column"
            raise ArgumentValueError(
                reason, "store the key in the table, as a string or int64 column, and join that"
            )
        kind = "timestamp" if node.type == "date" else node.type
        return cls(computed_name(node, sql), kind, sql, inputs, joins)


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
        case Lookup() if not node.element and all(_is_own(events, it) for it in node.operands):
            return quoted(_joined(node).name)
    reason = f"`{argument}` cannot select events by `{node}`"
    if argument == "[]":
        reason = f"a window cannot aggregate `{node}`"
    next_step = f"use only the columns of `{events.name}`, and those of tables that are joined on them"
    raise ArgumentValueError(reason, next_step)


def _is_own(events: Events, node: Expression) -> bool:
    return isinstance(node, Field) and node.events.name == events.name


def _joined(node: Lookup) -> Joined:
    """The declaration of a joined column. Another alias makes it another column, which is joined again."""
    names = (stored_name(it.column) for it in node.operands if isinstance(it, Field))
    keys = dict(zip(map(stored_name, node.table.keys), names, strict=True))
    column = stored_name(node.column)
    name = computed_name(node, repr((node.table.name, column, keys, tolerance_micros(node.tolerance))))
    return Joined(name, node.table.name, keys, column=column, tolerance=node.tolerance)


def as_key(node: Expression) -> Expression:
    """A string or an integer that is equal for equal values."""
    if node.type in _KEY_TYPES:
        return node
    if isinstance(node, Lookup):
        reason = f"by: `{node}` is of type {node.type}, but a joined key is a string or an int64"
        next_step = f"store the column as one, as with types={{{node.column!r}: 'int64'}} in a new table"
        raise ArgumentTypeError(reason, next_step)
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

"""Expressions that read a column: of the event itself, or of a joined table."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from ..definitions.vector_index import Similarity
from ..values.durations import Duration
from .elements import Elements
from .expression import Expression, require
from .guidance import Guided
from .names import find_column, shortened

if TYPE_CHECKING:
    from .events import Events
    from .table import Table


@dataclass(frozen=True, eq=False, repr=False)
class Field(Expression):
    """The event's own value of a column."""

    events: Events
    column: str


@dataclass(frozen=True, eq=False, repr=False)
class Lookup(Expression):
    """A table's value as of the event. The operands supply the table's keys."""

    table: Table
    column: str
    # See `covey.Selection`.
    tolerance: Duration | None = None
    element: int = 0

    def nearest(self, query: Expression, count: int = 100, *, similarity: Similarity = "cosine") -> Neighbors:
        """The rows whose vectors are nearest to the query, as `candidates` of `Model.deploy`."""
        require("nearest", self, ("vector",))
        return Neighbors(self, require("query", query, ("vector",)), count, similarity)


@dataclass(frozen=True, eq=False)
class Neighbors:
    """A vector search for the candidates of a recommendation."""

    vectors: Lookup
    query: Expression
    count: int
    similarity: Similarity


@dataclass(frozen=True, eq=False, repr=False)
class JoinedTable(Guided):
    """The row of a table that belongs to each event."""

    table: Table
    keys: Mapping[str, Expression]
    prefix: str
    code: str
    tolerance: Duration | None = None
    # If the key is a list, the number of its elements that are looked up.
    elements: int = 0

    # A list as the key gives `Elements`. With `Any`, type checkers accept a `Lookup` without narrowing.
    def __getitem__(self, column: object) -> Lookup | Any:
        name = find_column(self.table.name, column, [it for it in self.table.columns if it not in self.keys])
        title, kind = shortened(f"{self.prefix}_{name}"), self.table.columns[name]
        code, keys = f"{self}[{name!r}]", tuple(self.keys.values())
        value = Lookup(title, kind, code, self.table, name, self.tolerance, operands=keys)
        if not self.elements:
            return value
        return Elements.of(
            title, code, {str(it): replace(value, element=it + 1) for it in range(self.elements)}
        )

    def __repr__(self) -> str:
        return self.code

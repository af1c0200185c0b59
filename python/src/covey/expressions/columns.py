"""Expressions that read a column: of the event itself, or of a joined table."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..definitions.vector_index import Similarity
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

    def __getitem__(self, column: object) -> Lookup:
        name = find_column(self.table.name, column, [it for it in self.table.columns if it not in self.keys])
        title, kind = shortened(f"{self.prefix}_{name}"), self.table.columns[name]
        return Lookup(title, kind, f"{self}[{name!r}]", self.table, name, operands=tuple(self.keys.values()))

    def __repr__(self) -> str:
        return self.code

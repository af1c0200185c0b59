"""How a deployment finds the candidates for a recommendation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass

from ..calls.references import ColumnName, ViewName
from ..errors import InvalidError
from ..values.arguments import Normalized
from ..wire import serving_pb2 as serving


@dataclass(frozen=True)
class Nearest(Normalized):
    """The `count` items of a view whose vectors in `column` are nearest to the feature or step `query`."""

    view: ViewName
    column: ColumnName
    query: str
    _: KW_ONLY
    count: int = 100
    # A SQL condition on the view's columns, applied during the search.
    filter: str = ""

    def wire(self) -> serving.Retrieval.Nearest:
        """Converts this definition to its protobuf message."""
        return serving.Retrieval.Nearest(
            view=self.view,
            column=self.column,
            query=self.query,
            count=checked_count(self.count),
            filter=self.filter,
        )


@dataclass(frozen=True)
class Retrieval(Normalized):
    """The candidates that a deployment ranks for `Client.recommend`."""

    # The join key that identifies a candidate.
    item: str
    _: KW_ONLY
    # Searches, and names of list features. Without any, each request has its own candidates.
    sources: Sequence[Nearest | str] = ()
    # A SQL condition on the service's features that a candidate must meet.
    filter: str = ""
    # List features whose items are never returned.
    exclude: Sequence[str] = ()
    # The number of items to return, unless a request specifies it.
    count: int = 10

    def wire(self) -> serving.Retrieval:
        """Converts this definition to its protobuf message."""
        source = serving.Retrieval.Source
        return serving.Retrieval(
            item=self.item,
            sources=[
                source(list=each) if isinstance(each, str) else source(nearest=each.wire())
                for each in self.sources
            ],
            filter=self.filter,
            exclude=self.exclude,
            count=checked_count(self.count),
        )


def checked_count(count: int) -> int:
    """Rejects a number of items that the API cannot carry, or would replace with its default."""
    if type(count) is not int or not 1 <= count < 2**32:
        raise InvalidError(f"`count` is {count!r}", "pass a positive integer")
    return count

"""Vector indexes of feature views."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Literal, TypeAlias, get_args

from ..calls.references import ColumnName
from ..errors import InvalidError
from ..values.arguments import Normalized
from ..wire import features_pb2

Similarity: TypeAlias = Literal["cosine", "dot_product", "euclidean"]


def similarity_name(field: str, similarity: Similarity) -> str:
    """Returns the protobuf name of a metric."""
    if similarity not in get_args(Similarity):
        reason = f"`{field}` is {similarity!r}, which is not a similarity metric"
        raise InvalidError(reason, f"use one of {', '.join(get_args(Similarity))}")
    return f"SIMILARITY_{similarity.upper()}"


@dataclass(frozen=True)
class VectorIndex(Normalized):
    """An approximate nearest-neighbor index (HNSW) on a vector column.

    `connectivity` is the number of links per vector. `build_effort` and `search_effort` are the candidates
    that an insertion and a search keep. `filter_columns` limits the columns that are held in memory.
    """

    column: ColumnName
    _: KW_ONLY
    similarity: Similarity = "cosine"
    connectivity: int | None = None
    build_effort: int | None = None
    search_effort: int | None = None
    filter_columns: Sequence[str] = ()

    def wire(self) -> features_pb2.VectorIndex:
        """Converts this definition to its protobuf message."""
        return features_pb2.VectorIndex(
            column=self.column,
            similarity=similarity_name("similarity", self.similarity),
            connectivity=self.connectivity,
            build_effort=self.build_effort,
            search_effort=self.search_effort,
            filter_columns=self.filter_columns,
        )

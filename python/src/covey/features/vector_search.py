"""Nearest-neighbor search, and the state of vector indexes."""

from __future__ import annotations

import time
from collections.abc import Iterable

import pyarrow as pa

from ..calls.references import ColumnName, ViewName
from ..catalog.declared import view_columns
from ..definitions.vector_index import Similarity, similarity_name
from ..errors import DeadlineError, InvalidError, NotFoundError, StateError
from ..frame import Frame
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conversion
from ..values.arguments import listed
from ..values.durations import Duration, duration_micros, duration_seconds
from ..values.encoded_rows import EncodedRows
from ..values.tables import Rows, to_original_table
from ..wire import common_pb2 as common
from ..wire import features_pb2 as features
from . import freshness
from .freshness import Consistency

_POLL_SECONDS = 0.1
# An empty Arrow table, so that the response uses Arrow too.
_NO_ENTITY = columns.encode(pa.table({}))


class Neighbors(Frame):
    """Join keys and `similarity`, nearest first.

    `approximate` is whether the search may have missed neighbors. `index_state` is `ready`, `catching_up`,
    `building` or `out_of_memory`, or `None` if the column has no index.
    """

    def __init__(self, reply: features.FindNearestReply) -> None:
        super().__init__(EncodedRows(reply.entities.arrow, {"similarity": reply.scores[:]}))
        self.approximate = reply.approximate
        self.index_state = _state_name(reply.index_state) if reply.index_state else None


def nearest(
    view: ViewName,
    column: ColumnName,
    *,
    vector: Iterable[float] | None = None,
    entity: Rows | None = None,
    by: Similarity | None = None,
    count: int = 10,
    filter: str = "",  # noqa: A002 (the name in the API and the CLI)
    exclude: Rows | None = None,
    exact: bool = False,
    effort: int | None = None,
    consistency: Consistency = None,
) -> Plan[Neighbors]:
    """Runs a nearest-neighbor search. Returns join keys and `similarity`, nearest first.

    Args:
        view: The feature view name.
        column: The vector column to search.
        vector: The query vector.
        entity: Instead of a vector, the join keys of the entity whose vector is the query, such as
            `{"item_id": 42}`.
        by: The similarity metric. Defaults to that of the column's index, or `cosine`. With `euclidean`,
            `similarity` is the distance.
        count: The number of neighbors, at most 1,000; 0 means the default.
        filter: A SQL condition on the view's columns and join keys, such as `in_stock and price < 20`.
        exclude: The join keys of up to 10,000 entities to exclude, such as `{"item_id": [7, 9]}`.
        exact: Whether to compare every vector, even if the column has an index.
        effort: The candidates that an index search keeps. Higher values improve recall and take longer.
        consistency: The consistency level. Defaults to read-your-writes.
    """
    if (vector is None) == (entity is None):
        raise InvalidError(
            "a nearest-neighbor search requires exactly one query", "pass a `vector` or an `entity`"
        )
    if effort is not None and effort < 1:
        raise InvalidError(f"`effort` is {effort}", "pass a positive number of candidates")
    excluded = None if exclude is None else to_original_table(exclude)
    request = features.FindNearestRequest(
        view=view,
        column=column,
        vector=() if vector is None else _query_vector(vector),
        entity=_NO_ENTITY if entity is None else (yield from _keys(view, to_original_table(entity))),
        similarity=None if by is None else similarity_name("by", by),
        count=count,
        consistency=(yield from freshness.consistency(consistency)),
        filter=filter,
        exclude=(yield from _keys(view, excluded)) if excluded is not None and excluded.num_rows else None,
        exact=exact,
        effort=effort,
    )
    return Neighbors((yield from effects.call(api.FIND_NEAREST, request)))


def index_status(view: ViewName) -> Plan[Frame]:
    """Returns the state of a view's vector indexes on the node that responds, with one row per index."""
    catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    found = next((each for each in catalog.views if each.definition.name == view), None)
    if found is None:
        raise NotFoundError(f"view `{view}` does not exist", "declare it with `Client.apply`")
    if not found.indexes:
        raise NotFoundError(
            f"view `{view}` has no vector index", "declare one with `indexes=[VectorIndex(...)]`"
        )
    rows = [
        {
            "column": status.column,
            "state": _state_name(status.state),
            "rows": status.rows,
            "pending_rows": status.pending_rows,
            "memory_bytes": status.memory_bytes,
        }
        for status in found.indexes
    ]
    return Frame(pa.Table.from_pylist(rows))


def wait_for_index(view: ViewName, *, timeout: float | Duration = "1h") -> Plan[Frame]:
    """Waits until a view's vector indexes are ready on the node that responds, and returns their status.

    Raises `StateError` if one does not fit in memory, and `DeadlineError` after the timeout.

    Args:
        view: The feature view name.
        timeout: How long to wait, in seconds or as a duration.
    """
    deadline = time.monotonic() + (
        duration_micros("timeout", timeout) / 1e6
        if isinstance(timeout, Duration)
        else duration_seconds("timeout", timeout)
    )
    while True:
        status = yield from index_status(view)
        waiting = {row["state"]: row["column"] for row in status if row["state"] != "ready"}
        if not waiting:
            return status
        if column := waiting.get("out_of_memory"):
            reason = f"the index on `{column}` of view `{view}` does not fit in memory"
            raise StateError(reason, "raise the node's --memory, or list fewer `filter_columns`")
        if time.monotonic() > deadline:
            raise DeadlineError(f"an index of view `{view}` is not ready after {timeout}", "wait longer")
        yield from effects.sleep(_POLL_SECONDS)


def _keys(view: str, table: pa.Table) -> Plan[common.Table]:
    types = yield from view_columns(view, table.column_names)
    return columns.encode((yield from conversion.prepare(table, types)))


def _state_name(state: features.VectorIndexState) -> str:
    return str(features.VectorIndexState.Name(state)).removeprefix("VECTOR_INDEX_STATE_").lower()


def _query_vector(vector: Iterable[float]) -> list[float]:
    try:
        return list(map(float, listed("vector", vector)))
    except (TypeError, ValueError):
        raise InvalidError(
            f"vector {vector!r:.80} is not a list of numbers", "pass one flat vector"
        ) from None

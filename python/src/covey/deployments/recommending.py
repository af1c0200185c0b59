"""Recommendations from deployments that declare `retrieval`."""

from __future__ import annotations

import uuid
from collections.abc import Iterable

import pyarrow as pa

from ..catalog.declared import deployment_inputs
from ..definitions.retrieval import checked_count
from ..errors import InvalidError
from ..features import freshness
from ..features.freshness import Consistency, by_group, staleness
from ..frame import Frame
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conversion
from ..values.arguments import listed, plain
from ..values.durations import Timestamp, timestamp_micros
from ..values.tables import Rows, to_original_table
from ..wire import common_pb2 as common
from ..wire import serving_pb2 as serving


class Recommendations(Frame):
    """One row per item, best first: its `position`, its join key, its `score` and its impression's `id`."""

    def __init__(self, reply: serving.RecommendReply) -> None:
        items, features = columns.decode(reply.items), columns.decode(reply.features)
        arrays = {
            "position": pa.array(range(1, len(reply.scores) + 1), pa.int64()),
            items.column_names[0]: items.column(0),
        }
        results = [("score", pa.array(list(reply.scores), pa.float64()))]
        results.append(("id", pa.array(list(reply.ids), pa.string())))
        for name, column in (*results, *zip(features.column_names, features.columns, strict=True)):
            arrays[f"given_{name}" if name in arrays else name] = column
        super().__init__(pa.table(arrays))
        # The items' join keys, and the IDs under which clicks are recorded with `Client.label`.
        self.items: list[int | str] = items.column(0).to_pylist()
        self.ids = list(reply.ids)
        # The ID that groups these impressions in the prediction log.
        self.request_id = reply.request_id
        # The model, version and node that served the request.
        self.model, self.version, self.node = reply.model, reply.version, reply.node
        # The log positions at which the features were read, and their maximum staleness in seconds.
        self.positions = by_group(reply.read_point.positions)
        self.staleness = staleness([reply.read_point])

    def _summary(self) -> str:
        return f"[{len(self)} items, by {self.model} version {self.version}]"


def recommend(
    deployment: str,
    context: Rows | None = None,
    *,
    candidates: Iterable[int | str] | None = None,
    count: int | None = None,
    request_id: str | None = None,
    as_of: Timestamp | None = None,
    features: bool = False,
    consistency: Consistency = None,
) -> Plan[Recommendations]:
    """Retrieves, filters and ranks candidates, and returns the best.

    Args:
        deployment: A deployment that declares `retrieval`.
        context: One row with the join keys and request features other than the item key, such as
            `{"user_id": 42}`.
        candidates: The items to rank, instead of those from the deployment's sources.
        count: The number of items to return. Defaults to the deployment's.
        request_id: The ID that groups the impressions in the prediction log. Defaults to a new one.
        as_of: When to read features. Defaults to now. Searches always use the current vectors.
        features: Whether to include the features by which the items were ranked.
        consistency: The consistency level of the reads. Defaults to read-your-writes.
    """
    read_consistency = yield from freshness.consistency(consistency)
    inputs = yield from deployment_inputs(deployment)
    row = (
        pa.table({})
        if context is None
        else (yield from conversion.prepare_read(to_original_table(context), inputs.types))
    )
    request = serving.RecommendRequest(
        deployment=deployment,
        context=columns.encode(row),
        candidates=None if candidates is None else _item_list(candidates),
        count=0 if count is None else checked_count(plain(count)),
        # Generated here, so that a retry does not log the impressions under a second ID.
        request_id=request_id or uuid.uuid4().hex,
        as_of_micros=None if as_of is None else timestamp_micros("as_of", as_of),
        consistency=read_consistency,
        return_features=features,
    )
    return Recommendations((yield from effects.call(api.RECOMMEND, request)))


def _item_list(candidates: Iterable[int | str]) -> common.Value:
    items = listed("candidates", candidates)
    if all(isinstance(item, str) for item in items):
        return common.Value(string_list=common.StringList(values=items))
    if all(type(item) is int and -(2**63) <= item < 2**63 for item in items):
        return common.Value(int64_list=common.Int64List(values=items))
    raise InvalidError(f"`candidates` is {items!r:.80}", "pass only strings, or only 64-bit integers")

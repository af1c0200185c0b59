"""Recommendations from deployments that declare `retrieval`."""

from __future__ import annotations

import uuid
from collections.abc import Iterable

import pyarrow as pa

from ..calls.references import DeploymentName
from ..definitions.retrieval import checked_count
from ..errors import InvalidError
from ..features import freshness
from ..features.freshness import Consistency, by_group, incomplete_views, input_lag, staleness
from ..frame import Frame, given_columns, unused_name
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conversion
from ..values.arguments import listed, plain
from ..values.durations import Timestamp
from ..values.tables import Rows, to_original_table
from ..values.timestamps import TimeArgument, resolve_as_of
from ..wire import common_pb2 as common
from ..wire import serving_pb2 as serving
from . import readiness


class Recommendations(Frame):
    """One row per item, best first: its `position`, its join key, its `score` and its impression's `id`."""

    def __init__(self, reply: serving.RecommendReply) -> None:
        items, features = columns.decode(reply.items), columns.decode(reply.features)
        arrays = {
            "position": pa.array(range(1, len(reply.scores) + 1), pa.int64()),
            items.column_names[0]: items.column(0),
        }
        arrays[unused_name("score", arrays)] = pa.array(list(reply.scores), pa.float64())
        arrays[unused_name("id", arrays)] = pa.array(list(reply.ids), pa.string())
        super().__init__(pa.table(arrays | given_columns(features, arrays)))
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
        # The views that may lack events of these entities, until the recovery of their stream ends.
        self.incomplete_views = incomplete_views([reply.read_point])
        # With the deployment's `max_input_lag`: how many seconds they were behind their sources and streams.
        self.input_lag = input_lag([reply.read_point])

    def _summary(self) -> str:
        return f"[{len(self)} items, by {self.model} version {self.version}]"


def recommend(
    deployment: DeploymentName,
    context: Rows | None = None,
    *,
    candidates: Iterable[int | str] | None = None,
    count: int | None = None,
    request_id: str | None = None,
    time: Timestamp | None = None,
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
        time: When to read features: a timestamp, or a column of `context`. Defaults to now.
            Searches always use the current vectors.
        as_of: The same as `time`.
        features: Whether to include the features by which the items were ranked.
        consistency: The consistency level of the reads. Defaults to read-your-writes.
    """
    read_consistency = yield from freshness.consistency(consistency)
    inputs = yield from readiness.served_inputs(deployment)
    row, at = (
        pa.table({}) if context is None else to_original_table(context),
        TimeArgument.of(time=time, as_of=as_of),
    )
    name = at.column(row)
    if name is None:
        micros = None if at.is_now(row) else at.micros(row)
    else:
        micros = next(iter((yield from resolve_as_of(at, row)).page(0, 1)), None)
        row = row if name in inputs.types else row.drop_columns([name])
    row = yield from conversion.prepare_read(row, inputs.types)
    request = serving.RecommendRequest(
        deployment=deployment,
        context=columns.encode(row),
        candidates=None if candidates is None else _item_list(candidates),
        count=0 if count is None else checked_count(plain(count)),
        # Generated here, so that a retry does not log the impressions under a second ID.
        request_id=request_id or uuid.uuid4().hex,
        as_of_micros=micros,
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

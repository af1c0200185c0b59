"""Sends the events of a prediction request that also records them."""

from __future__ import annotations

import uuid

import pyarrow as pa

from ..catalog.declared import Inputs, view_columns
from ..errors import InvalidError
from ..features.freshness import by_group, record_writes
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import conversion
from ..wire import serving_pb2 as serving


def event_table(destination: str, table: pa.Table, inputs: Inputs) -> Plan[pa.Table]:
    """Prepares events for the types of their stream or view and of the deployment's inputs."""
    # Naming an input that no view stores would bypass the schema cache on every call.
    stored = [name for name in table.column_names if name not in inputs.types]
    types = yield from view_columns(destination, stored)
    return (yield from conversion.prepare_read(table, inputs.types | types))


def send(
    request: serving.PredictRequest, destination: str, request_id: str | None
) -> Plan[serving.PredictReply]:
    """Scores and records the request's rows. This client's later reads see them."""
    if not destination or request_id == "":
        field = "request_id" if destination else "record"
        raise InvalidError(f"`{field}` is empty", "pass a value, or omit it")
    request.record = destination
    request.request_id = uuid.uuid4().hex if request_id is None else str(request_id)
    reply = yield from effects.call(api.PREDICT, request)
    if not reply.ids:
        raise InvalidError("the node scored the events but cannot record them", "upgrade it to 0.3 or later")
    yield from record_writes(by_group(reply.recorded))
    return reply

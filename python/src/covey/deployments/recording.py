"""Sends the events of a prediction request that also records them."""

from __future__ import annotations

import uuid

import pyarrow as pa

from ..catalog.declared import EVENT_TIME, Inputs, view_columns
from ..errors import InvalidError, warn
from ..features.freshness import by_group, record_writes
from ..features.store import with_event_time
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import conversion
from ..values.timestamps import AsOf, TimeArgument
from ..wire import serving_pb2 as serving


def event_table(destination: str, table: pa.Table, inputs: Inputs, time: AsOf = None) -> Plan[pa.Table]:
    """Prepares events for the types of their stream or view and of the deployment's inputs."""
    at = TimeArgument("time", time)
    time_column = at.column(table)
    table = yield from with_event_time(table, at)
    if EVENT_TIME not in table.column_names:
        reason = f"rows is invalid: the column `{EVENT_TIME}` of the events to record is missing"
        raise InvalidError(reason, 'name the time column with time="COLUMN", or pass time="now"', "invalid")
    # Naming an input that no view stores would bypass the schema cache on every call.
    stored = [name for name in table.column_names if name not in inputs.types and name != time_column]
    types = yield from view_columns(destination, stored)
    if time_column is not None and types and time_column not in inputs.types | types:
        table = table.drop_columns([time_column])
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
    for warning in reply.record_warnings:
        warn(warning)
    # A retry is scored again, and has no read point if the stored result replaces a different one.
    if reply.replayed and not reply.HasField("read_point"):
        warn(
            f"request `{request.request_id}` returns its first result, by `{reply.model}@{reply.version}`, "
            "which the deployment no longer reproduces; to score the event again, omit `record`"
        )
    return reply

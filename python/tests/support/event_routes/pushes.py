"""The routes on which a client sends rows. Each function returns once they are stored."""

from __future__ import annotations

import asyncio
import json
from datetime import timedelta
from typing import Any

import grpc
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from pyarrow import flight

import covey
from covey.expressions import declaring
from covey.spark.cluster import Cluster
from covey.spark.writing import Write
from covey.v1 import features_pb2
from covey.values import columns
from covey.wire import definitions_pb2
from support import launcher
from support.callers import Caller, ok
from support.event_routes.flights import ID
from support.event_routes.stream import Stream

_BATCH_ROWS = 50


def events(stream: Stream, rows: pa.Table) -> None:
    stream.client.events(stream.name, rows)


def events_file(stream: Stream, rows: pa.Table) -> None:
    path = stream.site.files / f"{stream.name}.parquet"
    pq.write_table(rows, path)
    stream.client.events(stream.name, path)


def update(stream: Stream, rows: pa.Table, *, by_endpoint: bool = False) -> None:
    """Stores the new flights, and sets each changed value of the others as of when it became known."""
    previous = {it["departs"]: it for it in stream.deliveries[-1].rows.to_pylist()}
    new = [it["departs"] not in previous for it in rows.to_pylist()]
    if any(new):
        events(stream, rows.filter(new))
    known = {
        "distance": rows["reported"],
        "late": rows["landed"],
        "air_time": pc.add(rows["departs"], timedelta(hours=6)),
    }
    for column in (it for it in known if it in rows.column_names):
        is_changed = [previous.get(it["departs"], it)[column] != it[column] for it in rows.to_pylist()]
        changes = rows.select([*ID, column, *(["landed"] if column == "late" else [])])
        at = pc.if_else(pc.greater(known[column], rows["reported"]), known[column], rows["reported"])
        changes = changes.append_column("at", at)
        if any(is_changed):
            send = stream.endpoint.label if by_endpoint and column == "late" else stream.events.update
            send(changes.filter(is_changed), time="at")


def label(stream: Stream, rows: pa.Table) -> None:
    update(stream, rows, by_endpoint=True)


def score(stream: Stream, rows: pa.Table) -> None:
    stream.endpoint.score(rows, record=True)


def predict(stream: Stream, rows: pa.Table) -> None:
    stream.client.predict(stream.endpoint.name, with_event_time(rows), record=stream.name)


def push(stream: Stream, rows: pa.Table) -> None:
    stream.client.push(stream.name, rows, time="departs", strict=True)


def partial_push(stream: Stream, rows: pa.Table) -> None:
    stream.client.push(stream.name, rows, time="departs", strict=True, partial=True)


def async_push(stream: Stream, rows: pa.Table) -> None:
    async def send() -> None:
        async with await covey.connect_async(
            stream.site.endpoint, timeout=launcher.TIMEOUT_SECONDS
        ) as client:
            await client.push(stream.name, rows, time="departs", strict=True)

    asyncio.run(send())


def cli(stream: Stream, rows: pa.Table) -> None:
    path = stream.site.files / f"{stream.name}.csv"
    with_event_time(rows).to_pandas().to_csv(path, index=False)
    launcher.run("feature", "push", stream.name, f"--file={path}", "--strict", on=stream.site.endpoint)


def http(stream: Stream, rows: pa.Table) -> None:
    encoded = []
    for field, values in zip(rows.schema, rows.columns, strict=True):
        is_time = pa.types.is_timestamp(field.type)
        kind = "timestampMicros" if is_time else f"{field.type}Value"
        plain = (values.cast(pa.int64()) if is_time else values).to_pylist()
        encoded.append({"name": field.name, "values": [{} if it is None else {kind: it} for it in plain]})
    Caller(stream.site.endpoint, "").call("Features/Push", view=stream.name, rows={"columns": encoded})


def push_stream(stream: Stream, rows: pa.Table) -> None:
    pages = (rows.slice(start, _BATCH_ROWS) for start in range(0, len(rows), _BATCH_ROWS))
    requests = (features_pb2.PushRequest(view=stream.name, rows=columns.encode(it)) for it in pages)
    with grpc.insecure_channel(stream.site.endpoint) as channel:
        call: Any = channel.stream_unary("/covey.v1.Features/PushStream")
        reply = call((it.SerializeToString() for it in requests), timeout=launcher.TIMEOUT_SECONDS)
    assert not features_pb2.PushReply.FromString(reply).refused


def do_put(stream: Stream, rows: pa.Table) -> None:
    with flight.connect(f"grpc://{stream.site.endpoint}") as client:
        writer, results = client.do_put(flight.FlightDescriptor.for_path(stream.name), rows.schema)
        with writer:
            writer.write_table(rows, max_chunksize=_BATCH_ROWS)
            writer.done_writing()
            assert results.read()


def feast_push(stream: Stream, rows: pa.Table) -> None:
    _feast(stream, rows, "push", "push_source_name")


def feast_write(stream: Stream, rows: pa.Table) -> None:
    _feast(stream, rows, "write-to-online-store", "feature_view_name")


def spark_task(stream: Stream, rows: pa.Table) -> None:
    """Runs what a Spark task does, without Spark."""
    write = Write.begin(Cluster.of(stream.client), {"view": stream.name}, rows.schema, overwrite=False)
    write.commit([write.partition(0, rows.to_batches(_BATCH_ROWS))])


def replay(stream: Stream, rows: pa.Table) -> None:
    """Pushes while a constraint rejects every row, and replays the dead letters without it."""
    view = declaring.Catalog(stream.client).views[stream.name]
    (rules,) = (it.rules for it in view.columns if it.name == "distance")
    rules.add(max=0)
    declaring.apply(stream.client, [definitions_pb2.Definition(feature_view=view)])
    with pytest.raises(covey.InvalidError, match=f"{len(rows)} rows were rejected"):
        push(stream, rows)
    rules.pop()
    declaring.apply(stream.client, [definitions_pb2.Definition(feature_view=view)])
    assert stream.client.replay_dead_letters(stream.name).rejected == 0


def with_event_time(rows: pa.Table) -> pa.Table:
    return rows.append_column("event_time", rows["departs"])


def as_json(value: object) -> str:
    """JSON with times in ISO 8601."""
    return json.dumps(value, default=lambda time: time.isoformat())


def _feast(stream: Stream, rows: pa.Table, path: str, field: str) -> None:
    frame = json.loads(as_json(rows.append_column("event_timestamp", rows["departs"]).to_pydict()))
    ok(Caller(stream.site.endpoint, ""), path, {field: stream.name, "df": frame})

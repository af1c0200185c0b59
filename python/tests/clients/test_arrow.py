"""Arrow rows in Flight and in RPCs that the client does not use, and masking in their responses."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import grpc
import pyarrow as pa
import pytest
from pyarrow import flight
from support.launcher import enable_auth

import covey
from covey.v1 import features_pb2 as features
from covey.values import columns

AT = datetime(2026, 1, 1, tzinfo=timezone.utc)


@pytest.fixture
def rides(tmp_path: Path) -> Iterator[covey.Client]:
    with covey.start(tmp_path / "node") as client:
        declared = [covey.Column("fare", "float64"), covey.Column("phone", "string", nullable=True, pii=True)]
        client.apply(
            covey.Entity(name="rider", join_keys={"rider": "int64"}),
            covey.FeatureView(name="rides", entity="rider", columns=declared),
            covey.FeatureService(name="rides", views=[covey.Selection("rides")]),
        )
        yield client


def ride(rider: int) -> pa.Table:
    return pa.table({"rider": [rider], "event_time": [AT], "fare": [2.5], "phone": ["555"]})


def test_streaming_push_and_erasure_accept_arrow_rows(rides: covey.Client) -> None:
    assert rides.node
    pushes = [features.PushRequest(view="rides", rows=columns.encode(ride(rider))) for rider in (1, 2, 3)]
    erasure = features.EraseEntitiesRequest(entities=columns.encode(pa.table({"rider": [2]})))
    with grpc.insecure_channel(rides.node.endpoint) as channel:
        push: grpc.StreamUnaryMultiCallable[bytes, bytes] = channel.stream_unary(
            "/covey.v1.Features/PushStream"
        )
        erase: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(
            "/covey.v1.Features/EraseEntities"
        )
        pushed = features.PushReply.FromString(push(each.SerializeToString() for each in pushes))
        assert pushed.accepted == 3
        erase(erasure.SerializeToString())
    result = rides.features("rides", {"rider": [1, 2, 3]}, consistency="linearizable")
    assert result["rides__fare"].to_pylist() == [2.5, None, 2.5]


def test_personal_data_is_masked_in_arrow_too(rides: covey.Client) -> None:
    assert rides.node
    rides.push("rides", ride(1))
    tokens = enable_auth(rides, ann="scientist")
    for name, phone, status in [("root", "555", "present"), ("ann", None, "masked")]:
        with covey.connect(rides.node.endpoint, token=tokens[name]) as client:
            result = client.features("rides", {"rider": [1]})
        assert result.to_pylist() == [{"rides__fare": 2.5, "rides__phone": phone}]
        assert result.statuses["rides__phone"].to_pylist() == [status]


def phones(first_rider: int, column: pa.Array) -> pa.RecordBatch:
    count = len(column)
    riders = pa.array(range(first_rider, first_rider + count), pa.int64())
    return pa.record_batch(
        {"rider": riders, "event_time": [AT] * count, "fare": [2.5] * count, "phone": column}
    )


def put(client: covey.Client, batches: list[pa.RecordBatch], **write_options: Any) -> int:
    """Writes one Flight stream, and returns the number of accepted rows."""
    assert client.node
    options = flight.FlightCallOptions(write_options=pa.ipc.IpcWriteOptions(**write_options))
    with flight.connect(f"grpc://{client.node.endpoint}") as node:
        writer, results = node.do_put(flight.FlightDescriptor.for_path("rides"), batches[0].schema, options)
        with writer:
            for batch in batches:
                writer.write_batch(batch)
            writer.done_writing()
            result = results.read()
    return int(json.loads(result.to_pybytes())["accepted"])


def test_flight_accepts_dictionaries_views_and_compression(rides: covey.Client) -> None:
    long = "a number that is too long to be inlined " * 50
    # The second dictionary extends the first, the third replaces it, and the fourth is unchanged.
    dictionaries = [
        pa.DictionaryArray.from_arrays(pa.array(keys, pa.int8()), values)
        for keys, values in [([0, None], [long]), ([1, 0], [long, "b"]), ([0], ["c"]), ([0, 0], ["c"])]
    ]
    views = [pa.array([long, None, "d", long], pa.string_view())]
    expected: list[str | None] = []
    for compression in (None, "lz4", "zstd"):
        for arrays in (dictionaries, views):
            batches = []
            for array in arrays:
                batches.append(phones(len(expected), array))
                expected += array.to_pylist()
            accepted = put(rides, batches, compression=compression, emit_dictionary_deltas=True)
            assert accepted == sum(map(len, arrays))
    result = rides.features("rides", {"rider": list(range(len(expected)))}, consistency="linearizable")
    assert result["rides__phone"].to_pylist() == expected


def test_flight_batch_that_can_never_fit_is_not_retryable(rides: covey.Client) -> None:
    repeated = pa.DictionaryArray.from_arrays([0] * 1100, ["x" * 62_000])
    plain = repeated.dictionary_decode()
    for column, compression in [(repeated, None), (plain, "zstd"), (plain, "lz4"), (plain, None)]:
        with pytest.raises(pa.ArrowInvalid, match="send smaller batches"):
            put(rides, [phones(0, column)], compression=compression)
    assert put(rides, [phones(0, repeated.slice(0, 2))]) == 2

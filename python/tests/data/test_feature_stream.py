"""Online reads over a stream."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

import covey
from covey.features.store import Features
from covey.transport import api, retry
from covey.wire import common_pb2 as common
from covey.wire import features_pb2 as features

ENTITIES = 200


def fill(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="streamed", join_keys={"id": "int64"}),
        covey.FeatureView(name="streamed", entity="streamed", columns=[covey.Column("size", "int64")]),
        covey.FeatureService(name="streamed", views=[covey.Selection("streamed")]),
    )
    rows = {"id": list(range(ENTITIES)), "size": [-3 * key for key in range(ENTITIES)]}
    client.push("streamed", rows, event_time="2026-01-01")


def size(found: Features) -> object:
    return found.arrow.column("streamed__size")[0].as_py()


@pytest.fixture(scope="module")
def filled(client: covey.Client) -> covey.Client:
    fill(client)
    return client


def test_pipelined_requests_get_their_responses_and_errors_in_order(filled: covey.Client) -> None:
    def request(key: int) -> bytes:
        column = common.TableColumn(name="id", values=[common.Value(int64_value=key)])
        linearizable = common.Consistency(linearizable=common.Consistency.Linearizable())
        return features.GetOnlineFeaturesRequest(
            service="missing" if key == 7 else "streamed",
            entities=common.Table(columns=[column]),
            consistency=linearizable if key % 3 == 0 else None,
            packed=True,
        ).SerializeToString()

    requests = [b"\xff" if key == 8 else request(key) for key in range(ENTITIES)]
    endpoint = retry.target(filled._connection.access.endpoints[0])  # noqa: SLF001
    with grpc.insecure_channel(endpoint, retry.options()) as channel:
        call: grpc.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(
            api.STREAM_ONLINE_FEATURES.path
        )
        messages = call(iter(requests), timeout=60, compression=grpc.Compression.Gzip)
        responses = [api.STREAM_ONLINE_FEATURES.decode(each) for each in messages]
    failed = {key: each.error.code for key, each in enumerate(responses) if each.HasField("error")}
    assert failed == {7: grpc.StatusCode.NOT_FOUND.value[0], 8: grpc.StatusCode.INVALID_ARGUMENT.value[0]}
    sizes = [each.reply.packed[0].list.int64_list.values[0] for each in responses if each.HasField("reply")]
    assert sizes == [-3 * key for key in range(ENTITIES) if key not in failed]


def test_threads_share_a_stream_that_survives_errors(filled: covey.Client) -> None:
    with filled.feature_stream() as stream, ThreadPoolExecutor(8) as threads:
        assert size(stream.features("streamed", {"id": [1]})) == -3
        opened = stream._stream  # noqa: SLF001
        with pytest.raises(covey.InvalidError):
            stream.features("streamed", {"other": [1]})
        sizes = threads.map(lambda key: size(stream.features("streamed", {"id": [key]})), range(40))
        assert list(sizes) == [-3 * key for key in range(40)]
        assert opened is not None
        assert opened.is_open
    with pytest.raises(covey.StateError):
        stream.features("streamed", {"id": [1]})


def test_tasks_share_a_stream(filled: covey.Client) -> None:
    async def read() -> list[object]:
        access = filled._connection.access  # noqa: SLF001
        async with covey.AsyncClient(access) as client, client.feature_stream() as stream:
            reads = [stream.features("streamed", {"id": [key]}) for key in range(40)]
            sizes = [size(each) for each in await asyncio.gather(*reads)]
            opened = stream._stream  # noqa: SLF001
            assert opened is not None
            assert opened.is_open
            return sizes

    assert asyncio.run(read()) == [-3 * key for key in range(40)]

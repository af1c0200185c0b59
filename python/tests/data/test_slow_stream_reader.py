"""A client that stops reading its feature stream affects no other client."""

from __future__ import annotations

from pathlib import Path

import grpc

import covey
from covey.transport import api, retry
from covey.wire import common_pb2 as common
from covey.wire import features_pb2 as features

# Reads of this size queue for a CPU, and their responses exceed the flow control window.
KEYS = list(range(2_000))
NOTE = "n" * 200
REQUESTS = 64


def test_reads_succeed_while_a_stream_is_not_read(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=20) as client:
        assert client.node
        client.apply(
            covey.Entity(name="card", join_keys={"id": "int64"}),
            covey.FeatureView(name="cards", entity="card", columns=[covey.Column("note", "string")]),
            covey.FeatureService(name="cards", views=[covey.Selection("cards")]),
        )
        client.push("cards", {"id": KEYS, "note": [NOTE] * len(KEYS)}, event_time="2026-01-01")
        column = common.TableColumn(name="id", values=[common.Value(int64_value=key) for key in KEYS])
        request = features.GetOnlineFeaturesRequest(
            service="cards", entities=common.Table(columns=[column]), packed=True
        )
        # Otherwise the window grows, and gRPC buffers all responses.
        options = [*retry.options(), ("grpc.http2.bdp_probe", 0)]
        with grpc.insecure_channel(client.node.endpoint, options) as channel:
            call: grpc.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(
                api.STREAM_ONLINE_FEATURES.path
            )
            stream = call(iter([request.SerializeToString()] * REQUESTS), timeout=120)
            first = next(stream)
            for _ in range(5):
                notes = client.features("cards", {"id": KEYS}).arrow.column("cards__note")
                assert notes.to_pylist() == [NOTE] * len(KEYS)
            responses = [api.STREAM_ONLINE_FEATURES.decode(each) for each in [first, *stream]]
        assert [each.HasField("reply") for each in responses] == [True] * REQUESTS

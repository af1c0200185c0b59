"""Arrow rows in RPCs that the client does not use, and masking in their responses."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone
from pathlib import Path

import grpc
import pyarrow as pa
import pytest
from test_security import enable_auth

import covey
from covey import columns
from covey.v1 import features_pb2 as features

AT = datetime(2026, 1, 1, tzinfo=timezone.utc)


@pytest.fixture
def rides(tmp_path: Path) -> Iterator[covey.Client]:
    with covey.start(tmp_path / "node") as client:
        declared = [covey.Column("fare", "float64"), covey.Column("phone", "string", pii=True)]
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


def test_personal_data_is_masked_in_arrow_too(rides: covey.Client, tmp_path: Path) -> None:
    assert rides.node
    rides.push("rides", ride(1))
    tokens = enable_auth(rides.node.endpoint, {"ann": "scientist"}, tmp_path)
    for name, phone, status in [("root", "555", "present"), ("ann", None, "masked")]:
        with covey.connect(rides.node.endpoint, token=tokens[name]) as client:
            result = client.features("rides", {"rider": [1]})
        assert result.to_pylist() == [{"rides__fare": 2.5, "rides__phone": phone}]
        assert result.statuses["rides__phone"].to_pylist() == [status]

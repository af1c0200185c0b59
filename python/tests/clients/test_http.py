"""Checks the HTTP API against an OpenAPI validator and protobuf's JSON mapping."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import Any

import pytest
from google.protobuf import json_format
from google.protobuf.message import Message
from openapi_spec_validator import OpenAPIV31SpecValidator

import covey
from covey.v1 import features_pb2 as features
from covey.v1.common_pb2 import Table, TableColumn, Value


def _request(client: covey.Client, path: str, content_type: str = "", body: bytes | None = None) -> bytes:
    assert client.node is not None
    headers = {"Content-Type": content_type} if content_type else {}
    request = urllib.request.Request(f"http://{client.node.endpoint}{path}", body, headers)
    with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 (the node is ours)
        return bytes(response.read())


def _call_json_and_proto(
    client: covey.Client, call: str, request: Message, reply: type[Message]
) -> tuple[Any, Any]:
    """Calls an RPC with JSON and binary encoding, and returns both decoded responses."""
    sent = json_format.MessageToJson(request).encode()
    from_json = json_format.Parse(_request(client, call, "application/json", sent), reply())
    from_proto = _request(client, call, "application/proto", request.SerializeToString())
    return from_json, reply.FromString(from_proto)


def test_the_openapi_spec_is_valid(client: covey.Client) -> None:
    description = json.loads(_request(client, "/openapi.json"))
    errors = [str(error) for error in OpenAPIV31SpecValidator(description).iter_errors()]
    assert not errors, errors[:3]


def test_json_follows_the_protobuf_mapping(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="till", join_keys={"till_id": "string"}),
        covey.FeatureView(
            name="sales",
            entity="till",
            columns=[covey.Column("amount", "float64", min=0), covey.Column("open", "bool", nullable=True)],
            aggregates=[covey.Aggregate("amount", "mean", "1d")],
        ),
        covey.FeatureService(name="tills", views=[covey.Selection("sales")]),
    )
    from_json, from_proto = _call_json_and_proto(
        client, "/covey.v1.Features/GetCatalog", features.GetCatalogRequest(), features.Catalog
    )
    assert from_json == from_proto
    assert [view.definition.name for view in from_json.views if view.definition.name == "sales"] == ["sales"]

    def column(name: str, *values: Value) -> TableColumn:
        return TableColumn(name=name, values=values)

    at = Value(timestamp_micros=1_767_225_600_000_001)
    rows = [
        column("till_id", Value(string_value='a "till"\n\u00e9\u2028'), Value(string_value="b")),
        column("amount", Value(float64_value=0.1), Value(float64_value=1e200)),
        column("open", Value(), Value(bool_value=False)),
        column("event_time", at, at),
    ]
    push = features.PushRequest(view="sales", rows=Table(columns=rows), producer="http", sequence=1)
    from_json, from_proto = _call_json_and_proto(client, "/covey.v1.Features/Push", push, features.PushReply)
    assert (from_json.accepted, len(from_json.positions)) == (from_proto.accepted, len(from_proto.positions))
    assert (from_json.accepted, list(from_json.refused)) == (2, [])
    request = features.GetOnlineFeaturesRequest(service="tills", entities=Table(columns=rows[:1]))
    request.consistency.at_least.positions.extend(from_json.positions)
    call = "/covey.v1.Features/GetOnlineFeatures"
    from_json, from_proto = _call_json_and_proto(client, call, request, features.GetOnlineFeaturesReply)
    assert (from_json.features, from_json.statuses) == (from_proto.features, from_proto.statuses)
    assert from_json.features.columns[0].values[1].float64_value == 1e200


def test_a_rejection_is_an_http_error_with_its_reason(client: covey.Client) -> None:
    with pytest.raises(urllib.error.HTTPError) as rejected:
        _request(client, "/covey.v1.Features/Push", "application/json", b'{"view": "nothing"}')
    assert rejected.value.code == 404
    assert json.loads(rejected.value.read())["code"] == "not_found"

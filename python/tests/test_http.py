"""Plain HTTP, judged by others: by a validator of OpenAPI, and by protobuf's own JSON."""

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


def _both(client: covey.Client, call: str, request: Message, reply: type[Message]) -> tuple[Any, Any]:
    """The response as JSON, read by protobuf, and as a message."""
    sent = json_format.MessageToJson(request).encode()
    read = json_format.Parse(_request(client, call, "application/json", sent), reply())
    encoded = _request(client, call, "application/proto", request.SerializeToString())
    return read, reply.FromString(encoded)


def test_the_description_of_the_api_is_valid(client: covey.Client) -> None:
    description = json.loads(_request(client, "/openapi.json"))
    errors = [str(error) for error in OpenAPIV31SpecValidator(description).iter_errors()]
    assert not errors, errors[:3]


def test_messages_are_those_of_protobufs_own_json(client: covey.Client) -> None:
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
    read, encoded = _both(
        client, "/covey.v1.Features/GetCatalog", features.GetCatalogRequest(), features.Catalog
    )
    assert read == encoded
    assert [view.definition.name for view in read.views if view.definition.name == "sales"] == ["sales"]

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
    read, encoded = _both(client, "/covey.v1.Features/Push", push, features.PushReply)
    assert (read.accepted, len(read.positions)) == (encoded.accepted, len(encoded.positions))
    assert (read.accepted, list(read.refused)) == (2, [])
    request = features.GetOnlineFeaturesRequest(service="tills", entities=Table(columns=rows[:1]))
    request.consistency.at_least.positions.extend(read.positions)
    call = "/covey.v1.Features/GetOnlineFeatures"
    read, encoded = _both(client, call, request, features.GetOnlineFeaturesReply)
    assert (read.features, read.statuses) == (encoded.features, encoded.statuses)
    assert read.features.columns[0].values[1].float64_value == 1e200


def test_a_rejection_is_an_http_error_with_its_reason(client: covey.Client) -> None:
    with pytest.raises(urllib.error.HTTPError) as rejected:
        _request(client, "/covey.v1.Features/Push", "application/json", b'{"view": "nothing"}')
    assert rejected.value.code == 404
    assert json.loads(rejected.value.read())["code"] == "not_found"

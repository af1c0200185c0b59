"""Kafka sources: formats and change events, written with Confluent's producer and serializers."""

from __future__ import annotations

import base64
import json
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2
from support.scenarios.kafka_formats import kafka as kafka
from support.scenarios.kafka_formats import node as node
from support.scenarios.kafka_formats import record, serialize, with_registry
from support.scenarios.kafka_formats import registry as registry
from support.topics.cluster import Covey, Kafka, Message, payment
from support.topics.log import MILLIS
from support.topics.registry import Registry

ALL = "card_id, payment_id, amount, shop, day, paid_at"
PAID_AT = datetime(1971, 2, 3, 4, 5, 6, 789_012, timezone.utc)
PAID_TEXT, PAID_MICROS = "1971-02-03 04:05:06.789012", 34_401_906_789_012
# 2026-01-02.
DAY = 20_455


def logical(base: str, name: str, **attributes: int) -> dict[str, Any]:
    return {"type": base, "logicalType": name, **attributes}


def test_avro_with_logical_types_references_and_two_schemas(
    node: Covey, kafka: Kafka, registry: Registry
) -> None:
    client = SchemaRegistryClient({"url": registry.url})
    shop = record("shops.Shop", name={"type": "enum", "name": "Name", "symbols": ["north", "south"]})
    version = client.register_schema("shops/shop", Schema(json.dumps(shop), "AVRO"))
    old = json.dumps(record("Payment", id="int", amount="float"))
    new = record(
        "Payment",
        id="long",
        amount=["null", "double", logical("bytes", "decimal", precision=20, scale=3)],
        seller=["null", "shops.Shop"],
        day=logical("int", "date"),
        paid_at=logical("long", "timestamp-micros"),
        unused={"type": "map", "values": {"type": "array", "items": "bytes"}},
    )
    schema = Schema(json.dumps(new), "AVRO", [SchemaReference("shops.Shop", "shops/shop", version)])
    full = {"day": date(2026, 1, 2), "paid_at": PAID_AT, "unused": {"a": [b"\xff"]}}
    rows = [
        (old, {"id": 1, "amount": 0.5}),
        (schema, full | {"id": 2**53 + 1, "amount": Decimal("-45.125"), "seller": {"name": "south"}}),
        (schema, full | {"id": 2, "amount": None, "seller": None}),
    ]
    values = [serialize(AvroSerializer, registry, "avro", *row) for row in rows]
    values += [values[1][:-3], b"\0\0\0\x7f\x7f\x02", payment(3)]
    key = serialize(
        AvroSerializer, registry, "avro-key", json.dumps(record("Key", card="string")), {"card": "c1"}
    )
    topic = kafka.create()
    kafka.produce(topic, [(key, value) for value in values])
    node.view("avro")
    rename = {"$key.card": "card_id", "id": "payment_id", "seller.name": "shop"}
    node.source("avro", kafka.address(topic), format="avro", rename=rename, **with_registry(registry))
    node.wait("avro", rows=3, refused=3)
    assert node.rows("avro", ALL) == [
        ("c1", 1, 0.5, None, None, None),
        ("c1", 2, None, None, "2026-01-02", PAID_TEXT),
        ("c1", 2**53 + 1, -45.125, "south", "2026-01-02", PAID_TEXT),
    ]
    reasons = node.reasons("avro")
    for offset, expected in [
        (3, "does not match schema"),
        (4, "does not have it"),
        (5, "no schema registry"),
    ]:
        assert expected in reasons[offset]


SHOP_DESCRIPTOR = """name: "shops/shop.proto" package: "shops" syntax: "proto3"
message_type { name: "Shop" field { name: "name" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL } }"""
PAYMENT_DESCRIPTOR = """name: "payment.proto" syntax: "proto3"
dependency: ["shops/shop.proto", "google/protobuf/timestamp.proto"]
message_type { name: "Other" }
message_type { name: "Outer" nested_type { name: "Payment"
  field { name: "card_id" number: 1 type: TYPE_STRING label: LABEL_OPTIONAL }
  field { name: "payment_id" number: 2 type: TYPE_INT64 label: LABEL_OPTIONAL }
  field { name: "amount" number: 3 type: TYPE_DOUBLE label: LABEL_OPTIONAL }
  field { name: "seller" number: 4 type_name: ".shops.Shop" label: LABEL_OPTIONAL }
  field { name: "paid_at" number: 5 type_name: ".google.protobuf.Timestamp" label: LABEL_OPTIONAL } } }"""
PAYMENT_PROTO = """syntax = "proto3";
import "shops/shop.proto";
import "google/protobuf/timestamp.proto";
message Other {}
message Outer {
  message Payment {
    string card_id = 1;
    int64 payment_id = 2;
    double amount = 3;
    .shops.Shop seller = 4;
    google.protobuf.Timestamp paid_at = 5;
  }
}"""


def test_protobuf_with_a_nested_type_a_reference_and_defaults(
    node: Covey, kafka: Kafka, registry: Registry
) -> None:
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in (SHOP_DESCRIPTOR, PAYMENT_DESCRIPTOR):
        descriptor = text_format.Parse(text, descriptor_pb2.FileDescriptorProto())
        pool.AddSerializedFile(descriptor.SerializeToString())
    message: Any = message_factory.GetMessageClass(pool.FindMessageTypeByName("Outer.Payment"))
    paid_at = {"seconds": PAID_MICROS // 10**6, "nanos": 789_012_345}
    payments = [
        message(card_id="c0"),
        message(card_id="c1", payment_id=2**53 + 1, amount=1.5, seller={"name": "south"}, paid_at=paid_at),
    ]
    registry.texts["protobuf"] = PAYMENT_PROTO
    topic = kafka.create()
    kafka.produce(
        topic, [("k", serialize(ProtobufSerializer, registry, "protobuf", None, it)) for it in payments]
    )
    node.view("protobuf")
    node.source("protobuf", kafka.address(topic), rename={"seller.name": "shop"}, **with_registry(registry))
    node.wait("protobuf", rows=2)
    assert node.rows("protobuf", ALL) == [
        ("c0", 0, 0.0, None, None, None),
        ("c1", 2**53 + 1, 1.5, "south", None, PAID_TEXT),
    ]


def test_missing_or_failing_registry_stalls_without_dead_letters(
    node: Covey, kafka: Kafka, registry: Registry
) -> None:
    schema, topic = json.dumps({"title": "Payment", "type": "object"}), kafka.create()
    values = [serialize(JSONSerializer, registry, "json", schema, json.loads(payment(it))) for it in range(2)]
    kafka.produce(topic, [("k", values[0])])
    for name in ("stalled", "stripped"):
        node.view(name)
    node.source("stripped", kafka.address(topic), format="json")
    node.source("stalled", kafka.address(topic))
    node.wait("stalled", "set `schema_registry`")
    denied = node.source("stalled", kafka.address(topic), schema_registry=f"{registry.url}0", code=1)
    assert "--allow-source" in denied

    registry.failure = 404
    try:
        node.source("stalled", kafka.address(topic), **with_registry(registry))
        node.wait("stalled", "status 404")
        registry.failure = 307
        node.wait("stalled", "status 307")
    finally:
        registry.failure = None
    node.wait("stalled", rows=1)
    reads = list(registry.reads)
    kafka.produce(topic, [("k", values[1])])
    for name in ("stalled", "stripped"):
        assert node.wait(name, rows=2, trouble="")["refused"] == 0
    assert registry.reads == reads
    assert not any("redirected" in path for path in reads)


CONNECT_FIELDS = [
    {"field": "amount", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
    {"field": "day", "name": "io.debezium.time.Date"},
    {"field": "paid_at", "name": "io.debezium.time.MicroTimestamp"},
]
AVRO_ROW = record(
    "Value",
    card_id="string",
    payment_id="long",
    amount=logical("bytes", "decimal", precision=64, scale=2),
    day={"type": "int", "connect.name": "io.debezium.time.Date"},
    paid_at={"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"},
)
AVRO_ENVELOPE = record(
    "Envelope",
    before=["null", AVRO_ROW],
    after=["null", "Value"],
    source=record("Source", ts_ms="long"),
    op="string",
)


def change_event(encoding: str, registry: Registry, op: str, *rows: tuple[str, int, int] | None) -> bytes:
    """Encodes the rows before and after a change, each given as card, payment and cents."""

    def encode(card: str, number: int, cents: int) -> dict[str, Any]:
        amounts = {
            "avro": Decimal(cents) / 100,
            "wrapped": base64.b64encode(cents.to_bytes(2, "big", signed=True)).decode(),
            "bare": cents / 100,
        }
        row = {"card_id": card, "payment_id": number, "amount": amounts[encoding], "day": DAY}
        return row | {"paid_at": PAID_AT.isoformat() if encoding == "bare" else PAID_MICROS}

    before, after = (encode(*row) if row else None for row in rows)
    event = {"before": before, "after": after, "source": {"ts_ms": MILLIS}, "op": op}
    if encoding == "avro":
        return serialize(AvroSerializer, registry, "envelope", json.dumps(AVRO_ENVELOPE), event)
    fields = [{"field": name, "fields": CONNECT_FIELDS} for name in ("before", "after")]
    wrapped = {"schema": {"type": "struct", "fields": fields}, "payload": event}
    return json.dumps(wrapped if encoding == "wrapped" else event).encode()


def test_debezium_changes_of_one_millisecond_apply_in_order(
    node: Covey, kafka: Kafka, registry: Registry
) -> None:
    changes = [
        ("r", None, ("a", 1, 100)),
        ("u", ("a", 1, 100), ("a", 1, 200)),
        ("u", None, ("a", 1, 100)),
        ("c", None, ("a", 2, -250)),
        ("u", ("a", 2, -250), ("b", 2, -250)),
        *[("c", None, ("a", 3, 300)), ("d", ("a", 3, 300), None)] * 2,
        ("t", None, None),
    ]
    encodings = ["bare", "wrapped", "avro"]
    for encoding in encodings:
        values = [change_event(encoding, registry, *change) for change in changes]
        topic = kafka.create()
        kafka.produce(topic, [('{"payment_id": 3}', value) for value in [*values, None]])
        node.view(f"cdc_{encoding}", event_key="payment_id")
        node.source(f"cdc_{encoding}", kafka.address(topic), envelope="debezium", **with_registry(registry))
    for name in (f"cdc_{encoding}" for encoding in encodings):
        status = node.wait(name, '"tombstone": 1')
        assert [status[it] for it in ("rows", "corrected", "deleted", "refused")] == [10, 3, 3, 1]
        assert "truncated" in status["trouble"]
        assert node.rows(name, ALL) == [
            ("a", 1, 1.0, None, "2026-01-02", PAID_TEXT),
            ("b", 2, -2.5, None, "2026-01-02", PAID_TEXT),
        ]


def test_tombstone_deletes_its_event_until_it_is_written_again(node: Covey, kafka: Kafka) -> None:
    topic, times = kafka.create(), {"event_time": "2026-01-01T00:00:00Z"}
    inserts: list[Message] = [(payment(number), payment(number, **times)) for number in range(3)]
    kafka.produce(topic, [*inserts, (payment(0), None), (payment(1), None), ("c2", None)], partition=0)
    node.view("tombstones", event_key="payment_id")
    node.source("tombstones", kafka.address(topic))
    node.wait("tombstones", deleted=2, refused=1)
    assert node.rows("tombstones") == [(2,)]
    assert "tombstone's key has no `card_id`" in node.reasons("tombstones")[5]
    # A new reader takes the order from the checkpoint.
    node.source("tombstones", kafka.address(topic), skip_lost=True)
    kafka.produce(topic, inserts[:1], partition=0)
    node.wait("tombstones", rows=6)
    assert node.rows("tombstones") == [(0,), (2,)]


def test_dead_letter_is_replayed_with_its_key_and_headers(node: Covey, kafka: Kafka) -> None:
    topic = kafka.create()
    kafka.produce(topic, [("c1", '{"payment_id": 1}')], headers={"shop": "north"})
    node.view("replayed")
    node.source("replayed", kafka.address(topic))
    node.wait("replayed", refused=1)
    node.source("replayed", kafka.address(topic), rename={"$key": "card_id", "$headers.shop": "shop"})
    node.shell.run("covey feature dead-letters replayed --replay")
    assert node.rows("replayed", "card_id, shop, event_time") == [("c1", "north", "2026-01-01 01:00:00")]


def test_a_rename_from_a_field_that_no_message_has_is_reported(node: Covey, kafka: Kafka) -> None:
    topic = kafka.create()
    kafka.produce(topic, [(None, payment(1, total=2.5, seller={"name": "north"}))])
    node.view("misspelled")
    rename = {"$timestamp": "event_time", "totl": "amount", "seller.name": "shop"}
    node.source("misspelled", kafka.address(topic), rename=rename, connection="main")
    (warning,) = node.wait("misspelled", rows=1)["warnings"]
    assert "column `totl` is missing, so its rename to `amount` has no effect" in warning

"""The schemas that Confluent's serializers accept, and those that are missing or cannot be compiled."""

from __future__ import annotations

import importlib
import json
import pkgutil
from collections.abc import Sequence
from typing import Any

import google.type
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from google.protobuf.descriptor import FieldDescriptor
from support.launcher import wait_until
from support.scenarios.kafka_formats import kafka, node, record, registry, serialize, with_registry
from support.topics.cluster import Covey, Kafka
from support.topics.registry import Registry

__all__ = ["kafka", "node", "registry"]

PAYMENT = {"card_id": "c1", "payment_id": 1}
KEY_FIELDS = """field { name: "card_id" number: 1 type: TYPE_STRING }
  field { name: "payment_id" number: 2 type: TYPE_INT64 }"""


def follow(
    node: Covey, kafka: Kafka, registry: Registry, name: str, values: list[bytes], **fields: Any
) -> None:
    topic = kafka.create()
    kafka.produce(topic, [("k", value) for value in values])
    node.view(name, fields.pop("columns", {}))
    node.source(name, kafka.address(topic), **with_registry(registry), **fields)


def payment_class(descriptor: str, imports: Sequence[Any] = ()) -> Any:
    """The class of the message `Payment`, from a file descriptor in text format."""
    pool = descriptor_pool.DescriptorPool()
    for file in [*(dependency for it in imports for dependency in it.dependencies), *imports]:
        pool.AddSerializedFile(file.serialized_pb)
    pool.Add(text_format.Parse(descriptor, descriptor_pb2.FileDescriptorProto()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Payment"))


def test_avro_names_need_not_match_the_specification(node: Covey, kafka: Kafka, registry: Registry) -> None:
    size = {
        "type": "enum",
        "name": "Größe",
        "namespace": "1st-shop",
        "symbols": ["S", "XL"],
        "aliases": ["a-b"],
    }
    fields = {"card_id": "string", "payment_id": "long", "größe": size, "unit price": "1st-shop.Größe"}
    schema = record("Order-Value", **fields) | {"namespace": "shop-db.public.orders"}
    row = PAYMENT | {"größe": "XL", "unit price": "S"}
    value = serialize(AvroSerializer, registry, "names", json.dumps(schema), row)
    rename, columns = {"größe": "size", "unit price": "price"}, {"size": "string", "price": "string"}
    follow(node, kafka, registry, "names", [value], rename=rename, columns=columns)
    node.wait("names", rows=1)
    assert node.rows("names", "size, price") == [("XL", "S")]


def test_protobuf_may_import_every_google_type(node: Covey, kafka: Kafka, registry: Registry) -> None:
    names = [it.name for it in pkgutil.iter_modules(google.type.__path__) if it.name.endswith("_pb2")]
    files = [importlib.import_module(f"google.type.{name}").DESCRIPTOR for name in names]
    types = [name for file in files for name in [*file.message_types_by_name, *file.enum_types_by_name]]
    imports = " ".join(f'dependency: "{file.name}"' for file in files)
    fields = " ".join(
        f'field {{ name: "{it.lower()}" number: {number} type_name: ".google.type.{it}" }}'
        for number, it in enumerate(types, 3)
    )
    payment = f'message_type {{ name: "Payment" {KEY_FIELDS} {fields} }}'
    text = f'name: "types.proto" syntax: "proto3" {imports} {payment}'
    message = payment_class(text, files)(**PAYMENT, decimal={"value": "12.50"})
    expected: dict[str, Any] = {"decimal": "12.50"}
    for field in message.DESCRIPTOR.fields[2:]:
        if field.enum_type:
            setattr(message, field.name, field.enum_type.values[-1].number)
            expected[field.name] = field.enum_type.values[-1].name
        elif field.name not in ("decimal", "date"):
            for inner in field.message_type.fields:
                if not inner.message_type and not inner.is_repeated:
                    value = str(inner.number) if inner.type == FieldDescriptor.TYPE_STRING else inner.number
                    setattr(getattr(message, field.name), inner.name, value)
                    expected[f"{field.name}.{inner.name}"] = value
    rename = {path: f"c_{path.replace('.', '_')}" for path in expected}
    columns = {rename[path]: "string" if isinstance(expected[path], str) else "float64" for path in expected}
    value = serialize(ProtobufSerializer, registry, "types", None, message)
    follow(node, kafka, registry, "types", [value], rename=rename, columns=columns)
    node.wait("types", rows=1)
    assert node.rows("types", ", ".join(columns)) == [tuple(expected.values())]


EDITION = """// The first statement follows a comment.
edition = "2023";
option features.message_encoding = DELIMITED;
message Payment {
  reserved former;
  enum State { NEW = 0; PAID = 1; }
  message Shop { string name = 1; }
  string card_id = 1;
  int64 payment_id = 2;
  int64 explicit = 3;
  int64 implicit = 4 [features.field_presence = IMPLICIT];
  string fallback = 5 [default = "a; // b"];
  Shop delimited = 6;
  Shop prefixed = 7 [features = { message_encoding: LENGTH_PREFIXED }];
  map<string, Shop> shops = 8;
  State state = 9;
  repeated int64 items = 10 [features.repeated_field_encoding = EXPANDED];
}"""
EDITION_DESCRIPTOR = """name: "edition.proto" syntax: "editions" edition: EDITION_2023
options { features { message_encoding: DELIMITED } }
message_type { name: "Payment" KEY_FIELDS
  enum_type { name: "State" value { name: "NEW" number: 0 } value { name: "PAID" number: 1 } }
  nested_type { name: "Shop" field { name: "name" number: 1 type: TYPE_STRING } }
  nested_type { name: "ShopsEntry" options { map_entry: true }
    field { name: "key" number: 1 type: TYPE_STRING }
    field { name: "value" number: 2 type: TYPE_MESSAGE type_name: ".Payment.Shop" } }
  field { name: "explicit" number: 3 type: TYPE_INT64 }
  field { name: "implicit" number: 4 type: TYPE_INT64 options { features { field_presence: IMPLICIT } } }
  field { name: "fallback" number: 5 type: TYPE_STRING default_value: "a; // b" }
  field { name: "delimited" number: 6 type: TYPE_MESSAGE type_name: ".Payment.Shop" }
  field { name: "prefixed" number: 7 type: TYPE_MESSAGE type_name: ".Payment.Shop"
    options { features { message_encoding: LENGTH_PREFIXED } } }
  field { name: "shops" number: 8 type: TYPE_MESSAGE type_name: ".Payment.ShopsEntry" label: LABEL_REPEATED }
  field { name: "state" number: 9 type: TYPE_ENUM type_name: ".Payment.State" }
  field { name: "items" number: 10 type: TYPE_INT64 label: LABEL_REPEATED
    options { features { repeated_field_encoding: EXPANDED } } } }""".replace("KEY_FIELDS", KEY_FIELDS)


def test_protobuf_editions_as_text_and_as_a_descriptor(node: Covey, kafka: Kafka, registry: Registry) -> None:
    shops = {"delimited": {"name": "d"}, "prefixed": {"name": "p"}, "shops": {"a": {"name": "m"}}}
    message = payment_class(EDITION_DESCRIPTOR)(**PAYMENT, **shops, state="PAID", items=[1, 2])
    registry.texts["text"] = EDITION
    values = [serialize(ProtobufSerializer, registry, it, None, message) for it in ("text", "descriptor")]
    rename = {"delimited.name": "first", "prefixed.name": "second", "shops.a.name": "third"}
    columns = {"explicit": "int64", "implicit": "int64", "items": "list(int64)"}
    columns |= dict.fromkeys(["fallback", "state", *rename.values()], "string")
    follow(node, kafka, registry, "editions", values, rename=rename, columns=columns)
    node.wait("editions", rows=2)
    expected = (None, 0, "[1,2]", "a; // b", "PAID", "d", "p", "m")
    assert node.rows("editions", ", ".join(columns)) == [expected, expected]


def avro_payment(registry: Registry, subject: str, number: int) -> bytes:
    schema = json.dumps(record(subject, card_id="string", payment_id="long"))
    return serialize(AvroSerializer, registry, subject, schema, PAYMENT | {"payment_id": number})


def test_schema_that_cannot_be_compiled_stops_its_partition_until_it_is_fixed(
    node: Covey, kafka: Kafka, registry: Registry
) -> None:
    values = [avro_payment(registry, subject, it) for it, subject in enumerate(["valid", "broken", "valid"])]
    registry.texts["broken"] = json.dumps(record("broken", card_id="Undefined"))
    follow(node, kafka, registry, "broken", values)
    status = node.wait("broken", "cannot be compiled", rows=1)
    assert (status["state"], status["refused"]) == ("degraded", 0)
    del registry.texts["broken"]
    assert node.wait("broken", rows=3, trouble="")["refused"] == 0
    assert node.rows("broken") == [(0,), (1,), (2,)]


def test_schema_that_a_lagging_registry_lacks_is_requested_again(
    node: Covey, kafka: Kafka, registry: Registry
) -> None:
    value = avro_payment(registry, "lagging", 1)
    schema, reads = registry.schemas.pop(), len(registry.reads)
    follow(node, kafka, registry, "lagging", [value])
    wait_until(lambda: len(registry.reads) >= reads + 2)
    registry.schemas.append(schema)
    assert node.wait("lagging", rows=1)["refused"] == 0

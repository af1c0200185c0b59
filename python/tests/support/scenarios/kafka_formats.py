"""A node with a Kafka cluster and a schema registry, and serializers for their messages."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from support.launcher import start_in
from support.manual import Shell
from support.topics.cluster import Covey, Kafka
from support.topics.registry import Registry
from support.topics.sasl import PASSWORD, USER


@pytest.fixture(scope="module")
def kafka() -> Kafka:
    return Kafka()


@pytest.fixture(scope="module")
def registry() -> Iterator[Registry]:
    with Registry() as registry:
        yield registry


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, kafka: Kafka, registry: Registry) -> Iterator[Covey]:
    brokers = f"kafka://{kafka.brokers}"
    entries = [{"address": brokers}, {"address": registry.url, "username": USER, "password": PASSWORD}]
    allowed = f"--allow-source {brokers} --allow-source {registry.url}"
    with Shell(tmp_path_factory.mktemp("formats")) as shell:
        shell.write("connections", json.dumps({"main": entries}))
        start_in(shell, 1, f"--init kafka --connections connections {allowed}")
        yield Covey(shell)


def serialize(kind: Any, registry: Registry, subject: str, schema: Any, value: Any) -> bytes:
    """Serializes a value with one of Confluent's serializers, which registers the schema."""
    client = SchemaRegistryClient({"url": registry.url, "basic.auth.user.info": f"{USER}:{PASSWORD}"})
    settings = {"subject.name.strategy": lambda *_: subject}
    if kind is ProtobufSerializer:
        serializer = kind(type(value), client, settings)
    else:
        serializer = kind(schema_registry_client=client, schema_str=schema, conf=settings)
    return bytes(serializer(value, SerializationContext(subject, MessageField.VALUE)))


def record(name: str, /, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": it, "type": fields[it]} for it in fields]}


def with_registry(registry: Registry) -> dict[str, Any]:
    return {"schema_registry": registry.url, "connection": "main"}

"""Debezium's PostgreSQL connector in this process, with the converters that Kafka Connect would apply."""

from __future__ import annotations

import json
import queue
import threading
from dataclasses import dataclass
from typing import Any

import jpype
from pydbzengine import DebeziumEngine

from support.databases.postgres import USER

ENCODINGS = ["json", "json_schema", "avro"]
# The hyphen makes an Avro namespace that the specification does not allow.
PREFIX = "shop-db"
_TIMEOUT_SECONDS = 120


@dataclass
class Event:
    """A message of a table's topic: its key and value in each encoding, and its headers."""

    table: str
    encoded: dict[str, tuple[bytes | None, bytes | None]]
    headers: list[tuple[bytes, bytes | None]]


class Debezium:
    """Captures all tables with the default settings, starting with a snapshot."""

    def __init__(self, port: int) -> None:
        settings = {
            "name": "capture",
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "offset.storage": "org.apache.kafka.connect.storage.MemoryOffsetBackingStore",
            "database.hostname": "127.0.0.1",
            "database.port": port,
            "database.user": USER,
            "database.dbname": "postgres",
            "plugin.name": "pgoutput",
            "topic.prefix": PREFIX,
        }
        self._records: queue.Queue[Any] = queue.Queue()
        self._engine = DebeziumEngine(settings, self, "connect")
        self._engine.engine  # noqa: B018 (starts the JVM on this thread)
        self._json = {it: _json_converters(has_schema=it == "json_schema") for it in ("json", "json_schema")}
        self._avro = jpype.JClass("io.confluent.connect.avro.AvroData")(100)
        # A schema's ID is its position, from one.
        self.avro_schemas: list[str] = []
        threading.Thread(target=self._engine.run, daemon=True).start()

    def handleJsonBatch(self, records: list[Any]) -> None:  # noqa: N802 (the engine calls it)
        for record in records:
            self._records.put(record.value())

    def until(self, table: str) -> list[Event]:
        """The events before the next one of this table."""
        events = []
        while (event := self._next()).table != table:
            events.append(event)
        return events

    def snapshot(self, table: str) -> list[Event]:
        """The events of the snapshot, except those of this table."""
        events = [self._next()]
        while json.loads(events[-1].encoded["json"][1] or "")["source"]["snapshot"] != "last":
            events.append(self._next())
        return [event for event in events if event.table != table]

    def close(self) -> None:
        self._engine.close()

    def _next(self) -> Event:
        record = self._records.get(timeout=_TIMEOUT_SECONDS)
        topic = record.topic()
        parts = [(record.keySchema(), record.key()), (record.valueSchema(), record.value())]
        encoded = {"avro": (self._to_avro(*parts[0]), self._to_avro(*parts[1]))}
        for encoding, converters in self._json.items():
            key, value = (
                _bytes(it.fromConnectData(topic, *part)) for it, part in zip(converters, parts, strict=True)
            )
            encoded[encoding] = (key, value)
        plain = self._json["json"][1]
        headers = [
            (
                str(it.key()).encode(),
                _bytes(plain.fromConnectHeader(topic, it.key(), it.schema(), it.value())),
            )
            for it in record.headers()
        ]
        return Event(str(topic).rsplit(".", 1)[1], encoded, headers)

    def _to_avro(self, schema: Any, value: Any) -> bytes | None:
        """Converts and frames a value, as Confluent's Avro converter does."""
        if value is None:
            return None
        datum = self._avro.fromConnectData(schema, value)
        text = json.dumps(json.loads(str(datum.getSchema().toString())))
        if text not in self.avro_schemas:
            self.avro_schemas.append(text)
        output = jpype.JClass("java.io.ByteArrayOutputStream")()
        encoder = jpype.JClass("org.apache.avro.io.EncoderFactory").get().directBinaryEncoder(output, None)
        jpype.JClass("org.apache.avro.generic.GenericDatumWriter")(datum.getSchema()).write(datum, encoder)
        return b"\0" + (self.avro_schemas.index(text) + 1).to_bytes(4, "big") + bytes(output.toByteArray())


def _json_converters(*, has_schema: bool) -> list[Any]:
    """The converters for keys and for values."""
    converters = []
    for is_key in (True, False):
        settings = jpype.JClass("java.util.HashMap")({"schemas.enable": str(has_schema)})
        converters.append(jpype.JClass("org.apache.kafka.connect.json.JsonConverter")())
        converters[-1].configure(settings, is_key)
    return converters


def _bytes(array: Any) -> bytes | None:
    return None if array is None else bytes(array)

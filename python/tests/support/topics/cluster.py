"""A Kafka cluster to produce to, and a Covey node that reads from it."""

from __future__ import annotations

import json
import os
import uuid
from collections.abc import Iterable
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]

from support.manual import Shell
from support.topics.log import MILLIS

# The mock creates this many partitions.
PARTITIONS = 4
TIMEOUT_SECONDS = 60
CODECS = os.environ.get("COVEY_TEST_KAFKA_CODECS", "none gzip snappy lz4 zstd").split()
COLUMNS = {"amount": "float64", "shop": "string", "day": "date", "paid_at": "timestamp"}
Message = tuple[bytes | str | None, bytes | str | None]


class Kafka:
    """The brokers in COVEY_TEST_KAFKA_BROKERS, or else librdkafka's mock cluster."""

    def __init__(self) -> None:
        self.brokers = os.environ.get("COVEY_TEST_KAFKA_BROKERS", "")
        self._mock = None if self.brokers else Producer({"test.mock.num.brokers": 3, "log_level": 0})
        if self._mock is not None:
            brokers = self._mock.list_topics(timeout=TIMEOUT_SECONDS).brokers.values()
            self.brokers = ",".join(f"{broker.host}:{broker.port}" for broker in brokers)

    def create(self) -> str:
        """Creates a topic, and returns its name."""
        topic = f"covey-test-{uuid.uuid4().hex}"
        if self._mock is not None:
            self._mock.list_topics(topic, timeout=TIMEOUT_SECONDS)
        else:
            admin = AdminClient({"bootstrap.servers": self.brokers})
            new = NewTopic(topic, PARTITIONS, 1, config={"retention.ms": "-1"})
            admin.create_topics([new])[topic].result(TIMEOUT_SECONDS)
        return topic

    def address(self, topic: str) -> str:
        return f"kafka://{self.brokers}/{topic}"

    def produce(self, topic: str, messages: Iterable[Message], codec: str = "none", **fields: Any) -> None:
        """Sends keys and values, all with the same other fields."""
        settings = {"bootstrap.servers": self.brokers, "compression.type": codec, "batch.num.messages": "500"}
        producer, errors = Producer(settings), []
        fields.setdefault("timestamp", MILLIS)
        for key, value in messages:
            producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error), **fields)
        assert producer.flush(TIMEOUT_SECONDS) == 0
        assert not any(errors), errors

    def lag(self, topic: str, group: str) -> int:
        """What a lag monitor computes."""
        consumer = Consumer({"bootstrap.servers": self.brokers, "group.id": group})
        partitions = [TopicPartition(topic, number) for number in range(PARTITIONS)]
        committed = sum(max(it.offset, 0) for it in consumer.committed(partitions, TIMEOUT_SECONDS))
        ends = sum(consumer.get_watermark_offsets(it, TIMEOUT_SECONDS)[1] for it in partitions)
        consumer.close()
        return int(ends - committed)


class Covey:
    """Declares and inspects sources. Each has a view with the same name."""

    def __init__(self, shell: Shell) -> None:
        self.shell = shell

    def view(self, name: str, columns: dict[str, str] = COLUMNS, **fields: Any) -> None:
        """Declares a view of payments by card, with a `payment_id` and nullable columns."""
        nullable = [{"name": column, "type": kind, "nullable": True} for column, kind in columns.items()]
        view = {"entity": "card", "columns": [{"name": "payment_id", "type": "int64"}, *nullable]}
        entity = {"kind": "Entity", "name": "card", "join_keys": [{"name": "card_id", "type": "string"}]}
        self.apply(entity, {"kind": "FeatureView", "name": name} | view | fields)

    def source(self, name: str, address: str, *, code: int = 0, **options: Any) -> str:
        source = {"kind": "Source", "name": name, "view": name, "from": address, "every": "1s"}
        return self.apply(source | options, code=code)

    def apply(self, *definitions: dict[str, Any], code: int = 0) -> str:
        self.shell.write("all.yaml", "\n---\n".join(map(json.dumps, definitions)))
        return self.shell.run("covey apply -f all.yaml", code=code)

    def status(self, name: str) -> Any:
        return self.shell.json(f"covey source show {name}")

    def wait(self, name: str, *substrings: str, **fields: Any) -> Any:
        """Waits until the source's status has each substring and each field in turn, and returns it."""
        pairs = [f'"{field}": {json.dumps(value)},' for field, value in fields.items()]
        for substring in [*substrings, *pairs]:
            command = f"covey source show {name} --output json"
            self.shell.wait_for(command, substring, progress=r'"rows": \d+')
        return self.status(name)

    def rows(self, name: str, columns: str = "payment_id") -> list[tuple[Any, ...]]:
        """The current events, in the order of their IDs."""
        rows = self.shell.json(f"covey sql 'select {columns} from history.{name} order by payment_id'")
        return [tuple(row.values()) for row in rows]

    def reasons(self, name: str, limit: int = 100) -> dict[int, str]:
        """The reasons of the dead letters, by offset."""
        letters = self.shell.json(f"covey feature dead-letters {name} --limit {limit}")
        return {int(letter["position"].split()[-1]): letter["reason"] for letter in letters}


def payment(number: int, **fields: Any) -> bytes:
    return json.dumps({"card_id": f"c{number % 4}", "payment_id": number} | fields).encode()

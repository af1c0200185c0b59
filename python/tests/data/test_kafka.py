"""Kafka sources: delivery, recovery and security, against librdkafka's mock and a stand-in broker."""

from __future__ import annotations

import json
import ssl
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from support.launcher import start_in, wait_for
from support.manual import Shell
from support.topics.broker import Broker, Topic
from support.topics.cluster import CODECS, Covey, Kafka, payment
from support.topics.log import LOG_APPEND_TIME, MILLIS, Partition, Record
from support.topics.sasl import MECHANISMS, PASSWORD, TOKEN, USER


@pytest.fixture(scope="module")
def kafka() -> Kafka:
    return Kafka()


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, kafka: Kafka, broker: Broker) -> Iterator[Covey]:
    with Shell(tmp_path_factory.mktemp("kafka")) as shell:
        start_in(shell, 1, f"--init kafka --allow-source kafka://{kafka.brokers},{broker.address}")
        yield Covey(shell)


def records(numbers: range) -> list[Record]:
    return [Record(payment(number)) for number in numbers]


def partition(numbers: range) -> Partition:
    log = Partition()
    log.add(records(numbers))
    return log


def ids(*ranges: range) -> list[tuple[int]]:
    return [(number,) for numbers in ranges for number in numbers]


def follow(node: Covey, broker: Broker, name: str, topic: Topic, **options: Any) -> None:
    broker.topics[name] = topic
    node.view(name)
    node.source(name, f"kafka://{broker.address}/{name}", **options)


def test_every_codec_is_read_and_offsets_are_published(node: Covey, kafka: Kafka) -> None:
    topic = kafka.create()
    node.view("codecs")
    node.source("codecs", kafka.address(topic), consumer_group=topic)
    for index, codec in enumerate(CODECS):
        numbers = range(100 * index, 100 * index + 100)
        kafka.produce(topic, [(str(number), payment(number)) for number in numbers], codec)
    node.wait("codecs", rows=100 * len(CODECS), pending=0)
    assert node.rows("codecs") == ids(range(100 * len(CODECS)))
    wait_for(lambda: kafka.lag(topic, topic), lambda lag: lag == 0)
    assert "librdkafka" not in node.shell.run("cat node-0.log")


def test_only_committed_messages_are_read_and_gaps_leave_no_lag(node: Covey, broker: Broker) -> None:
    log = Partition()
    for first, commit in [(0, True), (10, False), (20, True), (30, False)]:
        log.transaction(records(range(first, first + 10)), commit=commit)
    follow(node, broker, "committed", Topic([log]))
    node.wait("committed", rows=20, offset=44)
    connections = broker.connections
    log.add([None, Record(payment(40)), None, None])
    status = node.wait("committed", rows=21, offset=48, pending=0)
    assert (status["refused"], status["trouble"], broker.connections) == (0, "", connections)
    assert node.rows("committed") == ids(range(10), range(20, 30), range(40, 41))


def test_metadata_and_nested_fields_become_columns(node: Covey, broker: Broker) -> None:
    value = json.dumps({"order": {"id": 1, "total": {"amount": 2.5}}}).encode()
    headers = [(b"shop", b"first"), (b"\xff", b"\xff"), (b"shop", b"last"), (b"trace", b"\0\1")]
    log = Partition()
    log.add([Record(value, b'{"card": "c1"}', headers)], LOG_APPEND_TIME, (1_600_000_000_000, MILLIS))
    log.add([Record(value.replace(b"1", b"2"), b'{"card": "c2"}', [(b"shop", None)])])
    broker.topics["metadata"] = Topic([Partition(), log])
    columns = {"amount": "float64", "shop": "string", "trace": "bytes", "sent_at": "timestamp"}
    node.view("metadata", columns | {"part": "int64", "position": "int64"})
    rename = {"order.id": "payment_id", "order.total.amount": "amount", "$key.card": "card_id"}
    rename |= {"$headers.shop": "shop", "$headers.trace": "trace", "$timestamp": "sent_at"}
    rename |= {"$partition": "part", "$offset": "position"}
    node.source("metadata", f"kafka://{broker.address}/metadata", rename=rename)
    node.wait("metadata", rows=2)
    at = "2026-01-01 01:00:00"
    assert node.rows("metadata", "card_id, amount, shop, trace, sent_at, event_time, part, position") == [
        ("c1", 2.5, "last", "AAE=", at, at, 1, 0),
        ("c2", 2.5, None, None, at, at, 1, 1),
    ]


def test_start_position_applies_only_to_the_first_partitions(node: Covey, broker: Broker) -> None:
    log = partition(range(5))
    log.add(records(range(5, 8)), times=(MILLIS + 1_000, MILLIS + 1_000))
    topic = Topic([log, partition(range(100, 103))])
    follow(node, broker, "latest", topic, start="latest")
    follow(node, broker, "since", topic, start="2026-01-01T01:00:01Z")
    for name in ("latest", "since"):
        node.wait(name, '"offset": 8,', '"offset": 3,')
    log.add(records(range(8, 10)))
    topic.partitions.append(partition(range(200, 202)))
    node.wait("latest", rows=4)
    node.wait("since", rows=7)
    assert node.rows("latest") == ids(range(8, 10), range(200, 202))
    assert node.rows("since") == ids(range(5, 10), range(200, 202))


def test_corrupt_batch_and_lost_messages_stop_only_their_partitions(node: Covey, broker: Broker) -> None:
    good, corrupt, lossy = partition(range(5)), partition(range(100, 103)), partition(range(200, 202))
    corrupt.add(records(range(103, 105)))
    corrupt.add(records(range(105, 107)))
    intact = corrupt.batches[1].data
    corrupt.batches[1].data = intact.replace(b"103", b"999")
    topic = Topic([good, corrupt, lossy])
    follow(node, broker, "partly", topic)
    node.wait("partly", "CRC32C", rows=10)

    expired = partition(range(200, 206))
    expired.add(records(range(206, 208)))
    expired.start = 6
    topic.partitions[2] = expired
    node.wait("partly", "skip_lost: true")
    good.add(records(range(5, 7)))
    node.wait("partly", rows=12)
    assert node.rows("partly") == ids(range(7), range(100, 103), range(200, 202))

    corrupt.batches[1].data = intact
    node.source("partly", f"kafka://{broker.address}/partly", skip_lost=True)
    assert node.wait("partly", rows=18, trouble="")["skipped"] == {"lost": 4}
    assert node.rows("partly") == ids(range(7), range(100, 107), range(200, 202), range(206, 208))


def test_recreated_topic_stops_until_the_source_restarts(node: Covey, broker: Broker) -> None:
    for name, topic_id in [("with_id", 1), ("without_id", 0)]:
        follow(node, broker, name, Topic([partition(range(10))], topic_id))
    for name in ("with_id", "without_id"):
        node.wait(name, rows=10)
    # Offsets alone do not show the first replacement. The second has grown by the time it is checked again.
    broker.topics["with_id"] = Topic([partition(range(100, 110))], 2)
    log = partition(range(100, 103))
    broker.topics["without_id"] = Topic([log])
    node.wait("with_id", "its ID has changed")
    node.wait("without_id", "it ends before")
    log.add(records(range(103, 115)))
    node.wait("without_id", "the last message that was read has changed")
    for name in ("with_id", "without_id"):
        assert node.rows(name) == ids(range(10))
        node.source(name, f"kafka://{broker.address}/{name}", on_recreate="restart")
    node.wait("with_id", rows=20, trouble="")
    node.wait("without_id", rows=25, trouble="")
    broker.topics["with_id"].partitions[0].add(records(range(110, 115)))
    node.wait("with_id", rows=25)
    assert node.rows("with_id") == node.rows("without_id") == ids(range(10), range(100, 115))


def declare_events(node: Covey, name: str, minimum: int) -> None:
    columns = [{"name": "payment_id", "type": "int64"}, {"name": "amount", "type": "float64", "min": minimum}]
    view = {"kind": "FeatureView", "name": name, "entity": "card", "event_key": ["payment_id"]}
    entity = {"kind": "Entity", "name": "card", "join_keys": [{"name": "card_id", "type": "string"}]}
    node.apply(entity, view | {"columns": columns})


def test_last_message_of_an_event_wins_also_after_a_replay_and_a_reread(node: Covey, broker: Broker) -> None:
    log, address = Partition(), f"kafka://{broker.address}/last"
    amounts = {1: [1, 2, 1], 2: [2, -2, 2], 3: [-5, 5], 4: [-1]}
    log.add([Record(payment(event, amount=it)) for event, values in amounts.items() for it in values])
    log.add([Record(None, payment(4))])
    broker.topics["last"] = Topic([log])
    declare_events(node, "last", 0)
    node.source("last", address)
    node.wait("last", rows=7, refused=3)
    expected = [(1, 1.0), (2, 2.0), (3, 5.0)]
    assert node.rows("last", "payment_id, amount") == expected
    declare_events(node, "last", -9)
    node.shell.run("covey feature dead-letters last --replay")
    assert node.rows("last", "payment_id, amount") == expected
    node.shell.run("covey source remove last")
    node.source("last", address)
    node.wait("last", rows=10)
    assert node.rows("last", "payment_id, amount") == expected


def test_each_source_authenticates_with_its_own_connection(shell: Shell) -> None:
    shell.run("covey cert create-ca && covey cert create-node broker --host 127.0.0.1")
    shell.run("covey cert create-client reader && covey cert create-ca --dir other")
    shell.write("token", f"{TOKEN}\n")
    certs, node = shell.directory / "covey-certs", Covey(shell)
    contexts = [
        ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certs / "ca.crt") for _ in range(2)
    ]
    for context in contexts:
        context.load_cert_chain(certs / "broker.crt", certs / "broker.key")
    contexts[1].verify_mode = ssl.CERT_REQUIRED
    with ExitStack() as stack:
        sasl = stack.enter_context(Broker(contexts[0], requires_login=True))
        mutual = stack.enter_context(Broker(contexts[1]))
        sasl.topics["t"] = mutual.topics["t"] = Topic([partition(range(3))])
        verified = {"address": f"kafkas://{sasl.address}", "ca": "covey-certs/ca.crt"}
        login = verified | {"username": USER, "password": PASSWORD}
        certificate = {"cert": "covey-certs/reader.crt", "key": "covey-certs/reader.key"}
        entries = {name.lower().replace("-", "_"): login | {"mechanism": name} for name in MECHANISMS[:3]}
        entries["token"] = verified | {"token_file": "token"}
        entries["mutual"] = verified | certificate | {"address": f"kafkas://{mutual.address}"}
        invalid = {"wrong": login | {"password": "hunter2"}, "untrusted": login | {"ca": "other/ca.crt"}}
        shell.write("connections", json.dumps({name: [it] for name, it in (entries | invalid).items()}))
        shell.environment |= {"COVEY_KAFKA_USERNAME": USER, "COVEY_KAFKA_PASSWORD": PASSWORD}
        shell.environment |= {"COVEY_KAFKA_CA": "covey-certs/ca.crt"}
        allowed = f"--allow-source kafkas://{sasl.address},{mutual.address}"
        start_in(shell, 1, f"--init kafka --connections connections {allowed}")

        for name, entry in (invalid | entries).items():
            node.view(name)
            node.source(name, f"{entry['address']}/t", connection=name)
        node.view("environment")
        elsewhere = node.source("environment", f"kafkas://{mutual.address}/t", connection="plain", code=1)
        assert "`plain` has no entry" in elsewhere
        assert "--connections" in node.source("environment", f"{login['address']}/t", connection="no", code=1)
        node.source("environment", f"{login['address']}/t")
        for name in [*entries, "environment"]:
            node.wait(name, rows=3)
        assert node.wait("wrong", "wrong credentials")["rows"] == 0
        assert node.wait("untrusted", "certificate verify failed")["rows"] == 0
        # The stand-in has no group coordinator.
        assert node.wait("plain", "cannot be published to consumer group `covey-plain`")["trouble"] == ""
    output = shell.run("cat node-0.log; covey source list --output json")
    assert not any(secret in output for secret in (PASSWORD, TOKEN, "hunter2"))


def produce_equal(kafka: Kafka, topic: str, codec: str, count: int) -> None:
    """Sends payments that are equal for each card, a tombstone and two malformed messages."""
    cards = [f"c{number % 50}" for number in range(count)]
    payments = [(card, payment(0, card_id=card)) for card in cards]
    messages = [*payments, ("c0", None), ("c0", "{"), ("alone", "{}")]
    kafka.produce(topic, messages, codec, timestamp=MILLIS + count)


def declare_counted(node: Covey, address: str) -> None:
    node.view("payments", {}, aggregates=[{"column": "payment_id", "function": "count", "window": "1d"}])
    views = [{"view": "payments", "features": ["payment_id_count_1d"]}]
    node.apply({"kind": "FeatureService", "name": "counts", "views": views})
    node.source("payments", address)


def total(node: Covey) -> int:
    """Counts all payments through window aggregates, which include duplicates."""
    node.shell.write("cards.csv", "card_id\n" + "".join(f"c{card}\n" for card in range(50)))
    options = "--as-of 2026-01-01T12:00:00Z --consistency linearizable"
    rows = node.shell.json(f"covey feature get counts --file cards.csv {options}")
    return sum(row["payments__payment_id_count_1d"] for row in rows)


def test_kafka_ingestion_is_exactly_once_across_node_crashes(shell: Shell, kafka: Kafka) -> None:
    node, topic, allowed = Covey(shell), kafka.create(), f"--allow-source kafka://{kafka.brokers}"
    start_in(shell, 1, f"--init lake {allowed}")
    for number in (2, 3):
        start_in(shell, number, f"--join 127.0.0.1:7400 {allowed}")
        shell.run(f"covey node wait n{number}")
    produce_equal(kafka, topic, "none", 100)
    declare_counted(node, kafka.address(topic))
    node.wait("payments", rows=100)
    # Kill each node once while messages are pending, so that every partition's reader moves.
    for number, codec in enumerate(["gzip", "zstd", "lz4"]):
        produce_equal(kafka, topic, codec, 30_000)
        shell.kill(number)
        start_in(shell, number + 1, allowed)
    node.wait("payments", rows=90_100, refused=8)
    assert total(node) == 90_100
    node.wait("payments", '"tombstone": 4')


def test_a_restored_cluster_resumes_a_topic_without_duplicates(shell: Shell, kafka: Kafka) -> None:
    node, topic, allowed = Covey(shell), kafka.create(), f"--allow-source kafka://{kafka.brokers}"
    start_in(shell, 1, f"--init lake {allowed}")
    produce_equal(kafka, topic, "lz4", 100)
    declare_counted(node, kafka.address(topic))
    node.wait("payments", rows=100)
    shell.run("covey backup create backups")
    shell.kill(0)
    # Identical messages in separate batches.
    for _ in range(2):
        produce_equal(kafka, topic, "lz4", 200)
    shell.run("rm -r n1 && covey restore backups --data-dir n1")
    start_in(shell, 1, allowed)
    node.wait("payments", rows=500)
    assert total(node) == 500


def test_an_entity_erased_before_the_backup_stays_erased(shell: Shell, broker: Broker) -> None:
    node, log = Covey(shell), partition(range(4))
    flags = f"--allow-source kafka://{broker.address} --max-clock-skew 1s"
    broker.topics["erased"] = Topic([log])
    start_in(shell, 1, f"--init lake {flags}")
    node.view("erased", event_key="payment_id")
    node.source("erased", f"kafka://{broker.address}/erased")
    node.wait("erased", rows=4)
    certain_at = time.monotonic() + 2.1
    shell.run("covey feature erase --entity card_id=c2")
    # The messages must precede the backup by twice the allowed clock skew.
    time.sleep(max(0.0, certain_at - time.monotonic()))
    shell.run("covey backup create backups")
    shell.kill(0)
    log.add(records(range(4, 6)))
    shell.run("rm -r n1 && covey restore backups --data-dir n1")
    start_in(shell, 1, flags)
    node.wait("erased", rows=6)
    assert node.rows("erased") == [(0,), (1,), (3,), (4,), (5,)]

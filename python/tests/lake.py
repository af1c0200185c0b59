"""Writes Delta, Iceberg and Kafka test data with the official libraries, for `test_sources.py`.

Runs in a separate virtual environment: `python lake.py SUBCOMMAND ARGUMENT...`.
"""

from __future__ import annotations

import json
import signal
import sys
from datetime import date, datetime, timedelta, timezone

import pyarrow as pa

START = datetime(2026, 1, 1, tzinfo=timezone.utc)


def payments(first: str, end: str) -> pa.Table:
    """Payments whose amounts are their numbers, over two days and three shops."""
    numbers = range(int(first), int(end))
    return pa.table(
        {
            "card_id": [f"c{number % 7}" for number in numbers],
            "event_time": [START + timedelta(seconds=number) for number in numbers],
            "amount": [float(number) for number in numbers],
            "shop": [["a b", "x/y=%", None][number % 3] for number in numbers],
            "day": [date(2026, 1, 1 + number % 2) for number in numbers],
        }
    )


def delta(address: str, step: str, *numbers: str) -> None:
    import deltalake

    if step == "append":
        deltalake.write_deltalake(address, payments(*numbers), mode="append", partition_by=["shop", "day"])
        return
    table = deltalake.DeltaTable(address)
    if step == "delete":
        table.delete(f"amount < {numbers[0]}")
    else:
        table.optimize.compact()
        table.create_checkpoint()


def iceberg(address: str, step: str, *numbers: str) -> None:
    from pyiceberg.catalog.sql import SqlCatalog

    catalog = SqlCatalog("lake", uri="sqlite:///catalog.db")
    catalog.create_namespace_if_not_exists("shop")
    table = catalog.create_table_if_not_exists("shop.payments", payments("0", "3").schema, location=address)
    if step == "append":
        table.append(payments(*numbers))
    elif step == "delete":
        table.delete(f"amount < {numbers[0]}")
    elif step == "partition":
        with table.update_spec() as spec:
            spec.add_identity("day")
    else:
        with table.update_schema() as schema:
            schema.rename_column("amount", "price")


def corrupt(step: str, key: str) -> None:
    """Deletes or overwrites an object in the bucket `lake`."""
    import boto3

    if step == "delete":
        boto3.client("s3").delete_object(Bucket="lake", Key=key)
    else:
        boto3.client("s3").put_object(Bucket="lake", Key=key, Body=b"something else")


def brokers() -> None:
    """Runs three librdkafka mock brokers and prints their addresses."""
    from confluent_kafka import Producer

    producer = Producer({"test.mock.num.brokers": 3})
    result = producer.list_topics(timeout=30).brokers.values()
    print("brokers", ",".join(f"{broker.host}:{broker.port}" for broker in result), flush=True)
    signal.pause()


def produce(servers: str, compression: str, count: str) -> None:
    """Sends N payments, equal for each card, a tombstone and two malformed messages."""
    from confluent_kafka import Producer

    producer = Producer(
        {"bootstrap.servers": servers, "compression.type": compression, "batch.num.messages": 500}
    )
    at = int(START.timestamp() * 1000) + int(count)
    for number in range(int(count)):
        card = f"c{number % 50}"
        producer.produce("payments", json.dumps({"card_id": card, "amount": 1}), card, timestamp=at)
    producer.produce("payments", None, "c0")
    producer.produce("payments", "{", "c0")
    producer.flush(60)
    producer.produce("payments", "{}", "alone")
    assert producer.flush(60) == 0


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])

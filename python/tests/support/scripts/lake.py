"""Writes Delta and Iceberg test data with the official libraries, for `test_sources.py`.

Runs in a separate virtual environment: `python lake.py SUBCOMMAND ARGUMENT...`.
"""

from __future__ import annotations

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
    if step == "create":
        deltalake.DeltaTable.create(address, payments("0", "3").schema, partition_by=["shop", "day"])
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
    if step == "create":
        return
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


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])

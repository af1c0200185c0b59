"""A Kafka source keeps one unit per column, and reads local times in its zone."""

from __future__ import annotations

import json
from datetime import date, datetime, timezone
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from support.topics.broker import Broker, Topic
from support.topics.log import Partition, Record
from support.values.routes import Node

import covey


def message(value: object) -> Record:
    return Record(json.dumps(value).encode())


def birth(day: date) -> Record:
    return message({"user": str(day), "value": (day - date(1970, 1, 1)).days * 86_400_000})


def declare(client: covey.Client, broker: Broker, kind: str, **options: str) -> None:
    client.apply(
        covey.Entity(name="user", join_keys={"user": "string"}),
        covey.FeatureView(name="users", entity="user", columns=[covey.Column("value", kind)]),
        covey.Source(
            name="users",
            view="users",
            address=f"kafka://{broker.address}/users",
            every="1s",
            file_options=options,
        ),
    )


def stored(node: Node) -> dict[str, Any]:
    return {row["user"]: row["value"] for row in node.rows("users").to_pylist()}


def test_the_first_unit_holds_for_other_partitions_and_after_a_restart(tmp_path: Path) -> None:
    days = [date(1990, 5, 1), date(1970, 1, 27), date(1970, 1, 21)]
    with Broker() as broker:
        broker.topics["users"] = Topic(partitions := [Partition(), Partition()])
        for count, day in enumerate(days, 1):
            with covey.start(
                tmp_path / "node", timeout=60, options=["--allow-source", f"kafka://{broker.address}"]
            ) as client:
                node = Node(client, tmp_path)
                declare(client, broker, "date")
                partitions[count % 2].add([birth(day)])
                node.wait_for_source("users", count)
                assert stored(node) == {str(it): it for it in days[:count]}
                assert "read as milliseconds since 1970" in node.cli("source", "show", "users").stderr


def test_many_messages_in_another_unit_become_dead_letters(tmp_path: Path) -> None:
    with Broker() as broker:
        broker.topics["users"] = Topic([partition := Partition()])
        with covey.start(
            tmp_path / "node", timeout=60, options=["--allow-source", f"kafka://{broker.address}"]
        ) as client:
            declare(client, broker, "date")
            partition.add([birth(first := date(1990, 5, 1))])
            (node := Node(client, tmp_path)).wait_for_source("users", 1)
            partition.add([message({"user": str(it), "value": 86_400 * (20_000 + it)}) for it in range(50)])
            node.wait_for_source("users", 51)
            assert stored(node) == {str(first): first}
            assert "many suggest another unit" in node.cli("source", "show", "users").stderr


def test_a_timestamp_type_without_a_zone_is_in_the_zone_of_the_source(tmp_path: Path) -> None:
    local = datetime(2025, 7, 2, 8, 30)
    micros = int(local.replace(tzinfo=timezone.utc).timestamp()) * 10**6
    schema = {
        "type": "struct",
        "fields": [{"field": "value", "type": "int64", "name": "io.debezium.time.MicroTimestamp"}],
    }
    values = [
        {"schema": schema, "payload": {"user": "typed", "value": micros}},
        {"user": "text", "value": str(local)},
    ]
    with Broker() as broker:
        broker.topics["users"] = Topic([partition := Partition()])
        partition.add([message(value) for value in values])
        with covey.start(
            tmp_path / "node", timeout=60, options=["--allow-source", f"kafka://{broker.address}"]
        ) as client:
            for option, reason in (("delimiter", "only to files"), ("timezone.user", "column `user`")):
                with pytest.raises(covey.InvalidError, match=reason):
                    declare(client, broker, "timestamp", **{option: "UTC" if "." in option else ";"})
            declare(client, broker, "timestamp", timezone="Europe/Berlin")
            (node := Node(client, tmp_path)).wait_for_source("users", 2)
            assert stored(node) == dict.fromkeys(
                ("typed", "text"), local.replace(tzinfo=ZoneInfo("Europe/Berlin"))
            )

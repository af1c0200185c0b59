"""Many Kafka sources on a small node."""

from __future__ import annotations

import time

from support.launcher import start_in
from support.manual import Shell
from support.topics.broker import Broker, Topic
from support.topics.cluster import TIMEOUT_SECONDS, Covey, payment
from support.topics.log import Partition, Record

SOURCES = 200
BUSY_MESSAGES = 20_000


def test_idle_topics_do_not_stop_a_busy_one(shell: Shell) -> None:
    names = [f"table_{number:03}" for number in range(SOURCES)]
    with Broker() as broker:
        broker.topics = {name: Topic([Partition()]) for name in names}
        node = Covey(shell)
        start_in(shell, 1, f"--init many --memory 1GiB --allow-source kafka://{broker.address}")
        node.view(names[0])
        columns = [{"name": "payment_id", "type": "int64"}]
        views = [
            {"kind": "FeatureView", "name": it, "entity": "card", "columns": columns} for it in names[1:]
        ]
        address = f"kafka://{broker.address}"
        node.apply(
            *views, *({"kind": "Source", "name": it, "view": it, "from": f"{address}/{it}"} for it in names)
        )
        for topic in broker.topics.values():
            topic.partitions[0].add([Record(payment(0))])
        # Each source has a consumer once it has stored a message.
        deadline = time.monotonic() + 3 * TIMEOUT_SECONDS
        while waiting := [it for it in shell.json("covey source list") if it["rows"] != 1]:
            assert time.monotonic() < deadline, waiting[0]
            time.sleep(0.5)
        for first in range(0, BUSY_MESSAGES, 500):
            broker.topics[names[0]].partitions[0].add(
                [Record(payment(it)) for it in range(first, first + 500)]
            )
        broker.topics[names[-1]].partitions[0].add([Record(payment(1))])
        node.wait(names[0], rows=1 + BUSY_MESSAGES)
        node.wait(names[-1], rows=2)
        assert {it["trouble"] for it in shell.json("covey source list")} == {""}

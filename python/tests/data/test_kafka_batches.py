"""Large backlogs, whose batches are sorted by entity and merged across partitions."""

import json
import random
from collections import Counter
from datetime import datetime, timedelta, timezone

import pytest
from support.launcher import Cluster, cli, eventually, wait_until
from support.topics.cluster import PARTITIONS, Kafka

import covey

START = datetime.now(timezone.utc) - timedelta(days=2)
CARDS = list(range(300))
CARD = covey.Entity(name="card", join_keys={"card": "int64"})


def payments(count):
    """Few distinct amounts and times, so that many messages are equal."""
    draw = random.Random(count).randrange  # noqa: S311 (test data)
    times = [(START + timedelta(hours=it)).isoformat() for it in range(20)]
    return [{"card": draw(len(CARDS)), "cents": draw(5), "event_time": times[draw(20)]} for _ in range(count)]


def produce(kafka, topic, rows):
    for number in range(PARTITIONS):
        messages = [(None, json.dumps(it)) for it in rows[number::PARTITIONS]]
        kafka.produce(topic, messages, "zstd", partition=number)


def follow(client, address):
    aggregates = [covey.Aggregate("cents", it, "30d", name=it) for it in ("sum", "count")]
    columns = [covey.Column("cents", "int64")]
    client.apply(
        CARD,
        covey.FeatureView(name="paid", entity="card", columns=columns, aggregates=aggregates),
        covey.FeatureService(name="totals", views=[covey.Selection("paid", ["sum", "count"])]),
        covey.Source("paid", "paid", address, every="1s"),
    )


def status(node):
    return eventually(lambda: cli(node.endpoint, "source", "show", "paid"))


def check_totals(client, rows):
    found = client.features("totals", {"card": CARDS}, consistency="linearizable")
    counts = Counter(it["card"] for it in rows)
    sums = Counter()
    for row in rows:
        sums[row["card"]] += row["cents"]
    assert found["paid__count"].to_pylist() == [counts[it] for it in CARDS]
    assert found["paid__sum"].to_pylist() == [sums[it] for it in CARDS]


@pytest.fixture
def kafka():
    return Kafka()


def test_each_message_of_a_backlog_counts_once_through_crashes_and_bad_rows(tmp_path, kafka):
    topic = kafka.create()
    rows = payments(160_000)
    bad = [{**rows[0], "cents": "many"}, {**rows[0], "card": None}]
    produce(kafka, topic, [*rows[:70_000], *bad, *rows[70_000:]])
    options = ("--memory=512MiB", f"--allow-source=kafka://{kafka.brokers}")
    with Cluster(tmp_path, *options, nodes=1) as cluster:
        (node,) = cluster.nodes
        follow(cluster.client, kafka.address(topic))
        for stored in (1, 50_000, 100_000):
            wait_until(lambda stored=stored: status(node)["rows"] >= stored)
            node.kill()
            cluster.restart()
        wait_until(lambda: status(node)["rows"] >= len(rows) and status(node)["pending"] == 0)
        assert (status(node)["rows"], status(node)["refused"]) == (len(rows), 2)
        check_totals(cluster.client, rows)


def test_a_read_that_limits_the_input_lag_never_returns_a_part_of_an_old_backlog(tmp_path, kafka):
    topic = kafka.create()
    rows = payments(120_000)
    produce(kafka, topic, rows)
    options = ("--memory=512MiB", f"--allow-source=kafka://{kafka.brokers}")
    with Cluster(tmp_path, *options, nodes=1) as cluster:
        follow(cluster.client, kafka.address(topic))
        found = eventually(lambda: cluster.client.features("totals", {"card": CARDS}, max_input_lag="1m"))
        assert sum(it or 0 for it in found["paid__count"].to_pylist()) == len(rows)
        assert found.input_lag == 0

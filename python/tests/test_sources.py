"""Tables of Delta Lake and Iceberg, a store that speaks S3, and a topic, written by their own libraries."""

from __future__ import annotations

import re
import urllib.request
from pathlib import Path

import environments
import pytest
from manual import Reader

import covey

LAKE = [
    "confluent-kafka==2.16.2",
    "deltalake==1.7.0",
    "flask-cors",
    "moto[s3]==5.2.7",
    "pyiceberg[sql-sqlite,pyarrow,pyiceberg-core]==0.12.0",
]
VIEW = """
kind: Entity
name: card
join_keys: [{name: card_id, type: string}]
---
kind: FeatureView
name: payments
entity: card
columns:
  - {name: amount, type: float64}
  - {name: shop, type: string, nullable: true}
  - {name: day, type: date, nullable: true}
aggregates: [{column: amount, function: count, window: 1d}]
---
kind: FeatureService
name: counts
views: [{view: payments, features: [amount_count_1d]}]
"""
STORE = "127.0.0.1:7490"


def python() -> Path:
    return environments.kept("lake", LAKE)


def lake(reader: Reader, words: str) -> None:
    reader.type(f"{python()} {Path(__file__).with_name('lake.py')} {words}")


def start(reader: Reader, number: int, more: str) -> None:
    listen = f"--api-listen 127.0.0.1:74{number}0 --peer-listen 127.0.0.1:74{number}1"
    reader.type(f"covey start --data-dir n{number} {listen} {more} &")


def declare(reader: Reader, address: str | None) -> None:
    source = f"---\nkind: Source\nname: lake\nview: payments\nfrom: {address}\nevery: 1s\n" if address else ""
    reader.write("all.yaml", VIEW + source)
    reader.type("covey apply -f all.yaml")


def counted(reader: Reader, numbers: range) -> None:
    """Waits for the last payment, and asserts that each is stored once with its shop and day."""
    reader.until(
        "covey sql 'select count(*) as n from history.payments' --output json", f'"n": {len(numbers)}\n'
    )
    rows = reader.json("covey sql 'select amount, shop, day from history.payments order by 1'")
    shops = ["a b", "x/y=%", None]
    assert rows == [{"amount": n, "shop": shops[n % 3], "day": f"2026-01-0{1 + n % 2}"} for n in numbers]
    assert total(reader) == len(numbers)


def total(reader: Reader) -> int:
    """The payments of all cards, as windows count them: one that was stored twice counts twice."""
    with covey.connect(reader.environment["COVEY_ENDPOINT"]) as client:
        cards = {"card_id": [f"c{card}" for card in range(50)]}
        found = client.features("counts", cards, as_of="2026-01-01T12:00:00Z", consistency="linearizable")
    return sum(found["payments__amount_count_1d"].to_pylist())


@pytest.fixture
def bucket(reader: Reader) -> str:
    """An empty bucket, which the reader's programs find."""
    endpoint = f"http://{reader.here(STORE)}"
    reader.environment |= {"AWS_ENDPOINT_URL": endpoint, "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}
    reader.environment |= {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    reader.type(f"{python()} -m moto.server -H 127.0.0.1 -p {endpoint.rsplit(':', 1)[1]} &")
    reader.until("cat node-0.log", "Running on")
    urllib.request.urlopen(urllib.request.Request(f"{endpoint}/lake", method="PUT"), timeout=30).close()  # noqa: S310
    return "s3://lake"


def test_a_delta_table_in_a_store_is_followed_through_deletions_and_a_compaction(
    reader: Reader, bucket: str
) -> None:
    table = f"{bucket}/payments"
    lake(reader, f"delta {table} append 0 100")
    lake(reader, f"delta {table} delete 10")
    start(reader, 0, f"--init lake --allow-source {bucket}")
    declare(reader, table)
    counted(reader, range(10, 100))
    lake(reader, f"delta {table} append 100 200")
    lake(reader, f"delta {table} compact")
    lake(reader, f"delta {table} append 200 300")
    counted(reader, range(10, 300))
    pushed = reader.json(f"covey feature push payments --file {table}")
    assert pushed["accepted"] == 0, pushed
    assert "no files with rows" in reader.type(f"covey feature push payments --file {bucket}/none", code=1)

    url = f"{reader.environment['AWS_ENDPOINT_URL']}/lake/one%20more.csv"
    one = urllib.request.Request(url, b"card_id,event_time,amount\nc1,2026-01-01,0\n", method="PUT")  # noqa: S310
    one.add_header("Content-Type", "text/csv")
    urllib.request.urlopen(one, timeout=30).close()  # noqa: S310
    assert reader.json(f"covey feature push payments --file '{bucket}/one more.csv'")["accepted"] == 1


def test_an_iceberg_table_is_read_as_its_snapshot_has_it_until_a_column_is_renamed(reader: Reader) -> None:
    table = reader.folder / "payments"
    for step in ("append 0 100", "delete 10", "partition", "append 100 200"):
        lake(reader, f"iceberg file://{table} {step}")
    start(reader, 0, f"--init lake --allow-source {table}")
    declare(reader, None)
    assert reader.json("covey feature push payments --file payments")["accepted"] == 190
    declare(reader, str(table))
    lake(reader, f"iceberg file://{table} append 200 300")
    counted(reader, range(10, 300))
    lake(reader, f"iceberg file://{table} rename")
    reader.until("covey source list", "`price` that was renamed")


def start_brokers(reader: Reader) -> str:
    reader.type(f"{python()} {Path(__file__).with_name('lake.py')} brokers &")
    reader.until("cat node-0.log", "brokers 127.")
    (brokers,) = re.findall(r"brokers (127\S+)", reader.type("cat node-0.log"))
    return str(brokers)


def test_every_message_counts_once_although_the_readers_are_killed(reader: Reader) -> None:
    brokers = start_brokers(reader)
    allowed = f"--allow-source kafka://{brokers}"
    start(reader, 0, f"--init lake {allowed}")
    for number in (1, 2):
        start(reader, number, f"--join 127.0.0.1:7400 {allowed}")
        reader.type(f"covey node wait n{number + 1}")
    lake(reader, f"produce {brokers} none 100")
    declare(reader, f"kafka://{brokers}/payments")
    reader.until("covey source list --output json", '"rows": 100,')
    # Each node is killed once, so the reader is among them, while messages wait.
    for number, compression in enumerate(["gzip", "zstd", "lz4"]):
        lake(reader, f"produce {brokers} {compression} 30000")
        reader.kill(1 + number)
        start(reader, number, allowed)
    reader.until("covey source list --output json", '"rows": 90100,', progress=r'"rows": \d+')
    reader.until("covey source list --output json", '"refused": 8,')
    assert total(reader) == 90_100


def test_connections_to_brokers_do_not_fill_the_log(reader: Reader) -> None:
    brokers = start_brokers(reader)
    start(reader, 0, f"--init lake --allow-source kafka://{brokers}")
    lake(reader, f"produce {brokers} none 10")
    declare(reader, f"kafka://{brokers}/payments")
    reader.until("covey source list --output json", '"rows": 10,')
    assert "INFO rskafka" not in reader.type("cat node-1.log")


def test_a_restored_cluster_takes_what_it_lacks_of_a_topic_and_nothing_twice(reader: Reader) -> None:
    brokers = start_brokers(reader)
    allowed = f"--allow-source kafka://{brokers}"
    start(reader, 0, f"--init lake {allowed}")
    lake(reader, f"produce {brokers} snappy 100")
    declare(reader, f"kafka://{brokers}/payments")
    reader.until("covey source list --output json", '"rows": 100,')
    reader.type("covey backup create backups")
    reader.kill(1)
    # Equal messages in batches of their own.
    for _ in range(2):
        lake(reader, f"produce {brokers} snappy 200")
    reader.type("rm -r n0 && covey restore backups --data-dir n0")
    start(reader, 0, allowed)
    reader.until("covey source list --output json", '"rows": 600,')
    assert total(reader) == 500

"""The Spark writer and reader without Spark. `spark_cluster.py` runs them on real executors."""

from __future__ import annotations

import pickle
import random
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pytest
from support.card_payments import SCHEMA, declare, fetch, hour, multiset, payments, read
from support.launcher import free_address
from support.scenarios.tls import tls_node  # noqa: F401 (a fixture)

import covey
from covey.spark import buckets, reading
from covey.spark.cluster import Cluster, Endpoint
from covey.spark.writing import Write


@pytest.fixture(scope="module")
def bank(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("spark") / "node", timeout=60) as client:
        yield client


def begin(client: covey.Client, view: str, *, overwrite: bool = False, **options: str) -> Write:
    return Write.begin(Cluster.of(client), {"view": view, **options}, SCHEMA, overwrite=overwrite)


def shuffled(table: pa.Table, seed: int) -> list[pa.RecordBatch]:
    order = list(range(table.num_rows))
    random.Random(seed).shuffle(order)  # noqa: S311 (a reproducible order)
    return list(table.take(order).to_batches(5 + 7 * seed))


@pytest.mark.parametrize("overwrite", [False, True])
def test_attempts_in_any_order_store_equal_rows_exactly_once(bank: covey.Client, overwrite: bool) -> None:
    view = f"once_{overwrite}".lower()
    declare(bank, view)
    bank.push(view, payments(3, first=500))
    partitions = [pa.concat_tables([payments(40), payments(9), payments(2)]), payments(30)]
    write = begin(bank, view, overwrite=overwrite)
    # An attempt that stored only some rows, then two concurrent ones, of which one spills.
    write.partition(0, shuffled(partitions[0], 0)[:4])
    with ThreadPoolExecutor() as threads:
        attempts = [
            threads.submit(each.partition, number, shuffled(rows, seed))
            for number, rows in enumerate(partitions)
            for seed, each in enumerate([write, replace(write, memory_bytes=300)], 1)
        ]
    results = [attempt.result() for attempt in attempts]
    assert [each.stored for each in results] == [51, 51, 30, 30]
    if overwrite:
        assert multiset(read(bank, view=view)) == multiset(payments(3, first=500))
    write.commit(results[::2])
    kept = [] if overwrite else [payments(3, first=500)]
    assert multiset(read(bank, view=view)) == multiset(*partitions, *kept)


def test_only_a_write_with_the_same_id_is_a_repetition(bank: covey.Client) -> None:
    declare(bank, "again")
    for write_id, expected in [("monday", 5), ("monday", 5), ("tuesday", 10)]:
        begin(bank, "again", write_id=write_id).partition(0, payments(5).to_batches())
        assert read(bank, view="again").num_rows == expected


def test_rows_that_become_equal_when_stored_are_all_kept(bank: covey.Client) -> None:
    bank.apply(
        covey.Entity(name="card", join_keys={"card": "string"}),
        covey.FeatureView(name="rounded", entity="card", columns=[covey.Column("amount", "float32")]),
    )
    rows = pa.table([["c1"] * 2, [hour(0)] * 2, [0.1, 0.1 + 1e-12]], schema=SCHEMA)
    write = begin(bank, "rounded")
    write.partition(0, rows.slice(0, 1).to_batches())
    write.partition(0, rows.to_batches())
    assert read(bank, view="rounded").num_rows == 2


def test_rejected_rows_fail_a_write_unless_they_are_allowed(bank: covey.Client) -> None:
    declare(bank, "strict")
    rows = payments(3).set_column(2, "amount", pa.array([1.0, -1.0, 2.0])).to_batches()
    append = begin(bank, "strict")
    with pytest.raises(covey.InvalidError, match=r"1 rows were rejected.*amount.*2 rows are stored"):
        append.commit([append.partition(0, rows)])
    for batches in (rows, rows[:0]):
        overwrite = begin(bank, "strict", overwrite=True)
        with pytest.raises(covey.InvalidError, match="keeps its existing rows"):
            overwrite.commit([overwrite.partition(0, batches)])
        overwrite.abort()
    assert read(bank, view="strict").num_rows == 2
    tolerant = begin(bank, "strict", max_rejected="1")
    with pytest.warns(UserWarning, match="1 rows were rejected"):
        tolerant.commit([tolerant.partition(0, rows)])


def test_invalid_options_and_columns_fail_before_any_task(bank: covey.Client) -> None:
    declare(bank, "checked")
    cluster = Cluster.of(bank)
    for schema, message in [
        (SCHEMA.append(pa.field("note", pa.string())), "no column `note`"),
        (SCHEMA.remove(1), "no column `event_time`"),
        (
            SCHEMA.set(2, pa.field("amount", pa.struct([("a", pa.int8())]))),
            "`amount` is Struct.* cannot be read as float64",
        ),
    ]:
        with pytest.raises(covey.InvalidError, match=message):
            Write.begin(cluster, {"view": "checked"}, schema, overwrite=False)
    for options, message in [({"histroy": "true"}, "unknown"), ({"history": "1"}, "is `1`")]:
        with pytest.raises(covey.InvalidError, match=message):
            reading.plan(cluster, {"view": "checked", **options})
    with pytest.raises(covey.InvalidError, match="`token` is not an option") as raised:
        reading.plan(cluster, {"view": "checked", "token": "covey_secret"})
    assert "covey_secret" not in str(raised.value)


def test_a_read_fails_over_from_an_unreachable_replica(bank: covey.Client) -> None:
    declare(bank, "failover")
    bank.push("failover", payments(20))
    planned = reading.plan(Cluster.of(bank), {"view": "failover"})
    moved = [Endpoint(each.ticket, (free_address(),)) for each in planned.endpoints]
    assert multiset(fetch(bank, replace(planned, endpoints=moved))) == multiset(payments(20))


def test_executors_use_tls_without_the_certificate_files(
    tls_node: tuple[Path, str],  # noqa: F811 (the fixture)
    tmp_path: Path,
) -> None:
    certificates, endpoint = tls_node
    ca, cert, key = (
        Path(shutil.copy(certificates / it, tmp_path)) for it in ("ca.crt", "alice.crt", "alice.key")
    )
    with covey.connect(endpoint, ca=ca, cert=cert, key=key) as client:
        declare(client, "secure")
        cluster = pickle.loads(pickle.dumps(Cluster.of(client)))  # noqa: S301 (our own bytes)
    for path in (ca, cert, key):
        path.unlink()
    assert "PRIVATE KEY" not in repr(cluster)
    Write.begin(cluster, {"view": "secure"}, SCHEMA, overwrite=False).partition(0, payments(9).to_batches())
    endpoints = reading.plan(cluster, {"view": "secure"}).endpoints
    assert sum(it.num_rows for each in endpoints for it in reading.read(cluster, each, SCHEMA)) == 9


def test_spilling_keeps_each_entity_together_and_in_order() -> None:
    rows = payments(500)
    tables = list(buckets.by_entity(rows.to_batches(30), ["card"], memory_bytes=1_000))
    assert len(tables) > 1
    assert multiset(*tables) == multiset(rows)
    assert sum(len(table["card"].unique()) for table in tables) == 13
    assert all(table.equals(table.sort_by("event_time")) for table in tables)

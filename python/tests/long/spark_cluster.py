"""The Spark data source on two executor processes, which are killed mid-task. `make spark-test` runs it."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyspark
import pytest
from pyspark.sql import SparkSession
from support.card_payments import SCHEMA, declare, deploy, hour, multiset, payments, read
from support.event_routes import checks
from support.event_routes.stream import Site, Stream
from support.event_routes.table import SPARK
from support.manual import block

import covey
import covey.spark


@pytest.fixture(scope="module")
def spark(client: covey.Client) -> Iterator[Any]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SPARK_HOME", str(Path(pyspark.__file__).parent))
        patch.setenv("SPARK_LOCAL_IP", "127.0.0.1")
        patch.setenv("SPARK_SCALA_VERSION", "2.13")
        patch.setenv("PYSPARK_PYTHON", sys.executable)
        settings = {
            "spark.ui.enabled": "false",
            "spark.sql.shuffle.partitions": "3",
            "spark.sql.session.timeZone": "Asia/Tokyo",
            "spark.sql.execution.arrow.maxRecordsPerBatch": "50",
            "spark.sql.python.filterPushdown.enabled": "true",
        }
        session = SparkSession.builder.master("local-cluster[2,1,1024]").config(map=settings).getOrCreate()
        covey.spark.register(session, client)
        yield session
        session.stop()


def executor_killer(marker: Path) -> Any:
    """A function that kills the executor of the first task that calls it, and records its process ID."""

    def kill() -> None:
        try:
            file = marker.open("x")
        except FileExistsError:
            return
        # The executor is the nearest Java ancestor of this Python worker.
        process = os.getpid()
        while b"CoarseGrainedExecutorBackend" not in Path(f"/proc/{process}/cmdline").read_bytes():
            process = int(Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[1])
        with file:
            file.write(str(process))
        os.kill(process, signal.SIGKILL)
        os._exit(1)

    return kill


def arrow(frame: Any) -> pa.Table:
    """Collects a DataFrame, with its timestamps in UTC."""
    table = frame.toArrow()
    utc = pa.timestamp("us", "UTC")
    return table.cast(
        pa.schema([(it.name, utc if pa.types.is_timestamp(it.type) else it.type) for it in table.schema])
    )


def register_killing_source(spark: Any, client: covey.Client, marker: Path) -> None:
    """Registers the format `killing`, which loses an executor after it has stored part of a partition."""
    from covey.spark.cluster import Cluster
    from covey.spark.source import data_source

    source, kill = data_source("killing", Cluster.of(client)), executor_killer(marker)
    create_writer = source.writer

    def writer(self: Any, schema: Any, overwrite: bool) -> Any:
        created = create_writer(self, schema, overwrite)
        write = type(created).write

        class Killing(type(created)):  # type: ignore[misc]
            def write(self, iterator: Iterator[pa.RecordBatch]) -> Any:
                batches = list(iterator)
                if not marker.exists():
                    write(self, iter(batches[len(batches) // 2 :]))
                    kill()
                return write(self, iter(batches))

        created.__class__ = Killing
        return created

    source.writer = writer
    spark.dataSource.register(source)


@pytest.mark.parametrize("mode", ["append", "overwrite"])
def test_a_write_is_exactly_once_when_an_executor_is_killed(
    spark: Any, client: covey.Client, tmp_path: Path, mode: str
) -> None:
    declare(client, mode)
    client.push(mode, payments(2, first=900))
    register_killing_source(spark, client, tmp_path / "killed")
    rows = pa.concat_tables([payments(400), payments(100), payments(100), payments(100)])
    frame = spark.createDataFrame(rows).repartition(3)
    frame.write.format("killing").option("view", mode).mode(mode).save()
    assert (tmp_path / "killed").read_text()
    kept = [payments(2, first=900)] if mode == "append" else []
    assert multiset(read(client, view=mode)) == multiset(rows, *kept)


def test_a_read_keeps_its_snapshot_when_an_executor_is_killed(
    spark: Any, client: covey.Client, tmp_path: Path
) -> None:
    declare(client, "history")
    client.push("history", payments(600))
    frame = spark.read.format("covey").option("view", "history").load()
    client.push("history", payments(100, first=600))
    kill = executor_killer(tmp_path / "killed")

    def interrupted(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for batch in batches:
            yield batch
            kill()

    assert multiset(arrow(frame.mapInArrow(interrupted, frame.schema))) == multiset(payments(600))
    assert (tmp_path / "killed").read_text()
    # One query's filter must not affect another on the same DataFrame.
    early = frame.where(frame.event_time < hour(10))
    assert early.union(frame).count() == 610


def test_all_types_round_trip_in_a_session_time_zone(spark: Any, client: covey.Client) -> None:
    values: dict[str, tuple[Any, pa.DataType]] = {
        "bool": (True, pa.bool_()),
        "int32": (-7, pa.int32()),
        "int64": (2**62 + 1, pa.int64()),
        "float32": (0.5, pa.float32()),
        "float64": (0.1, pa.float64()),
        "string": ("é", pa.string()),
        "bytes": (b"\x00\xff", pa.binary()),
        "date": (date(1969, 12, 31), pa.date32()),
        "timestamp": (hour(3).replace(microsecond=1), pa.timestamp("us", "UTC")),
        "vector(2)": ([1.5, -2.0], pa.list_(pa.float32())),
        "list(string)": (["a", ""], pa.list_(pa.string())),
        "list(int32)": ([], pa.list_(pa.int32())),
    }
    columns = [covey.Column(f"c{number}", kind, nullable=True) for number, kind in enumerate(values)]
    client.apply(
        covey.Entity(name="card", join_keys={"card": "string"}),
        covey.FeatureView(name="kinds", entity="card", columns=columns),
    )
    rows = payments(2).drop_columns("amount")
    for column, (value, kind) in zip(columns, values.values(), strict=True):
        rows = rows.append_column(column.name, pa.array([value, None], kind))
    spark.createDataFrame(rows).write.format("covey").option("view", "kinds").mode("append").save()
    assert multiset(read(client, view="kinds")) == multiset(rows)
    assert multiset(arrow(spark.read.format("covey").option("view", "kinds").load())) == multiset(rows)


@checks.WARNINGS
@pytest.mark.parametrize(
    "check", [checks.late_labels_and_corrections, checks.omitted_columns_and_reported_labels]
)
def test_a_stream_of_events_has_duckdbs_features(
    spark: Any, client: covey.Client, tmp_path: Path, check: Any
) -> None:
    def send(stream: Stream, rows: pa.Table) -> None:
        frame = spark.createDataFrame(rows).repartition(3)
        frame.write.format("covey").option("view", stream.name).mode("append").save()

    assert client.node
    check(Site(client, client.node.endpoint, tmp_path), replace(SPARK, send=send))


def test_rejected_rows_fail_the_write(spark: Any, client: covey.Client) -> None:
    declare(client, "rejects")
    frame = spark.createDataFrame(pa.table([["c1"], [hour(0)], [-1.0]], schema=SCHEMA))
    with pytest.raises(Exception, match="1 rows were rejected"):
        frame.write.format("covey").option("view", "rejects").mode("append").save()


def test_the_documented_join_and_scores_equal_those_of_the_cluster(spark: Any, client: covey.Client) -> None:
    declare(client, "payments")
    deploy(client, "payments", 2.0)
    page = "docs/integrations/spark.md"
    scope = {"covey": covey, "spark": spark, "client": client, "events": spark.createDataFrame(payments(300))}
    for marker in ("events.write", "history = ", "covey.spark.join(", "covey.spark.score("):
        exec(block(page, "python", marker), scope)  # noqa: S102 (our own documentation)
    examples = arrow(scope["history"]).select(["card", "event_time"])
    assert examples.num_rows == 300
    expected = pa.table(client.build_dataset("payments", examples, service="payments", progress=False))
    assert multiset(arrow(scope["examples"]).select(expected.column_names)) == multiset(expected)
    dataset = spark.read.format("covey").option("dataset", "payments").load()
    assert multiset(arrow(dataset)) == multiset(expected)
    scores = pa.table(client.predict_all("payments", examples, progress=False))
    assert multiset(arrow(scope["scores"]).select(scores.column_names)) == multiset(scores)

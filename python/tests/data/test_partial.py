"""Partial pushes through each client, their errors, and the warning about omitted columns."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import flight
from support.launcher import cli, run, wait_until
from support.manual import block

import covey
from covey import Aggregate, Column
from covey.spark.cluster import Cluster
from covey.spark.writing import Write

NOW = datetime.now(timezone.utc).replace(microsecond=0)
USER = covey.Entity(name="user", join_keys={"id": "int64"})
COLUMNS = [
    Column("age", "int64"),
    Column("city", "string", nullable=True),
    Column("score", "float64", nullable=True),
]
OMITTED = "omit column `score` of view `{}`.*`partial`"


def day(number: int) -> datetime:
    return NOW + timedelta(days=number - 10)


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("lake")


@pytest.fixture(scope="module")
def node(lake: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    options = ["--allow-source", str(lake)]
    with covey.start(tmp_path_factory.mktemp("partial") / "node", timeout=60, options=options) as client:
        client.apply(USER)
        yield client


def profiles(node: covey.Client, name: str, **settings: Any) -> covey.FeatureView:
    """Declares a view and its service, with one complete row."""
    view = covey.FeatureView(name=name, entity="user", columns=COLUMNS, **settings)
    node.apply(view, covey.FeatureService(name=name, views=[covey.Selection(name)]))
    node.push(name, {"id": 1, "age": 30, "city": "Oslo", "score": 0.5, "event_time": day(1)})
    return view


def read(node: covey.Client, name: str, user: int = 1) -> list[Any]:
    (row,) = pa.table(node.features(name, {"id": user})).to_pylist()
    return [value for column, value in row.items() if "__" in column]


def push_file(
    node: covey.Client, view: str, path: Path, text: str, *flags: str
) -> subprocess.CompletedProcess[str]:
    path.write_text(text)
    options = ["--file", path, "--event-time", day(2).isoformat(), *flags]
    return run("feature", "push", view, *options, on=node, code=None)


def test_the_guide_runs_as_written(node: covey.Client) -> None:
    example = block("docs/guides/backfill.md#partial-updates", "python", "client.apply")
    exec(example, {"covey": covey, "client": node})  # noqa: S102
    assert cli(node, "sql", "select city, score from customers") == [{"city": None, "score": 0.9}]


def test_a_complete_push_warns_about_omitted_columns_and_stores_null(node: covey.Client) -> None:
    profiles(node, "warned")
    with pytest.warns(UserWarning, match=OMITTED.format("warned")):
        node.push("warned", {"id": 1, "age": 31, "city": "Rome", "event_time": day(2)})
    assert read(node, "warned") == [31, "Rome", None]


def test_deletions_cause_no_warning(node: covey.Client, recwarn: pytest.WarningsRecorder) -> None:
    profiles(node, "deleting", event_key=["age"])
    assert node.push("deleting", {"id": 1, "age": 30, "deleted": True, "event_time": day(2)}).accepted == 1
    assert not recwarn.list


def test_a_source_logs_the_warning(node: covey.Client, lake: Path) -> None:
    profiles(node, "fed")
    (lake / "rows.csv").write_text(f"id,age,city,event_time\n1,31,Rome,{day(2).isoformat()}\n")
    node.apply(covey.Source(name="lake", view="fed", address=str(lake), every="1s"))
    assert node.node
    log = node.node.folder / "node.log"
    wait_until(lambda: "omit column `score` of view `fed`" in log.read_text())


@pytest.mark.parametrize(
    ("suffix", "text"), [("csv", "id,age,city\n1,31,\n"), ("jsonl", '{"id":1,"age":31,"city":null}\n')]
)
def test_the_cli_keeps_or_reports_omitted_columns(
    node: covey.Client, tmp_path: Path, suffix: str, text: str
) -> None:
    profiles(node, suffix)
    partial = push_file(node, suffix, tmp_path / f"rows.{suffix}", text, "--partial", "--producer", "crm")
    assert (partial.returncode, partial.stderr) == (0, "")
    assert read(node, suffix) == [31, None, 0.5]
    complete = push_file(node, suffix, tmp_path / f"rows.{suffix}", text, "--producer", "crm")
    assert complete.returncode == 0
    assert "omit column `score`" in complete.stderr
    assert read(node, suffix) == [31, None, None]


def test_rows_with_different_columns_are_rejected_before_any_is_stored(
    node: covey.Client, tmp_path: Path
) -> None:
    profiles(node, "ragged")
    rows: list[dict[str, Any]] = [{"id": 1, "city": "Rome"}, {"id": 1, "score": 0.9}]
    with pytest.raises(covey.InvalidError, match="rows 0 and 1 has column `city`"):
        node.push("ragged", rows, event_time=day(2), partial=True)
    result = push_file(node, "ragged", tmp_path / "rows.jsonl", "\n".join(map(json.dumps, rows)), "--partial")
    assert result.returncode == 1
    assert "lines 1 and 2" in result.stderr
    assert read(node, "ragged") == [30, "Oslo", 0.5]


def test_a_large_push_is_partial_too(node: covey.Client, tmp_path: Path) -> None:
    profiles(node, "large")
    ids = list(range(30_000))
    node.push("large", {"id": ids, "age": 1, "city": "Oslo", "score": 0.5}, event_time=day(1))
    node.push("large", {"id": ids, "score": 0.9}, event_time=day(3), partial=True)
    text = "id,city\n" + "".join(f"{user},Rome\n" for user in ids)
    assert push_file(node, "large", tmp_path / "rows.csv", text, "--partial").returncode == 0
    found = cli(node, "sql", "select age, city, score, count(*) as users from large group by 1, 2, 3")
    assert found == [{"age": 1, "city": "Rome", "score": 0.9, "users": 30_000}]


def test_flight_pushes_partial_rows(node: covey.Client) -> None:
    profiles(node, "flown")
    assert node.node
    rows = pa.table({"id": [1], "score": [0.9], "event_time": [day(2)]})
    with flight.connect(f"grpc://{node.node.endpoint}") as connection:
        writer, results = connection.do_put(flight.FlightDescriptor.for_path("flown", "partial"), rows.schema)
        writer.write_table(rows)
        writer.done_writing()
        results.read()
        writer.close()
    assert read(node, "flown") == [30, "Oslo", 0.9]


def test_spark_appends_partial_rows(node: covey.Client) -> None:
    profiles(node, "sparked")
    rows, options = (
        pa.table({"id": [1], "score": [0.9], "event_time": [day(2)]}),
        {"view": "sparked", "partial": "true"},
    )
    with pytest.raises(covey.InvalidError, match="cannot be combined with an overwrite"):
        Write.begin(Cluster.of(node), options, rows.schema, overwrite=True)
    write = Write.begin(Cluster.of(node), options, rows.schema, overwrite=False)
    write.commit([write.partition(0, rows.to_batches())])
    assert read(node, "sparked") == [30, "Oslo", 0.9]


def test_inexact_combinations_are_rejected(node: covey.Client) -> None:
    profiles(node, "strict", aggregates=[Aggregate("score", "sum", "30d", where="city = 'Oslo'")])
    with pytest.raises(covey.InvalidError, match="filters `score` by `city`"):
        node.push("strict", {"id": 1, "score": 0.9}, event_time=day(2), partial=True)
    with pytest.raises(covey.InvalidError, match="needs a column of `strict` to update"):
        node.push("strict", {"id": 1}, event_time=day(2), partial=True)
    with pytest.raises(covey.InvalidError, match="cannot be combined"):
        node.push("strict", {"id": 1, "age": 31}, event_time=day(2), partial=True, replace=True)
    node.push("strict", {"id": 1, "city": "Oslo"}, event_time=day(2), partial=True)
    assert read(node, "strict") == [30, "Oslo", 0.5, 0.5]


def test_a_dead_letter_is_replayed_as_a_partial_row(node: covey.Client) -> None:
    profiles(node, "replayed")
    for column, value in (("score", 0.9), ("city", None)):
        with pytest.raises(
            covey.InvalidError, match="column `age` must not be null, and has no earlier value"
        ):
            node.push("replayed", {"id": 2, column: [value]}, event_time=day(3), partial=True)
    node.push("replayed", {"id": 2, "age": 40, "city": "Rome", "score": 0.1}, event_time=day(2))
    assert node.replay_dead_letters("replayed").resolved == 2
    assert read(node, "replayed", 2) == [40, None, 0.9]


def test_a_stream_updates_only_the_views_whose_columns_are_sent(node: covey.Client) -> None:
    profiles(node, "member", stream="events")
    node.apply(covey.FeatureView(name="ages", entity="user", columns=COLUMNS[:1], stream="events"))
    pushed = node.push("events", {"id": 1, "city": "Rome"}, event_time=day(2), partial=True)
    assert (pushed.views["member"]["accepted"], pushed.views["ages"]["skipped"]) == (1, 1)
    assert read(node, "member") == [30, "Rome", 0.5]


def test_a_kept_value_expires_by_its_own_age(node: covey.Client) -> None:
    view = profiles(node, "aging", ttl="5d")
    node.push("aging", {"id": 1, "score": 0.9}, event_time=day(9), partial=True)
    statuses = pa.table(node.features("aging", {"id": 1}).statuses).to_pylist()[0]
    assert [statuses[f"aging__{name}"] for name in ("age", "score")] == ["outside max age", "present"]
    node.apply(replace(view, ttl="30d"), covey.FeatureService(name="aging", views=[covey.Selection("aging")]))
    assert read(node, "aging") == [30, "Oslo", 0.9]


def test_an_added_column_is_backfilled_under_later_partial_rows(node: covey.Client) -> None:
    view = profiles(node, "growing")
    node.push("growing", {"id": 1, "score": 0.9}, event_time=day(5), partial=True)
    wider = replace(view, columns=[*COLUMNS, Column("tier", "string", nullable=True)])
    node.apply(wider, covey.FeatureService(name="wider", views=[covey.Selection("growing")]))
    node.push("growing", {"id": 1, "tier": "gold"}, event_time=day(1), partial=True)
    assert read(node, "wider") == [30, "Oslo", 0.9, "gold"]


def test_an_erased_entity_has_no_values_to_keep(node: covey.Client) -> None:
    profiles(node, "erased")
    node.push("erased", {"id": 77, "age": 30, "city": "Oslo", "score": 0.5}, event_time=day(1))
    node.push("erased", {"id": 77, "score": 0.9}, event_time=day(2), partial=True)
    node.erase({"id": 77})
    node.push("erased", {"id": 77, "age": 31}, event_time=datetime.now(timezone.utc), partial=True)
    assert read(node, "erased", 77) == [31, None, None]


@pytest.mark.parametrize("event_key", [[], ["age"]])
def test_an_imported_erasure_reaches_the_values_that_later_rows_keep(
    node: covey.Client, tmp_path: Path, event_key: list[str]
) -> None:
    name, key = f"imported{len(event_key)}", {"id": 80 + len(event_key)}
    with covey.start(tmp_path / "other", timeout=60) as other:
        other.apply(USER)
        other.erase(key)
        other.export_suppression_list(tmp_path / "erased.list")
    erased = datetime.now(timezone.utc)
    profiles(node, name, event_key=event_key)
    node.push(name, {**key, "age": 30, "city": "Oslo", "score": 0.5}, event_time=day(1))
    node.push(name, {**key, "age": 30, "score": 0.7}, event_time=erased, partial=True)
    between = datetime.now(timezone.utc)
    later = datetime.now(timezone.utc)
    node.push(name, {**key, "age": 30, "score": 0.9}, event_time=later, partial=True)
    assert read(node, name, key["id"]) == [30, "Oslo", 0.9]

    cli(node, "feature", "suppression", "import", str(tmp_path / "erased.list"))
    assert read(node, name, key["id"]) == [30, None, 0.9]
    (earlier,) = pa.table(node.features(name, key, as_of=between)).to_pylist()
    assert (earlier[f"{name}__city"], earlier[f"{name}__score"]) == (None, 0.7)
    history = cli(node, "sql", f"select distinct city from history.{name} where id = {key['id']}")
    assert history == [{"city": None}]
    assert read(node, name) == [30, "Oslo", 0.5]


def test_a_kept_label_is_not_a_second_example(node: covey.Client) -> None:
    profiles(node, "labeled")
    node.push("labeled", {"id": 1, "city": "Rome"}, event_time=day(2), partial=True)
    node.push("labeled", {"id": 1, "score": 0.9}, event_time=day(3), partial=True)
    node.push("labeled", {"id": 1, "age": 31}, event_time=day(3), partial=True)
    service = covey.FeatureService(
        name="labels", views=[covey.Selection("labeled", ["city"])], request={"age": "int64"}
    )
    spine = covey.Spine(view="labeled", since=day(0), until=day(9))
    with pytest.warns(UserWarning, match="1 spine rows are not examples"):
        node.apply(service, covey.Dataset(name="labels", service="labels", label="score", spine=spine))
    rows = pa.table(node.dataset("labels")).select(["age", "labeled__city", "score"]).to_pylist()
    assert [list(row.values()) for row in rows] == [[30, None, 0.5], [31, "Rome", 0.9]]


@pytest.mark.parametrize("is_indexed", [False, True])
def test_vector_search_skips_a_kept_vector_that_has_expired(node: covey.Client, *, is_indexed: bool) -> None:
    name, columns = f"items{int(is_indexed)}", [Column("point", "vector(2)"), Column("price", "int64")]
    indexes = [covey.VectorIndex("point")] if is_indexed else []
    node.apply(covey.FeatureView(name=name, entity="user", columns=columns, ttl="5d", indexes=indexes))
    node.push(name, {"id": [1, 2], "point": [[1.0, 0.0]] * 2, "price": 1, "event_time": [day(1), day(8)]})
    node.push(name, {"id": [1, 2], "price": 2}, event_time=day(9), partial=True)
    if is_indexed:
        node.wait_for_index(name)
    assert node.nearest(name, "point", vector=[1.0, 0.0])["id"].to_pylist() == [2]


@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_search_filter_reads_an_expired_kept_value_as_null(node: covey.Client, *, is_indexed: bool) -> None:
    name, columns = f"priced{int(is_indexed)}", [Column("point", "vector(2)"), Column("price", "int64")]
    indexes = [covey.VectorIndex("point")] if is_indexed else []
    node.apply(covey.FeatureView(name=name, entity="user", columns=columns, ttl="5d", indexes=indexes))
    node.push(name, {"id": [1, 2], "point": [[1.0, 0.0]] * 2, "price": 1, "event_time": [day(1), day(8)]})
    node.push(name, {"id": [1, 2], "point": [[2.0, 0.0]] * 2}, event_time=day(9), partial=True)
    if is_indexed:
        node.wait_for_index(name)
    for condition, expected in [("price = 1", [2]), ("price is null", [1])]:
        assert node.nearest(name, "point", vector=[1.0, 0.0], filter=condition)["id"].to_pylist() == expected

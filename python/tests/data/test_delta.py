"""Sources in append and follow mode on Delta tables, compared with `deltalake`, and on plain directories."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator
from contextlib import closing
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.lake_tables import python
from support.lakehouse.view import View, as_stored, converge
from support.lakehouse.worker import Remote, Row, Worker
from support.launcher import start_in
from support.manual import Shell

import covey

START = datetime(2026, 1, 1, tzinfo=timezone.utc)
PLAIN_VIEW = """
kind: Entity
name: card
join_keys: [{name: card_id, type: string}]
---
kind: FeatureView
name: NAME
entity: card
columns: [{name: amount, type: float64}, {name: shop, type: string, nullable: true}]
---
kind: Source
name: NAME
view: NAME
from: ADDRESS
every: 1s
"""


def payments(numbers: Iterable[int], **columns: object) -> list[Row]:
    return [
        {"payment_id": n, "card_id": f"c{n % 4}", "event_time": START + timedelta(seconds=n)}
        | {"amount": 10.0, "shop": f"s{n % 2}", "items": n}
        | columns
        for n in numbers
    ]


def start(shell: Shell) -> None:
    start_in(shell, 1, f"--memory 512MiB --allow-source {shell.directory}")


@pytest.fixture(scope="module")
def worker() -> Iterator[Worker]:
    with closing(Worker(python())) as worker:
        yield worker


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    with Shell(tmp_path_factory.mktemp("delta")) as shell:
        shell.run("covey init --data-dir n1 --groups 2")
        start(shell)
        yield shell


def create(worker: Worker, path: Path, rows: list[Row]) -> Remote:
    table = worker.create("delta_table.DeltaTable", str(path), ["shop"])
    table.append(rows)
    return table


def assert_equal(view: View, rows: list[Row]) -> None:
    assert converge(view.rows, as_stored(rows)) == as_stored(rows)


def assert_status(shell: Shell, source: str, **expected: object) -> Row:
    shown: Row = {}

    def read() -> Row:
        shown.update(shell.json(f"covey source show {source}"))
        return {name: shown[name] for name in expected}

    assert converge(read, expected) == expected, shown
    return shown


def total(view: View, as_of: datetime) -> float:
    """The sum of all amounts, as it was known at a time."""
    with covey.connect(view.shell.environment["COVEY_ENDPOINT"]) as client:
        cards = {"card_id": [f"c{card}" for card in range(4)]}
        result = client.features(view.name, cards, as_of=as_of, consistency="linearizable")
    return float(sum(value or 0 for value in result[f"{view.name}__amount_sum_1h"].to_pylist()))


def declare_plain(shell: Shell, name: str) -> None:
    address = str(shell.directory / name)
    shell.write(f"{name}.yaml", PLAIN_VIEW.replace("NAME", name).replace("ADDRESS", address))
    shell.run(f"covey apply -f {name}.yaml")


@pytest.mark.parametrize("mode", ["name", "id"])
def test_deletion_vectors_and_column_mapping_are_applied(node: Shell, worker: Worker, mode: str) -> None:
    path, view = node.directory / f"mapped_{mode}", View(node, f"mapped_{mode}")
    table = worker.create("delta_protocol.MappedTable", str(path), mode)
    table.append(payments(range(6)), "a b")
    table.append(payments(range(6, 9)), None)
    table.set_deleted(0, [1, 3])
    table.checkpoint()
    table.set_deleted(1, [0], inline=True)
    view.push(str(path))
    assert len(table.rows()) == 6
    assert view.rows() == as_stored(table.rows())

    view.add_source(str(path))
    assert_status(node, view.name, rows=6)
    table.set_deleted(0, [3, 4])
    assert_equal(view, table.rows())
    assert_status(node, view.name, rows=8, deleted=1, corrected=0)
    table.rename({"items": "fee"})
    assert_equal(view, table.rows())


def test_follow_mode_writes_only_changes_and_keeps_the_past(node: Shell, worker: Worker) -> None:
    now = datetime.now(timezone.utc)
    recent = {"event_time": now - timedelta(minutes=10)}
    path, view = node.directory / "followed", View(node, "followed")
    table = create(worker, path, payments(range(20), **recent))
    loaded = table.version()
    view.add_source(str(path))
    assert_status(node, view.name, rows=20)

    # Copy-on-write moves all 20 rows. One changes its amount, one its partition and one its entity.
    changed = payments([0], amount=1000.0, **recent) + payments([1], shop="s2", **recent)
    table.update(changed + payments([2], card_id="c3", **recent))
    assert_equal(view, table.rows())
    assert_status(node, view.name, rows=24, corrected=2, deleted=1)
    updated = datetime.now(timezone.utc)

    table.restore(loaded)
    assert_equal(view, table.rows())
    table.delete([5])
    assert_equal(view, table.rows())
    deleted = datetime.now(timezone.utc)
    table.append(payments([5], **recent))
    table.compact()
    assert_equal(view, table.rows())
    assert_status(node, view.name, rows=30, corrected=4, deleted=3, trouble="")
    times = [now - timedelta(minutes=5), updated, deleted, datetime.now(timezone.utc)]
    assert [total(view, at) for at in times] == [200, 1190, 190, 200]


def test_follow_mode_holds_a_mass_deletion_and_rereads_a_changed_declaration(
    node: Shell, worker: Worker
) -> None:
    at = datetime.now(timezone.utc) - timedelta(minutes=10)
    path, view = node.directory / "reviewed", View(node, "reviewed")
    table = create(worker, path, payments(range(20), event_time=at))
    view.add_source(str(path))
    assert_status(node, view.name, rows=20)
    view.add_source(str(path), rename={"amount": "fee", "items": "amount"}, delete_percent_max=20)
    node.wait_for("covey source list", f"covey source reread {view.name}")
    assert total(view, at + timedelta(seconds=1)) == 200
    node.run(f"covey source reread {view.name}")
    assert total(view, at + timedelta(seconds=1)) == sum(range(20))

    table.delete([0, 1, 2, 3, 4])
    node.wait_for(f"covey source show {view.name}", "would delete 5 of the 20 rows")
    assert len(view.rows()) == 20
    node.run(f"covey source approve {view.name}")
    assert converge(lambda: len(view.rows()), 15) == 15


def test_follow_mode_identifies_rows_by_the_join_key(node: Shell, worker: Worker) -> None:
    path, view = node.directory / "cards", View(node, "cards", event_key="card_id")
    table = create(worker, path, payments(range(4)))
    view.add_source(str(path))
    assert_equal(view, table.rows())
    table.update(payments([0], amount=1000.0))
    table.delete([1, 2])
    table.append(payments([6]))
    assert_equal(view, table.rows())
    assert [row["payment_id"] for row in view.rows()] == [0, 3, 6]


def test_follow_mode_reports_duplicates_and_invalid_rows(node: Shell, worker: Worker) -> None:
    path, view = node.directory / "flawed", View(node, "flawed")
    table = create(worker, path, payments(range(4)))
    view.add_source(str(path))
    assert_status(node, view.name, rows=4)
    unique = table.version()
    later = payments([0], amount=20.0, event_time=START + timedelta(minutes=1))
    table.append(later)
    assert_equal(view, later + payments([1, 2, 3]))
    node.wait_for(f"covey source show {view.name}", "repeat the entity and event key")
    table.restore(unique)
    assert_equal(view, payments(range(4)))
    assert_status(node, view.name, trouble="")

    table.merge(payments([1], amount=None) + payments([7], card_id=None))
    assert_equal(view, payments([0, 2, 3]))
    table.update(payments([3], amount=30.0))
    assert_equal(view, payments([0, 2]) + payments([3], amount=30.0))
    assert_status(node, view.name, refused=2)
    letters = node.json(f"covey feature dead-letters {view.name}")
    assert [".parquet" in letter["position"] for letter in letters] == [True, True]

    table.rename_column("amount", "price")
    node.wait_for(f"covey source show {view.name}", "requires column `amount`")
    assert len(view.rows()) == 3


def test_fix_to_the_source_stores_rejected_rows_and_deletes_their_dead_letters(
    node: Shell, worker: Worker
) -> None:
    path, view = node.directory / "fixed", View(node, "fixed")
    fixable, unfixable = payments([1], amount=None, items=5), payments([2], amount=None, items=None)
    create(worker, path, payments([0], amount=1.0, items=1) + fixable + unfixable)
    view.add_source(str(path))
    assert_status(node, view.name, rows=1, refused=2)
    view.add_source(str(path), rename={"items": "amount"})
    assert converge(lambda: [row["amount"] for row in view.rows()], [1.0, 5.0]) == [1.0, 5.0]
    assert converge(lambda: len(node.json(f"covey feature dead-letters {view.name}")), 1) == 1


def test_fix_to_the_table_deletes_only_the_dead_letter_of_the_fixed_row(node: Shell, worker: Worker) -> None:
    path, view = node.directory / "repaired", View(node, "repaired")
    table = create(worker, path, payments([0]) + payments([1, 2], amount=None))
    view.add_source(str(path))
    assert_status(node, view.name, rows=1, refused=2)
    table.update(payments([1], amount=30.0))
    assert_equal(view, payments([0]) + payments([1], amount=30.0))
    assert converge(lambda: len(node.json(f"covey feature dead-letters {view.name}")), 1) == 1


def test_follow_mode_recovers_without_history(shell: Shell, worker: Worker) -> None:
    path = shell.directory / "table"
    table = create(worker, path, payments(range(10)))
    shell.run("covey init --data-dir n1 --groups 2")
    start(shell)
    view = View(shell, "payments")
    view.add_source(str(path))
    assert_status(shell, view.name, rows=10)
    shell.run("covey backup create backups")

    shell.kill(0)
    table.delete([0, 1])
    table.clean_up()
    start(shell)
    assert_equal(view, table.rows())
    assert_status(shell, view.name, rows=12, deleted=2, corrected=0)

    shell.kill(1)
    for number in range(2, 8):
        table.add_to_amounts([number], 1.0)
    for version in range(table.version() - 1):
        (path / "_delta_log" / f"{version:020}.json").unlink()
    start(shell)
    assert_equal(view, table.rows())
    assert_status(shell, view.name, rows=18, deleted=2, corrected=6)

    shell.kill(2)
    shell.run("rm -r n1 && covey restore backups --data-dir n1")
    start(shell)
    assert_equal(view, table.rows())

    path.rename(shell.directory / "dropped")
    shell.wait_for("covey source list", "No such file")
    assert len(view.rows()) == 8
    assert_equal(view, create(worker, path, payments(range(8, 12))).rows())


def test_append_mode_skips_compaction_and_reports_other_changes(node: Shell, worker: Worker) -> None:
    def stored() -> int:
        return int(node.json("covey sql 'select count(*) as n from history.appended'")[0]["n"])

    path = node.directory / "appended"
    table = create(worker, path, payments(range(4)))
    declare_plain(node, "appended")
    assert_status(node, "appended", rows=4)
    # Equal rows in two files count once. Reading the file that holds both would store the second.
    table.append(payments([0]))
    table.compact()
    table.append(payments(range(4, 8)))
    table.compact()
    table.append(payments([8]))
    assert_status(node, "appended", rows=10, unapplied_changes=0, trouble="")
    assert stored() == 9

    table.delete([1])
    shown = assert_status(node, "appended", rows=10, unapplied_changes=1)
    assert f"DELETE in version {table.version()}" in shown["trouble"]
    assert "mode: follow" in shown["trouble"]
    assert stored() == 9

    partition = node.run(f"covey feature push appended --file {path}/shop=s0", code=1)
    assert "is inside the Delta table" in partition
    (path / "_delta_log").rename(node.directory / "log")
    node.wait_for("covey source show appended", "there is no Delta or Iceberg table")
    assert stored() == 9


def test_directory_has_partition_values_and_reports_what_it_skips(node: Shell) -> None:
    draft = node.directory / "draft"
    partition = draft / "card_id=c1" / "event_time=2026-01-01 08%3A30%3A00"
    (partition / "shop=a%2Fb").mkdir(parents=True)
    (partition / "shop=__HIVE_DEFAULT_PARTITION__").mkdir()
    pq.write_table(pa.table({"amount": [1.0]}), partition / "shop=a%2Fb" / "000000_0")
    (partition / "shop=__HIVE_DEFAULT_PARTITION__" / "part.csv").write_text("amount,note\n2,a\nmany,b\n")
    (draft / "part-0.orc").write_bytes(b"ORC")
    (draft / "README").write_text("Payments by card and time.\n")
    (draft / "_SUCCESS").touch()
    shutil.move(draft, node.directory / "hive")
    declare_plain(node, "hive")
    shown = assert_status(node, "hive", rows=2, refused=1, skipped_files=2, failed_parts=0)
    assert sorted(part["name"] for part in shown["parts"]) == ["README", "part-0.orc"]
    rows = node.json("covey sql 'select card_id, event_time, shop from history.hive order by amount'")
    assert rows == [
        {"card_id": "c1", "event_time": "2026-01-01 08:30:00", "shop": it} for it in ("a/b", None)
    ]
    (letter,) = node.json("covey feature dead-letters hive")
    assert "part.csv" in letter["position"]
    assert "line 3" in letter["position"]


def test_file_that_decodes_to_more_than_the_memory_budget_is_read(node: Shell) -> None:
    count, path = 1_200, node.directory / "large"
    shops = pa.DictionaryArray.from_arrays([0] * count, ["x" * 60_000])
    cards = [f"c{number}" for number in range(count)]
    rows = pa.table({"card_id": cards, "event_time": [START] * count, "amount": [1.0] * count, "shop": shops})
    path.mkdir()
    pq.write_table(rows, path / "0.parquet", store_schema=False, compression="zstd")
    declare_plain(node, "large")
    assert_status(node, "large", rows=count, trouble="")

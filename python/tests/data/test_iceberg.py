"""Iceberg tables that pyiceberg writes are read as the specification says."""

from __future__ import annotations

import gzip
import json
import re
import shutil
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pytest
from support import launcher
from support.lake_tables import python
from support.lakehouse.view import View, as_stored, converge
from support.lakehouse.worker import Remote, Row, Worker
from support.launcher import start_cluster_in
from support.manual import Shell
from support.scenarios.iceberg_rows import payments


@dataclass
class Lake:
    """A node that may read the warehouse and its REST catalog."""

    shell: Shell
    worker: Worker
    warehouse: Path
    catalog: Remote

    def create(self, name: str, properties: dict[str, str] | None = None) -> Remote:
        return self.worker.create("iceberg_table.IcebergTable", str(self.warehouse), name, properties)


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lake]:
    shell = Shell(tmp_path_factory.mktemp("iceberg"))
    warehouse = shell.directory / "warehouse"
    warehouse.mkdir()
    with closing(Worker(python())) as worker, shell:
        catalog = worker.create("rest_catalog.Catalog", str(warehouse))
        url = catalog.url()
        connections = {
            "token": [{"address": url, "token": "static-token"}],
            "oauth": [{"address": url, "client_id": "reader", "client_secret": "hunter2"}],
            "expired": [{"address": url, "client_id": "reader", "client_secret": "hunter3"}],
        }
        shell.write("connections.yaml", json.dumps(connections))
        options = f"--allow-source {warehouse} --allow-source {url} --connections connections.yaml"
        start_cluster_in(shell, 1, "--groups 2", options)
        yield Lake(shell, worker, warehouse, catalog)


@pytest.fixture
def view(lake: Lake, request: pytest.FixtureRequest) -> View:
    return View(lake.shell, f"view{request.session.items.index(request.node)}")


@pytest.fixture
def table(lake: Lake, view: View) -> Remote:
    return lake.create(f"shop.{view.name}")


def assert_pushes(view: View, address: str, rows: list[Row], options: str = "") -> None:
    view.push(address, f"--replace {options}")
    assert view.rows() == as_stored(rows)


def assert_follows(view: View, rows: list[Row]) -> None:
    assert converge(view.rows, as_stored(rows)) == as_stored(rows), view.source()


def assert_stops(view: View, reason: str) -> None:
    assert converge(lambda: reason in view.source()["trouble"], expected=True), view.source()
    assert "hunter" not in json.dumps(view.source())


@pytest.mark.parametrize("properties", [{"format-version": "1"}, {"write.avro.compression-codec": "zstd"}])
def test_push_reads_the_main_branch_of_a_table_and_of_its_copy(
    lake: Lake, view: View, properties: dict[str, str], tmp_path: Path
) -> None:
    table = lake.create(f"shop.{view.name}", properties)
    table.append(payments(range(10)))
    table.delete([0, 1])
    table.partition_by("shop")
    table.partition_by("event_time", "day")
    table.append(payments(range(10, 20)))
    table.create_branch("audit")
    table.append(payments(range(20, 30)), "audit")
    assert_pushes(view, table.location(), payments(range(2, 20)))
    shutil.move(table.location(), tmp_path / "copy")
    assert_pushes(view, str(tmp_path / "copy"), payments(range(2, 20)))


def test_columns_are_matched_by_field_id(view: View, table: Remote) -> None:
    table.add_column("fee")
    table.add_column("place", {"type": "struct", "fields": [{"id": 1, "name": "town", "type": "string"}]})
    table.append(payments(range(3), fee=1.0, place={"town": "Oslo"}))
    table.drop_column("fee")
    table.add_column("fee")
    table.widen_column("items")
    table.rename_column("shop", "store")
    table.rename_column("place.town", "city")
    table.append(payments([3], fee=2.0, items=2**40, store="new", place={"city": "Rome"}))
    expected = [*payments(range(3)), *payments([3], fee=2.0, items=2**40, shop="new")]
    assert as_stored(row | {"shop": row["store"]} for row in table.rows()) == as_stored(expected)
    assert_pushes(view, table.location(), expected, "--rename store=shop")
    cities = [row | {"shop": "Oslo" if row["payment_id"] < 3 else "Rome"} for row in expected]
    assert_pushes(view, table.location(), cities, "--rename place.city=shop")


def test_file_without_field_ids_is_read_through_the_name_mapping(
    lake: Lake, view: View, table: Remote
) -> None:
    table.rename_column("shop", "store")
    table.import_file(payments(range(3), store="old"), str(lake.warehouse / "imported.parquet"))
    table.rename_column("store", "shop")
    assert as_stored(table.rows()) == as_stored(payments(range(3), shop="old"))
    assert_pushes(view, table.location(), table.rows())


def test_identity_partition_values_fill_the_columns_that_files_lack(view: View, table: Remote) -> None:
    columns = ["card_id", "event_time", "shop", "items"]
    # Its name is not a valid Avro name.
    table.add_column("größe", "string")
    for column in [*columns, "größe"]:
        table.partition_by(column)
    table.append(payments(range(6)))
    table.remove_from_files(columns)
    assert_pushes(view, table.location(), payments(range(6)))


def test_position_deletes_vectors_and_defaults_match_pyiceberg(view: View, table: Remote) -> None:
    table.partition_by("shop")
    table.append(payments(range(10)))
    table.append(payments(range(10, 20)))
    table.delete_positions([0, 3, 4, 12])
    assert len(table.rows()) == 16
    assert_pushes(view, table.location(), table.rows())
    table.delete_with_vectors([0, 3, 4, 12, 6, 19])
    upgraded = table.as_version_3({"name": "fee", "type": "double", "initial-default": 0.5})
    expected = payments(set(range(20)) - {0, 3, 4, 12, 6, 19}, fee=0.5)
    assert as_stored(table.rows(upgraded)) == as_stored(expected)
    assert_pushes(view, table.location(), expected)

    (puffin,) = Path(table.location()).rglob("*.puffin")
    content = bytearray(puffin.read_bytes())
    content[30] ^= 1
    puffin.write_bytes(content)
    assert "deletion vector has an invalid checksum" in view.push(table.location(), code=1)


def test_equality_deletes_apply_to_older_files_of_their_partition(view: View, table: Remote) -> None:
    table.append(payments(range(6)))
    table.partition_by("card_id")
    table.append(payments(range(6, 18)))
    view.add_source(table.location())
    assert_follows(view, payments(range(18)))
    # An upsert: the row in the same commit stays.
    table.delete_equal([{"payment_id": 8}], "c0", payments([8], amount=80.0))
    # Rows 1 and 10 are in other partitions.
    table.delete_equal([{"payment_id": n} for n in (1, 9, 10)], "c1")
    table.widen_column("items")
    # For all partitions: null equals null, and both columns must match.
    table.delete_equal([{"shop": None, "items": 1}])
    table.append(payments([23]))
    kept = {*range(18), 23} - {8, 9, 5, 11, 17}
    assert_follows(view, [*payments(kept), *payments([8], amount=80.0)])
    # They still apply after their column is dropped.
    table.drop_column("items")
    copy = View(view.shell, f"{view.name}_copy")
    assert_pushes(
        copy, table.location(), [*payments(kept, items=None), *payments([8], amount=80.0, items=None)]
    )
    view.remove_source()


def test_compaction_is_not_read(view: View, table: Remote) -> None:
    table.append(payments(range(5)))
    table.append(payments(range(5, 10)))
    view.add_source(table.location())
    assert_follows(view, payments(range(10)))
    # Reading these files would fail.
    table.relabel_files({"file_path": f"{table.location()}/data/missing.parquet"})
    table.append(payments([10]))
    assert_follows(view, payments(range(11)))
    view.remove_source()


def test_recreated_table_needs_its_metadata_file(lake: Lake, view: View, table: Remote) -> None:
    for first in range(3):
        table.append(payments([first], amount=999.0))
    table.drop()
    recreated = lake.create(f"shop.{view.name}")
    recreated.append(payments(range(5)))
    error = view.push(recreated.location(), code=1)
    assert re.search(r"is ambiguous.*another table.*\.metadata\.json.*`catalog`", error, re.DOTALL), error
    assert view.rows() == []
    assert_pushes(view, recreated.metadata_file(), payments(range(5)))


def test_stale_version_hint_leads_to_gzipped_metadata(view: View, table: Remote) -> None:
    metadata = Path(table.location(), "metadata")
    for version in (1, 2):
        table.append(payments([version]))
        content = gzip.compress(Path(table.metadata_file()).read_bytes())
        (metadata / f"v{version}.gz.metadata.json").write_bytes(content)
    table.append(payments([3]))
    (metadata / "version-hint.text").write_text("1")
    assert "may be stale" in view.shell.run(f"covey feature push {view.name} --file {table.location()} 2>&1")
    assert_pushes(view, table.location(), payments([1, 2]))


def test_source_follows_a_lagging_version_hint_with_a_warning(view: View, table: Remote) -> None:
    table.append(payments([1]))
    hint = Path(table.location(), "metadata/version-hint.text")
    hint.write_text(Path(table.metadata_file()).name)
    view.add_source(table.location())
    assert_follows(view, payments([1]))
    table.append(payments([2]))
    view.shell.wait_for("covey source list --output json", "may be stale")
    published = hint.with_suffix(".new")
    published.write_text(Path(table.metadata_file()).name)
    table.append(payments([3]))
    published.replace(hint)
    assert_follows(view, payments([1, 2]))
    assert not view.source()["trouble"]
    hint.unlink()
    assert_follows(view, payments([1, 2, 3]))
    launcher.wait_for(view.source, lambda it: "may be stale" not in str(it))
    view.remove_source()


def test_metadata_path_is_followed_and_never_read_as_plain_files(lake: Lake, view: View) -> None:
    inside, outside = lake.create(f"shop.{view.name}"), lake.warehouse / "logs"
    inside.append(payments(range(5)))
    inside.set_property("write.metadata.path", f"file://{inside.location()}/log")
    inside.delete([0])
    assert_pushes(view, inside.location(), payments(range(1, 5)))

    table = lake.create(f"shop.{view.name}_outside", {"write.metadata.path": f"file://{outside}"})
    table.append(payments(range(5)))
    table.delete([1])
    assert "data file of an Iceberg table" in view.push(table.location(), code=1)
    assert_pushes(view, str(outside), payments([0, 2, 3, 4]))


def test_data_path_must_be_allowed_for_a_source(lake: Lake, view: View, tmp_path: Path) -> None:
    table = lake.create(f"shop.{view.name}", {"write.data.path": f"file://{lake.warehouse}/files"})
    table.append(payments(range(5)))
    view.add_source(table.location())
    assert_follows(view, payments(range(5)))
    table.set_property("write.data.path", f"file://{tmp_path}")
    table.append(payments([5]))
    assert_stops(view, "is not a file within")
    assert view.rows() == as_stored(payments(range(5)))
    view.remove_source()
    assert_pushes(view, table.location(), payments(range(6)))


def test_unsupported_features_are_rejected_by_name(view: View, table: Remote) -> None:
    table.append(payments(range(3)))
    table.relabel_files({"file_format": "ORC"})
    assert "uses ORC data files" in view.push(table.location(), code=1)
    table.relabel_files({"file_format": "PARQUET", "key_metadata": b"key"})
    assert "uses encryption" in view.push(table.location(), code=1)
    future = Path(table.as_version_3())
    future.write_text(json.dumps(json.loads(future.read_text()) | {"format-version": 4}))
    assert "uses format version 4" in view.push(table.location(), code=1)


def test_catalog_is_polled_conditionally_and_resolves_a_recreated_table(lake: Lake, view: View) -> None:
    catalog, name = lake.catalog, f"sales.north west.{view.name}"
    table = lake.create(name)
    table.append(payments(range(5)))
    for login in ({"token": "static-token"}, {"credential": "reader:hunter2"}):
        assert as_stored(catalog.rows(name, login)) == as_stored(payments(range(5)))
    options = {"url": catalog.url(), "table": name, "warehouse": "main", "connection": "oauth"}
    view.add_source(str(lake.warehouse), catalog=options)
    assert_follows(view, payments(range(5)))
    unchanged = catalog.responses(304)
    assert converge(lambda: catalog.responses(304) > unchanged, expected=True)

    catalog.revoke_issued_tokens()
    table.delete([0])
    assert_follows(view, payments(range(1, 5)))
    table.drop()
    assert_stops(view, "404")
    lake.create(name).append(payments(range(3, 7), amount=1.0))
    view.add_source(str(lake.warehouse), catalog=options | {"connection": "token"})
    assert_follows(view, payments(range(3, 7), amount=1.0))
    view.remove_source()


def test_catalog_errors_stop_the_source(lake: Lake, view: View, table: Remote) -> None:
    table.append(payments(range(3)))
    url, elsewhere = lake.catalog.url(), lake.warehouse / "elsewhere"
    elsewhere.mkdir()
    options = {"url": url, "table": f"shop.{view.name}", "warehouse": "main", "connection": "token"}
    assert "--allow-source" in view.add_source(str(elsewhere), code=1, catalog=options | {"url": f"{url}2"})
    for change, reason in [
        ({"connection": "expired"}, "invalid_client"),
        ({"url": f"{url}/moved"}, "302"),
        ({}, "which is not within"),
    ]:
        view.add_source(str(elsewhere), catalog=options | change)
        assert_stops(view, reason)
    assert view.rows() == []
    view.remove_source()

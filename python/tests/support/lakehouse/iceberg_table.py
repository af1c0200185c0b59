"""An Iceberg table in pyiceberg's SQL catalog."""

from __future__ import annotations

import json
import uuid
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.expressions import In
from pyiceberg.io.pyarrow import ArrowScan, schema_to_pyarrow
from pyiceberg.table import StaticTable
from pyiceberg.transforms import parse_transform
from pyiceberg.types import IcebergType, LongType

from . import iceberg_commits as commits
from .iceberg_commits import DATA, EQUALITY_DELETES, File, local
from .schema import PAYMENTS
from .worker import Row


def open_catalog(warehouse: str) -> SqlCatalog:
    return SqlCatalog("lake", uri=f"sqlite:///{warehouse}/catalog.db", warehouse=f"file://{warehouse}")


class IcebergTable:
    def __init__(self, warehouse: str, name: str, properties: Mapping[str, str] | None = None) -> None:
        catalog = open_catalog(warehouse)
        catalog.create_namespace_if_not_exists(name.rpartition(".")[0])
        self._table = catalog.create_table(name, PAYMENTS, properties=dict(properties or {}))

    def location(self) -> str:
        return str(local(self._table.location()))

    def metadata_file(self) -> str:
        return str(local(self._table.metadata_location))

    def data_files(self) -> list[str]:
        return [str(local(file["file_path"])) for file in self._files(DATA)]

    def columns(self) -> list[str]:
        return list(self._table.schema().column_names)

    def rows(self, metadata_file: str | None = None) -> list[Row]:
        """The rows according to pyiceberg, which does not read equality deletes."""
        table = StaticTable.from_metadata(metadata_file) if metadata_file else self._table
        return list(table.scan().to_arrow().to_pylist())

    def version(self) -> int:
        return int(self._table.current_snapshot().snapshot_id)

    def append(self, rows: Sequence[Row], branch: str = "main") -> None:
        self._table.append(self._arrow(rows), branch=branch)

    def update(self, rows: Sequence[Row]) -> None:
        self._table.overwrite(self._arrow(rows), In("payment_id", [row["payment_id"] for row in rows]))

    def merge(self, rows: Sequence[Row]) -> None:
        self._table.upsert(self._arrow(rows), ["payment_id"])

    def overwrite(self, rows: Sequence[Row]) -> None:
        self._table.overwrite(self._arrow(rows))

    def delete(self, ids: Collection[int]) -> None:
        self._table.delete(In("payment_id", ids))

    def restore(self, version: int) -> None:
        self._table.manage_snapshots().set_current_snapshot(snapshot_id=version).commit()

    def compact(self) -> None:
        """Rewrites each partition as one file without deletes, as Spark's `rewrite_data_files` does."""
        scan, files = self._table.scan(), {file["file_path"]: file for file in self._files(DATA)}
        partitions: dict[tuple[int, Any], list[Any]] = {}
        for task in scan.plan_files():
            partitions.setdefault((task.file.spec_id, task.file.partition), []).append(task)
        reader = ArrowScan(self._table.metadata, self._table.io, scan.projection(), scan.row_filter)
        compacted = [
            self._data_file(reader.to_table(tasks).to_pylist(), files[tasks[0].file.file_path])
            for tasks in partitions.values()
        ]
        commits.commit(self._table, "replace", [file for file in compacted if file["record_count"]])

    def clean_up(self) -> None:
        """Expires all snapshots but the current one."""
        ids = [each.snapshot_id for each in self._table.snapshots() if each.snapshot_id != self.version()]
        self._table.maintenance.expire_snapshots().by_ids(ids).commit()

    def add_column(self, name: str, kind: str | Row = "double") -> None:
        with self._table.update_schema() as schema:
            schema.add_column(tuple(name.split(".")), IcebergType.model_validate(kind))

    def drop_column(self, name: str) -> None:
        with self._table.update_schema() as schema:
            schema.delete_column(name)

    def rename_column(self, name: str, new_name: str) -> None:
        with self._table.update_schema() as schema:
            schema.rename_column(name, new_name)

    def widen_column(self, name: str) -> None:
        with self._table.update_schema() as schema:
            schema.update_column(name, LongType())

    def partition_by(self, column: str, transform: str = "identity") -> None:
        with self._table.update_spec() as spec:
            spec.add_field(column, parse_transform(transform))

    def create_branch(self, name: str) -> None:
        self._table.manage_snapshots().create_branch(self.version(), name).commit()

    def set_property(self, name: str, value: str) -> None:
        self._table.transaction().set_properties({name: value}).commit_transaction()

    def drop(self) -> None:
        self._table.catalog.drop_table(self._table.name())

    def import_file(self, rows: Sequence[Row], path: str) -> None:
        """Adds a Parquet file without field ids, as a migration does."""
        pq.write_table(self._arrow(rows), path)
        self._table.add_files([f"file://{path}"])

    def remove_from_files(self, columns: Sequence[str]) -> None:
        """Removes columns from the data files, as in a migrated Hive table."""
        for path in self.data_files():
            pq.write_table(pq.ParquetFile(path).read().drop_columns(list(columns)), path)

    def relabel_files(self, fields: Row) -> None:
        """Changes manifest fields of all data files."""
        commits.commit(self._table, "replace", [file | fields for file in commits.live_files(self._table)])

    def delete_positions(self, ids: Collection[int]) -> None:
        """Deletes rows with one position delete file per partition."""
        partitions: dict[tuple[int, Any], list[tuple[File, list[int]]]] = {}
        for file, positions in self._positions(ids):
            partitions.setdefault((file["spec_id"], file["partition"]), []).append((file, positions))
        deletes = [
            commits.position_deletes(self._table, {file["file_path"]: at for file, at in group}, group[0][0])
            for group in partitions.values()
        ]
        commits.commit(self._table, "delete", [*commits.live_files(self._table), *deletes])

    def delete_with_vectors(self, ids: Collection[int]) -> None:
        """Adds deletion vectors. `ids` must include the rows that are already deleted."""
        vectors = commits.deletion_vectors(self._table, self._positions(ids))
        kept = [file for file in commits.live_files(self._table) if file["file_format"] != "PUFFIN"]
        commits.commit(self._table, "delete", [*kept, *vectors])

    def delete_equal(self, keys: Sequence[Row], partition: Any = None, rows: Sequence[Row] = ()) -> None:
        """Commits an equality delete file for one partition value or for all, and new rows."""
        like = next((file for file in self._files(DATA) if [partition] == list(file["partition"])), None)
        like = None if partition is None else like
        columns = self._table.schema().select(*keys[0])
        keys_table = pa.Table.from_pylist(list(keys), schema_to_pyarrow(columns))
        deletes = commits.parquet_file(self._table, EQUALITY_DELETES, keys_table, like)
        leaves = [columns.find_field(name) for name in columns.column_names]
        deletes["equality_ids"] = [each.field_id for each in leaves if each.field_type.is_primitive]
        added = [self._data_file(rows, like)] if rows else []
        commits.commit(self._table, "overwrite", [*commits.live_files(self._table), deletes, *added])

    def as_version_3(self, new_column: Row | None = None) -> str:
        """Writes the next metadata file in format version 3, which pyiceberg only reads. Returns its path."""
        current = local(self._table.metadata_location)
        metadata = json.loads(current.read_text()) | {"format-version": 3, "next-row-id": 0}
        metadata["metadata-log"].append(
            {"metadata-file": self._table.metadata_location, "timestamp-ms": metadata["last-updated-ms"]}
        )
        if new_column:
            metadata["last-column-id"] += 1
            field = {"id": metadata["last-column-id"], "required": False} | new_column
            schema_id = metadata["current-schema-id"] = len(metadata["schemas"])
            fields = [*self._table.schema().model_dump(mode="json")["fields"], field]
            metadata["schemas"].append({"type": "struct", "schema-id": schema_id, "fields": fields})
        path = current.with_name(f"{int(current.name[:5]) + 1:05}-{uuid.uuid4()}.metadata.json")
        path.write_text(json.dumps(metadata))
        return str(path)

    def _arrow(self, rows: Sequence[Row]) -> pa.Table:
        return pa.Table.from_pylist(
            list(rows), schema_to_pyarrow(self._table.schema(), include_field_ids=False)
        )

    def _data_file(self, rows: Sequence[Row], like: File | None) -> File:
        with_ids = pa.Table.from_pylist(list(rows), schema_to_pyarrow(self._table.schema()))
        return commits.parquet_file(self._table, DATA, with_ids, like)

    def _files(self, content: int) -> list[File]:
        return [file for file in commits.live_files(self._table) if file["content"] == content]

    def _positions(self, ids: Collection[int]) -> list[tuple[File, list[int]]]:
        found = []
        for file in self._files(DATA):
            column = pq.ParquetFile(local(file["file_path"])).read(["payment_id"])["payment_id"].to_pylist()
            found.append((file, [at for at, each in enumerate(column) if each in ids]))
        return [(file, positions) for file, positions in found if positions]

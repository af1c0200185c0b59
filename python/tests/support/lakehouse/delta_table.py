"""A Delta table written by `deltalake`, with the operations of `IcebergTable` that the property test uses."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import deltalake
import pyarrow as pa

from .schema import PAYMENTS
from .worker import Row

_SAME_PAYMENT = {"predicate": "old.payment_id = new.payment_id", "source_alias": "new", "target_alias": "old"}


class DeltaTable:
    def __init__(self, directory: str, partition_by: Sequence[str]) -> None:
        checkpoints = {"delta.checkpointInterval": "5"}
        self._directory, self._partition_by = directory, list(partition_by) or None
        deltalake.DeltaTable.create(
            directory, PAYMENTS, partition_by=self._partition_by, configuration=checkpoints
        )

    def location(self) -> str:
        return self._directory

    def columns(self) -> list[str]:
        return list(self._schema().names)

    def rows(self) -> list[Row]:
        return list(pa.table(self._open().scan().read_all()).to_pylist())

    def version(self) -> int:
        return int(self._open().version())

    def append(self, rows: Sequence[Row]) -> None:
        deltalake.write_deltalake(self._directory, self._arrow(rows), mode="append")

    def update(self, rows: Sequence[Row]) -> None:
        self._open().merge(self._arrow(rows), **_SAME_PAYMENT).when_matched_update_all().execute()

    def add_to_amounts(self, ids: Collection[int], amount: float) -> None:
        self._open().update({"amount": f"amount + {amount}"}, predicate=_among(ids))

    def merge(self, rows: Sequence[Row]) -> None:
        merge = self._open().merge(self._arrow(rows), **_SAME_PAYMENT)
        merge.when_matched_update_all().when_not_matched_insert_all().execute()

    def overwrite(self, rows: Sequence[Row]) -> None:
        deltalake.write_deltalake(self._directory, self._arrow(rows), mode="overwrite")

    def delete(self, ids: Collection[int]) -> None:
        self._open().delete(_among(ids))

    def restore(self, version: int) -> None:
        self._open().restore(version)

    def compact(self) -> None:
        self._open().optimize.compact()

    def clean_up(self) -> None:
        """Deletes the data files that the current version does not use."""
        self._open().vacuum(retention_hours=0, dry_run=False, enforce_retention_duration=False)

    def add_column(self, name: str, kind: str = "double") -> None:
        self._open().alter.add_columns(deltalake.Field(name, kind))

    def drop_column(self, name: str) -> None:
        self._rewrite(self._arrow(self.rows()).drop_columns([name]))

    def rename_column(self, name: str, new_name: str) -> None:
        self._rewrite(self._arrow(self.rows()).rename_columns({name: new_name}))

    def widen_column(self, name: str) -> None:
        schema = self._schema()
        wider = schema.set(schema.get_field_index(name), pa.field(name, pa.int64()))
        self._rewrite(self._arrow(self.rows()).cast(wider))

    def _rewrite(self, rows: pa.Table) -> None:
        """Without column mapping, Delta changes a column by rewriting the table."""
        deltalake.write_deltalake(
            self._directory, rows, mode="overwrite", schema_mode="overwrite", partition_by=self._partition_by
        )

    def _open(self) -> deltalake.DeltaTable:
        return deltalake.DeltaTable(self._directory)

    def _schema(self) -> pa.Schema:
        return pa.schema(self._open().schema().to_arrow())

    def _arrow(self, rows: Sequence[Row]) -> pa.Table:
        return pa.Table.from_pylist(list(rows), self._schema())


def _among(ids: Collection[int]) -> str:
    return f"payment_id in ({', '.join(map(str, ids))})"

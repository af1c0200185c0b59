"""Writes a Delta table of accounts according to the protocol, so that no Delta library is needed."""

from __future__ import annotations

import json
import shutil
import uuid
from datetime import datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from .reference import Account


class DeltaTable:
    """Each account has its own file, and a commit replaces the files of the changed ones."""

    def __init__(self, directory: Path, account_key: str, shop_key: str, event_time: datetime) -> None:
        self.directory, self._event_time = directory, event_time
        self._types = {account_key: "long", shop_key: "long", "credit": "long", "event_time": "timestamp"}

    def create(self, rows: dict[int, Account]) -> None:
        """Replaces any table at this location by one with another ID."""
        staging, dropped = (
            self.directory.with_name(f"{self.directory.name}-{each}") for each in ("new", "old")
        )
        (staging / "_delta_log").mkdir(parents=True)
        fields = [
            {"name": name, "type": kind, "nullable": True, "metadata": {}}
            for name, kind in self._types.items()
        ]
        metadata = {
            "id": str(uuid.uuid4()),
            "format": {"provider": "parquet", "options": {}},
            "schemaString": json.dumps({"type": "struct", "fields": fields}),
            "partitionColumns": [],
            "configuration": {},
        }
        protocol = {"minReaderVersion": 1, "minWriterVersion": 2}
        added = [self._add(staging, *each) for each in rows.items()]
        _commit(staging, [{"protocol": protocol}, {"metaData": metadata}, *added])
        if self.directory.exists():
            self.directory.rename(dropped)
        staging.rename(self.directory)
        shutil.rmtree(dropped, ignore_errors=True)

    def change(self, old: dict[int, Account], new: dict[int, Account]) -> None:
        removed = [
            {"remove": _file(self.directory / _name(*each)) | {"extendedFileMetadata": True}}
            for each in sorted(old.items() - new.items())
        ]
        added = [self._add(self.directory, *each) for each in sorted(new.items() - old.items())]
        _commit(self.directory, removed + added)

    def _add(self, directory: Path, key: int, account: Account) -> dict[str, Any]:
        path, values = directory / _name(key, account), (key, *account, self._event_time)
        pq.write_table(pa.Table.from_pylist([dict(zip(self._types, values, strict=True))]), path)
        return {"add": _file(path) | {"modificationTime": 0}}


def _name(key: int, account: Account) -> str:
    return f"{key}-{account.credit}.parquet"


def _file(path: Path) -> dict[str, Any]:
    return {"path": path.name, "size": path.stat().st_size, "partitionValues": {}, "dataChange": True}


def _commit(directory: Path, actions: list[dict[str, Any]]) -> None:
    log, pending = directory / "_delta_log", directory / "_pending"
    pending.write_text("".join(f"{json.dumps(each)}\n" for each in actions))
    pending.rename(log / f"{len(list(log.iterdir())):020}.json")

"""A Delta table with deletion vectors and column mapping, written according to the protocol.

`deltalake` reads these features but does not write them, so it serves as the reference reader.
"""

from __future__ import annotations

import json
import struct
import uuid
import zlib
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import deltalake
import pyarrow as pa
import pyarrow.parquet as pq

from .schema import PAYMENTS
from .worker import Row

_TYPES = {"card_id": "string", "payment_id": "long", "event_time": "timestamp", "amount": "double"}
_Z85 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#"
_BITMAP_MAGIC, _ROARING_COOKIE = 1681511377, 12346


class MappedTable:
    """It is partitioned by `shop`. Files have other column names than the table."""

    def __init__(self, directory: str, mode: str) -> None:
        self._directory, self._mode, self._id = Path(directory), mode, str(uuid.uuid4())
        self._names = {name: name for name in PAYMENTS.names}
        self._files: list[dict[str, Any]] = []
        self._version = 0
        (self._directory / "_delta_log").mkdir(parents=True)
        features = ["columnMapping", "deletionVectors"]
        versions = {"minReaderVersion": 3, "minWriterVersion": 7}
        protocol = versions | {"readerFeatures": features, "writerFeatures": features}
        self._commit({"protocol": protocol}, self._metadata())

    def rows(self) -> list[Row]:
        return list(pa.table(deltalake.DeltaTable(self._directory).scan().read_all()).to_pylist())

    def append(self, rows: Sequence[Row], shop: str | None) -> None:
        table = pa.Table.from_pylist(list(rows), PAYMENTS).drop_columns(["shop"])
        fields = [
            pa.field(_physical(field.name), field.type, metadata={"PARQUET:field_id": str(_id(field.name))})
            for field in table.schema
        ]
        path = self._directory / f"{uuid.uuid4()}.parquet"
        pq.write_table(pa.table(table.columns, pa.schema(fields)), path)
        file = {"path": path.name, "size": path.stat().st_size, "modificationTime": 0, "dataChange": True}
        statistics = json.dumps({"numRecords": len(rows)})
        self._files.append(file | {"partitionValues": {_physical("shop"): shop}, "stats": statistics})
        self._commit({"add": self._files[-1]})

    def set_deleted(self, file: int, positions: Collection[int], *, inline: bool = False) -> None:
        """Replaces the deletion vector of a file."""
        old = self._files[file]
        new = {name: value for name, value in old.items() if name != "deletionVector"}
        if positions:
            new["deletionVector"] = self._vector(_bitmap(positions), inline) | {"cardinality": len(positions)}
        self._files[file] = new
        self._commit({"remove": old | {"extendedFileMetadata": True}}, {"add": new})

    def rename(self, names: dict[str, str]) -> None:
        """Gives columns new names, by their original names."""
        self._names |= names
        self._commit(self._metadata())

    def checkpoint(self) -> None:
        deltalake.DeltaTable(self._directory).create_checkpoint()

    def _vector(self, bitmap: bytes, inline: bool) -> dict[str, Any]:
        if inline:
            return {"storageType": "i", "pathOrInlineDv": _z85(bitmap), "sizeInBytes": len(bitmap)}
        name = uuid.uuid4()
        content = struct.pack(">BI", 1, len(bitmap)) + bitmap + struct.pack(">I", zlib.crc32(bitmap))
        (self._directory / f"deletion_vector_{name}.bin").write_bytes(content)
        return {
            "storageType": "u",
            "pathOrInlineDv": _z85(name.bytes),
            "offset": 1,
            "sizeInBytes": len(bitmap),
        }

    def _metadata(self) -> dict[str, Any]:
        fields = [
            {
                "name": name,
                "type": (_TYPES | {"shop": "string", "items": "integer"})[original],
                "nullable": True,
                "metadata": {
                    "delta.columnMapping.id": _id(original),
                    "delta.columnMapping.physicalName": _physical(original),
                },
            }
            for original, name in self._names.items()
        ]
        configuration = {
            "delta.columnMapping.mode": self._mode,
            "delta.columnMapping.maxColumnId": str(len(fields)),
            "delta.enableDeletionVectors": "true",
        }
        metadata = {
            "id": self._id,
            "format": {"provider": "parquet", "options": {}},
            "schemaString": json.dumps({"type": "struct", "fields": fields}),
            "partitionColumns": [self._names["shop"]],
            "configuration": configuration,
        }
        return {"metaData": metadata}

    def _commit(self, *actions: dict[str, Any]) -> None:
        draft = self._directory / "_delta_log" / ".draft"
        draft.write_text("".join(f"{json.dumps(action)}\n" for action in actions))
        draft.rename(draft.with_name(f"{self._version:020}.json"))
        self._version += 1


def _id(name: str) -> int:
    return int(PAYMENTS.get_field_index(name)) + 1


def _physical(name: str) -> str:
    return f"col-{_id(name)}"


def _bitmap(positions: Collection[int]) -> bytes:
    """A 64-bit Roaring bitmap with one array container, which holds up to 4,096 positions below 65,536."""
    header = struct.pack("<IQI", _BITMAP_MAGIC, 1, 0)
    container = struct.pack("<IIHHI", _ROARING_COOKIE, 1, 0, len(positions) - 1, 16)
    return header + container + struct.pack(f"<{len(positions)}H", *sorted(positions))


def _z85(data: bytes) -> str:
    words = struct.iter_unpack(">I", data + bytes(-len(data) % 4))
    return "".join(_Z85[word // 85**power % 85] for (word,) in words for power in range(4, -1, -1))

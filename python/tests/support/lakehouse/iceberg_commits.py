"""Iceberg commits that pyiceberg cannot make: delete files, deletion vectors and `replace` snapshots."""

from __future__ import annotations

import json
import struct
import uuid
import zlib
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg import manifest
from pyiceberg.avro.file import AvroOutputFile
from pyiceberg.table import Table
from pyiceberg.table.snapshots import Operation, Snapshot, Summary
from pyiceberg.table.update import AddSnapshotUpdate, SetSnapshotRefUpdate
from pyiceberg.typedef import Record
from pyroaring import BitMap64

DATA, POSITION_DELETES, EQUALITY_DELETES = 0, 1, 2
_EXISTING, _ADDED = 0, 1
# Its manifest fields are a superset of the earlier ones.
_VERSION = 3
_POSITIONS = pa.schema(
    [
        pa.field("file_path", pa.string(), nullable=False, metadata={"PARQUET:field_id": "2147483546"}),
        pa.field("pos", pa.int64(), nullable=False, metadata={"PARQUET:field_id": "2147483545"}),
    ]
)

# The fields of a manifest entry's `data_file`, with `spec_id` and, once committed, `sequence_number`.
File = dict[str, Any]


def local(location: str) -> Path:
    return Path(location.removeprefix("file://"))


def live_files(table: Table) -> list[File]:
    """The data and delete files of the current snapshot."""
    fields = [field.name for field in manifest.DATA_FILE_TYPE[_VERSION].fields]
    files = []
    for listed in table.current_snapshot().manifests(table.io) if table.current_snapshot() else []:
        schema = manifest.MANIFEST_ENTRY_SCHEMAS[_VERSION]
        with manifest.AvroFile(table.io.new_input(listed.manifest_path), schema) as entries:
            for status, _, sequence_number, _, file in entries:
                if status in (_EXISTING, _ADDED):
                    inherited = listed.sequence_number if sequence_number is None else sequence_number
                    known = {"spec_id": listed.partition_spec_id, "sequence_number": inherited}
                    files.append({name: file[at] for at, name in enumerate(fields)} | known)
    return files


def parquet_file(table: Table, content: int, rows: pa.Table, like: File | None) -> File:
    """Writes a file into the partition of `like`, or by default with the first, unpartitioned spec."""
    location = _new_location(table, "parquet")
    pq.write_table(rows, local(location))
    return _describe(location, like) | {"content": content, "record_count": rows.num_rows}


def position_deletes(table: Table, positions: Mapping[str, Iterable[int]], like: File) -> File:
    rows = [{"file_path": path, "pos": at} for path in sorted(positions) for at in sorted(positions[path])]
    return parquet_file(table, POSITION_DELETES, pa.Table.from_pylist(rows, _POSITIONS), like)


def deletion_vectors(table: Table, positions: Iterable[tuple[File, Collection[int]]]) -> list[File]:
    """Writes one Puffin file with a vector per data file."""
    location, content, blobs, vectors = _new_location(table, "puffin"), b"PFA1", [], []
    for file, deleted in positions:
        body = bytes.fromhex("d1d33964") + BitMap64(deleted).serialize()
        blob = struct.pack(">I", len(body)) + body + struct.pack(">I", zlib.crc32(body))
        properties = {"referenced-data-file": file["file_path"], "cardinality": str(len(deleted))}
        blobs.append(
            {"type": "deletion-vector-v1", "fields": [], "snapshot-id": -1, "sequence-number": -1}
            | {"offset": len(content), "length": len(blob), "properties": properties}
        )
        vector = {"content": POSITION_DELETES, "file_format": "PUFFIN", "record_count": len(deleted)}
        vector |= {"content_offset": len(content), "content_size_in_bytes": len(blob)}
        vectors.append((file, vector | {"referenced_data_file": file["file_path"]}))
        content += blob
    footer = json.dumps({"blobs": blobs}).encode()
    local(location).write_bytes(content + b"PFA1" + footer + struct.pack("<II", len(footer), 0) + b"PFA1")
    return [_describe(location, file) | vector for file, vector in vectors]


def commit(table: Table, operation: str, files: Collection[File]) -> None:
    """Commits a snapshot that consists of these files. New files inherit its sequence number."""
    snapshot_id, number = table.metadata.new_snapshot_id(), table.metadata.next_sequence_number()
    parent = table.metadata.current_snapshot_id
    groups: dict[tuple[int, bool], list[File]] = {}
    for file in files:
        groups.setdefault((file["spec_id"], file["content"] != DATA), []).append(file)
    manifests = [_write_manifest(table, group, snapshot_id) for group in groups.values()]
    location = table.location_provider().new_metadata_location(f"snap-{snapshot_id}.avro")
    output = table.io.new_output(location)
    with manifest.write_manifest_list(2, output, snapshot_id, parent, number, "deflate") as writer:
        writer.add_manifests(manifests)
    totals = ("data-files", "delete-files", "records", "files-size", "position-deletes", "equality-deletes")
    snapshot = Snapshot(
        snapshot_id=snapshot_id,
        parent_snapshot_id=parent,
        sequence_number=number,
        manifest_list=location,
        summary=Summary(Operation(operation), **{f"total-{name}": "0" for name in totals}),
        schema_id=table.metadata.current_schema_id,
    )
    main = SetSnapshotRefUpdate(ref_name="main", type="branch", snapshot_id=snapshot_id)
    table.catalog.commit_table(table, (), (AddSnapshotUpdate(snapshot=snapshot), main))
    table.refresh()


def _new_location(table: Table, extension: str) -> str:
    location: str = table.location_provider().new_data_location(f"{uuid.uuid4()}.{extension}")
    local(location).parent.mkdir(parents=True, exist_ok=True)
    return location


def _describe(location: str, like: File | None) -> File:
    return {
        "file_path": location,
        "file_format": "PARQUET",
        "file_size_in_bytes": local(location).stat().st_size,
        "spec_id": like["spec_id"] if like else 0,
        "partition": like["partition"] if like else Record(),
    }


def _write_manifest(table: Table, files: list[File], snapshot_id: int) -> manifest.ManifestFile:
    spec, has_deletes = table.specs()[files[0]["spec_id"]], files[0]["content"] != DATA
    file_type = manifest.data_file_with_partition(spec.partition_type(table.schema()), _VERSION)
    schema = manifest.manifest_entry_schema_with_data_file(_VERSION, file_type)
    location = table.location_provider().new_metadata_location(f"{uuid.uuid4()}-m0.avro")
    header = {
        "schema": table.schema().model_dump_json(),
        "partition-spec": json.dumps(spec.model_dump(mode="json")["fields"]),
        "partition-spec-id": str(spec.spec_id),
        "format-version": "2",
        "content": "deletes" if has_deletes else "data",
    }
    with AvroOutputFile(table.io.new_output(location), schema, "manifest_entry", metadata=header) as writer:
        for file in files:
            number, fields = file.get("sequence_number"), [file.get(each.name) for each in file_type.fields]
            status = _ADDED if number is None else _EXISTING
            writer.write_block([Record(status, snapshot_id, number, number, Record(*fields))])
    counts = {"deleted_files_count": 0, "deleted_rows_count": 0}
    for name, is_existing in (("added", False), ("existing", True)):
        counted = [file["record_count"] for file in files if ("sequence_number" in file) == is_existing]
        counts |= {f"{name}_files_count": len(counted), f"{name}_rows_count": sum(counted)}
    numbers = [file["sequence_number"] for file in files if "sequence_number" in file]
    return manifest.ManifestFile.from_args(
        manifest_path=location,
        manifest_length=local(location).stat().st_size,
        partition_spec_id=spec.spec_id,
        content=int(has_deletes),
        sequence_number=manifest.UNASSIGNED_SEQ,
        min_sequence_number=min(numbers, default=manifest.UNASSIGNED_SEQ),
        added_snapshot_id=snapshot_id,
        **counts,
    )

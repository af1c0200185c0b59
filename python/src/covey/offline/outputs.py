"""Training sets and batch prediction results of any size: streamed, saved to a file or exported."""

from __future__ import annotations

import hashlib
import io
import os
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from ..calls.references import DatasetName, JobName
from ..errors import PermissionDeniedError, StateError, UnavailableError, warn
from ..presentation.records import Record
from ..registry import artifacts
from ..transport import api, effects
from ..transport.connection import Connection
from ..transport.effects import Plan
from ..wire import registry_pb2 as registry
from ..wire import training_pb2 as training
from . import datasets

if TYPE_CHECKING:
    import pyarrow.dataset as ds

    from ..transport.access import Access

# The size of every chunk of a stored file, except the last.
_CHUNK_BYTES = 1 << 20


def scan_dataset(name: DatasetName, version: int | None = None) -> Plan[ds.Dataset]:
    """Opens a training set as a `pyarrow.dataset.Dataset` that downloads only what is scanned.

    Each part file is one fragment. Scans block, also with the asyncio client.

    Args:
        name: The training set name.
        version: The version number. Defaults to the newest.
    """
    manifest = yield from datasets.readable(name, version)
    source = _Chunks((yield from effects.access()), partial(datasets.readable, name, manifest.version))
    return _open(source, _parts([manifest.artifact], manifest.parts))


def scan_predictions(job: JobName) -> Plan[ds.Dataset]:
    """Opens the result of a batch prediction like `scan_dataset`.

    Args:
        job: The ID of a batch prediction that has succeeded.
    """
    found = yield from _readable_job(job)
    source = _Chunks((yield from effects.access()), partial(_readable_job, job))
    return _open(source, _parts(found.output, found.parts))


def _readable_job(job: str) -> Plan[training.Job]:
    found = yield from effects.call(api.GET_JOB, training.GetJobRequest(id=job))
    if found.HasField("erased_at_micros"):
        raise StateError(f"the result of job `{job}` is erased", "run the batch prediction again")
    if found.output:
        return found
    if found.spec.HasField("batch") and found.state == training.JOB_STATE_SUCCEEDED:
        raise PermissionDeniedError(
            f"you may not read the result of job `{job}`: it has PII columns, or its training set is gone",
            "ask an admin for permission to read the PII columns",
        )
    raise StateError(f"job `{job}` has no result", "name a batch prediction that has succeeded")


def download_dataset(
    name: DatasetName, path: str | os.PathLike[str], version: int | None = None
) -> Plan[None]:
    """Saves a training set as one Parquet file, without holding it in memory.

    Args:
        name: The training set name.
        path: The file to write. It is replaced once the download is complete and verified.
        version: The version number. Defaults to the newest.
    """
    manifest = yield from datasets.readable(name, version)
    target = Path(path)
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".covey") as directory:
        unfinished = Path(directory, target.name)
        with unfinished.open("wb") as file:
            yield from artifacts.stream(manifest.artifact, file.write)
        unfinished.replace(target)


def export_dataset(
    name: DatasetName,
    location: str,
    version: int | None = None,
    *,
    table: str | None = None,
    connection: str | None = None,
    replace: bool = False,
) -> Plan[Record]:
    """Has a node write a training set's part files and `_manifest.json` to a directory or bucket.

    With `table`, it writes the rows to a database instead, once however often it is called.

    Returns `rows_written`, the `rows_deleted` by `replace`, and in `skipped` why nothing was written. A table
    that has received the rows before also causes a warning, because it may no longer have them.

    Args:
        name: The training set name.
        location: An empty or new `/path` or object store URL that `--allow-export` permits.
        version: The version number. Defaults to the newest.
        table: `TABLE` or `SCHEMA.TABLE`. `location` is then a database, such as `postgresql://host/name`.
        connection: The connection with the database's credentials.
        replace: Whether to replace the table's rows instead of appending.
    """
    target = _table(table, connection, replace=replace)
    request = registry.ExportOutputRequest(
        dataset=name, version=version or 0, location=location, table=target
    )
    return (yield from _export(request))


def export_predictions(
    job: JobName,
    location: str,
    *,
    table: str | None = None,
    connection: str | None = None,
    replace: bool = False,
) -> Plan[Record]:
    """Exports the result of a batch prediction like `export_dataset`.

    Args:
        job: The ID of a batch prediction that has succeeded.
        location: An empty or new `/path` or object store URL that `--allow-export` permits.
        table: `TABLE` or `SCHEMA.TABLE`. `location` is then a database, such as `postgresql://host/name`.
        connection: The connection with the database's credentials.
        replace: Whether to replace the table's rows instead of appending.
    """
    target = _table(table, connection, replace=replace)
    return (yield from _export(registry.ExportOutputRequest(job=job, location=location, table=target)))


def _table(name: str | None, connection: str | None, *, replace: bool) -> registry.ExportTable | None:
    if name is None and connection is None and not replace:
        return None
    return registry.ExportTable(name=name or "", connection=connection or "", replace=replace)


def _export(request: registry.ExportOutputRequest) -> Plan[Record]:
    messages: list[registry.ExportOutputProgress] = []
    yield from effects.watch(api.EXPORT_OUTPUT, request, messages.append)
    if not any(message.complete for message in messages):
        raise UnavailableError(f"the export to `{request.location}` ended early", "repeat it")
    last = messages[-1]
    # A node of an earlier release reports no rows and no reason.
    skipped = last.skipped or ("it was already exported to this table" if last.repeated else None)
    if last.repeated:
        warn(f"nothing was written: {skipped}")
    return Record(
        rows_written=last.rows_written if last.HasField("rows_written") else None,
        rows_deleted=last.rows_deleted if last.HasField("rows_deleted") else None,
        skipped=skipped,
    )


@dataclass(frozen=True)
class _Part:
    """A Parquet file. Its last chunk may end with padding."""

    size: int
    chunks: tuple[str, ...]


def _parts(files: Sequence[registry.Artifact], parts: Sequence[registry.OutputPart]) -> dict[str, _Part]:
    chunks = tuple(chunk for file in files for chunk in file.chunks)
    found = [_Part(part.bytes, chunks[part.first_chunk : part.first_chunk + part.chunks]) for part in parts]
    found = found or [_Part(sum(file.bytes for file in files), chunks)]
    return {f"part-{position:05}.parquet": part for position, part in enumerate(found)}


class _Chunks:
    """Downloads chunks from any reachable node. Its connections do not depend on the client's."""

    def __init__(self, access: Access, check_owner: Callable[[], Plan[object]]) -> None:
        self._access, self._check_owner = access, check_owner
        # Arrow's read-ahead continues after an error, and must not outlive the interpreter.
        self._erased: tuple[str, str] | None = None
        self._nodes = [Connection(replace(access, endpoints=(each,))) for each in access.endpoints]

    def __reduce__(self) -> tuple[Any, ...]:
        return _Chunks, (self._access, self._check_owner)

    def fetch(self, name: str, digests: Sequence[str]) -> list[bytes]:
        """Returns the verified chunks."""
        if self._erased:
            raise StateError(*self._erased)
        *others, last = nodes = self._nodes
        for position, node in enumerate(others):
            try:
                return node.run(self._fetch_or_explain(name, digests))
            except UnavailableError:  # noqa: PERF203 (failover)
                self._nodes = nodes[position + 1 :] + nodes[: position + 1]
        return last.run(self._fetch_or_explain(name, digests))

    def _fetch_or_explain(self, name: str, digests: Sequence[str]) -> Plan[list[bytes]]:
        try:
            return (yield from _fetch(name, digests))
        except (UnavailableError, PermissionDeniedError) as error:
            # Only a node that responds sets a code. The owner may have been erased or deleted meanwhile.
            if error.code:
                try:
                    yield from self._check_owner()
                except StateError as erased:
                    self._erased = (erased.reason, erased.next_step)
                    raise
            raise


def _fetch(name: str, digests: Sequence[str]) -> Plan[list[bytes]]:
    chunks: list[bytes] = []
    file = registry.Artifact(name=name, sha256=digests[0], chunks=digests)
    request = registry.DownloadArtifactRequest(artifact=file)
    yield from effects.watch(api.DOWNLOAD_ARTIFACT, request, lambda reply: chunks.append(reply.data))
    if [hashlib.sha256(chunk).hexdigest() for chunk in chunks] != list(digests):
        raise UnavailableError(f"`{name}` was only partially downloaded", "scan it again")
    return chunks


class _PartReader(io.RawIOBase):
    """Reads byte ranges of a part. It keeps the last chunk, in which the next column usually starts."""

    def __init__(self, source: _Chunks, name: str, part: _Part) -> None:
        super().__init__()
        self._source, self._name, self._part = source, name, part
        self._position = 0
        self._kept: dict[int, bytes] = {}

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._position = offset + (0, self._position, self._part.size)[whence]
        return self._position

    def read(self, size: int | None = -1) -> bytes:
        start = self._position
        end = self._part.size if size is None or size < 0 else min(start + size, self._part.size)
        if end <= start:
            return b""
        wanted = range(start // _CHUNK_BYTES, (end - 1) // _CHUNK_BYTES + 1)
        chunks = dict(self._kept)
        if missing := [index for index in wanted if index not in chunks]:
            fetched = self._source.fetch(self._name, [self._part.chunks[index] for index in missing])
            chunks.update(zip(missing, fetched, strict=True))
        self._position, self._kept = end, {wanted[-1]: chunks[wanted[-1]]}
        return b"".join(
            memoryview(chunks[index])[max(start - index * _CHUNK_BYTES, 0) : end - index * _CHUNK_BYTES]
            for index in wanted
        )


def _open(source: _Chunks, parts: dict[str, _Part]) -> ds.Dataset:
    # `pyarrow.dataset` is slow to import, and most programs do not need it.
    from . import read_only_files

    sizes = {name: part.size for name, part in parts.items()}
    return read_only_files.dataset(sizes, _Opener(source, parts))


@dataclass(frozen=True)
class _Opener:
    """Opens parts by name. Unlike a closure, it can be pickled for worker processes."""

    source: _Chunks
    parts: dict[str, _Part]

    def __call__(self, name: str) -> pa.NativeFile:
        return pa.PythonFile(_PartReader(self.source, name, self.parts[name]), mode="r")

"""Chunked artifact uploads and downloads."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator

from ..errors import InvalidError, UnavailableError
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import registry_pb2 as registry

_CHUNK_BYTES = 256 << 10
# The maximum artifact size.
_BYTES_MAX = 64 << 30
# The largest artifact that every release accepts.
_PART_BYTES = 1 << 30


def upload(name: str, data: bytes) -> Plan[registry.Artifact]:
    """Stores a file."""
    if len(data) > _BYTES_MAX:
        reason = f"`{name}` has {len(data)} bytes; the file size limit is {_BYTES_MAX} bytes"
        raise InvalidError(reason, "make it smaller, for example with fewer rows")
    # A name is printable ASCII without spaces.
    safe_name = "".join(letter if "!" <= letter <= "~" else "_" for letter in name)

    def chunks() -> Iterator[registry.UploadArtifactRequest]:
        for start in range(0, max(len(data), 1), _CHUNK_BYTES):
            yield registry.UploadArtifactRequest(
                name="" if start else safe_name, data=data[start : start + _CHUNK_BYTES]
            )

    return (yield from effects.send(api.UPLOAD_ARTIFACT, chunks()))


def upload_parts(name: str, data: bytes) -> Plan[list[registry.Artifact]]:
    """Uploads a file of any size, split into parts of 1 GiB."""
    parts = []
    for start in range(0, max(len(data), 1), _PART_BYTES):
        parts.append((yield from upload(name, data[start : start + _PART_BYTES])))  # noqa: PERF401 (it yields)
    return parts


def download(artifact: registry.Artifact) -> Plan[bytes]:
    """Downloads a file and verifies its hash."""
    chunks: list[bytes] = []
    yield from stream(artifact, chunks.append)
    return b"".join(chunks)


def stream(artifact: registry.Artifact, write: Callable[[bytes], object]) -> Plan[None]:
    """Passes each chunk of a file to `write`, and then verifies the file's hash."""
    digest = hashlib.sha256()

    def on_chunk(chunk: registry.DownloadArtifactReply) -> None:
        digest.update(chunk.data)
        write(chunk.data)

    request = registry.DownloadArtifactRequest(artifact=artifact)
    yield from effects.watch(api.DOWNLOAD_ARTIFACT, request, on_chunk)
    if digest.hexdigest() != artifact.sha256:
        raise UnavailableError(f"`{artifact.name}` was only partially downloaded", "fetch it again")

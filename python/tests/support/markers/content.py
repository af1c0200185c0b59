"""Finds markers in encoded content: Parquet, Arrow, compressed data and protobuf messages."""

from __future__ import annotations

import io
import re
import struct
from collections.abc import Container, Iterable, Iterator, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from google.protobuf.json_format import MessageToDict

from .marker import Marker, find

_PARQUET = b"PAR1"
_ARROW = b"\xff\xff\xff\xff"
_CODECS = {b"\x1f\x8b\x08": "gzip", b"\x28\xb5\x2f\xfd": "zstd", b"\x04\x22\x4d\x18": "lz4"}
# The forms of the names that `Sweep._remember_echoes` records.
_ECHO = re.compile(rb"zq1schemaxprojectqz[.-](?:new\d+|default\.zq0objectx[a-z0-9]*?qz)")


def markers_in(contents: Iterable[bytes], echoes: Container[bytes] = ()) -> set[Marker]:
    """The markers in the contents, except within `echoes`: whole names that the reader's project has sent."""

    def unless_echo(name: re.Match[bytes]) -> bytes:
        return b" " if name[0] in echoes else name[0]

    forms = (form for content in contents for form in _forms(content))
    return {marker for form in forms for marker in find(_ECHO.sub(unless_echo, form) if echoes else form)}


def _forms(content: bytes) -> Iterator[bytes]:
    """The content, and what it decodes to."""
    yield content
    if content.startswith(_PARQUET) and content.endswith(_PARQUET):
        yield repr(pq.read_table(io.BytesIO(content)).to_pydict()).encode()
    elif content.startswith(_ARROW):
        yield repr(pa.ipc.open_stream(content).read_all().to_pydict()).encode()
    for magic, codec in _CODECS.items():
        if content.startswith(magic):
            yield from _forms(pa.CompressedInputStream(pa.BufferReader(content), codec).read())


def embedded(messages: Sequence[Any]) -> tuple[list[bytes], list[dict[str, Any]]]:
    """The binary content in the messages of one response, and the manifests of the files that they name."""
    if messages and messages[0].DESCRIPTOR.name == "FlightData":
        return [b"".join(_frame(each.data_header) + each.data_body for each in messages)], []
    # The chunks of a streamed file.
    if messages and "data" in messages[0].DESCRIPTOR.fields_by_name:
        contents = [b"".join(each.data for each in messages)]
    else:
        contents = []
    files = []
    for name, value in (leaf for message in messages for leaf in _leaves(message)):
        if not isinstance(value, bytes):
            files.append(MessageToDict(value))
        elif name != "data":
            contents.append(value)
    return contents, files


def _frame(header: bytes) -> bytes:
    padded = header + bytes(-len(header) % 8)
    return _ARROW + struct.pack("<i", len(padded)) + padded if header else b""


def _leaves(message: Any) -> Iterator[tuple[str, Any]]:
    """The bytes fields and the downloadable artifacts in a message, with their field names."""
    if message.DESCRIPTOR.full_name == "covey.v1.Artifact":
        yield from [("", message)] if message.chunks else []
        return
    for field, value in message.ListFields():
        if field.type == field.TYPE_BYTES:
            yield from ((field.name, each) for each in ([value] if isinstance(value, bytes) else value))
        elif field.type == field.TYPE_MESSAGE:
            is_map = field.message_type.GetOptions().map_entry
            items = value.values() if is_map else [value] if hasattr(value, "ListFields") else value
            yield from (leaf for each in items if hasattr(each, "ListFields") for leaf in _leaves(each))

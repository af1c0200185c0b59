"""Decodes responses, and the files that they name, into values that can be compared."""

from __future__ import annotations

import gzip
import io
import json
import re
from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import zip_longest
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
from google.protobuf.json_format import MessageToDict

from support.markers.content import embedded
from support.markers.wire import Exchange, Fields

from . import variable
from .data import day, micros

# All event times are before this day, so a later time comes from a clock.
_PRESENT_MICROS, _PRESENT_DATE = micros(23), day(23).date().isoformat()
_TIME = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?")
# The ID of an expression's training job ends with a digest of a time, and a random number.
_JOB_SUFFIX = re.compile(r"(?<=-)[0-9a-f]{10}-[0-9a-f]{8}\b")
# A generated ID. Digests are compared, because they would confirm a guess.
_ID = re.compile(
    r"\b[0-9a-f]{32}\b|(?<=-build-)[0-9a-f]{16}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|"
    + _JOB_SUFFIX.pattern
)
_CHUNKS = {"FlightData", "DownloadArtifactReply", "ExportPredictionsReply"}


class Observer:
    """Decodes what one member receives."""

    def __init__(self, download: Callable[[Fields], Exchange], directory: Path) -> None:
        self._download = download
        self._addresses = re.compile(rf"{re.escape(str(directory))}|127\.0\.0\.1:\d+")
        self._files: dict[str, object] = {}

    def exchange(self, route: str, exchange: Exchange) -> Fields:
        messages = exchange.messages[-1:] if route in variable.PROGRESS else exchange.messages
        body: object
        if " " in route:
            body = self.content(exchange.received[0])
        elif messages and messages[0].DESCRIPTOR.name in _CHUNKS:
            body = self.content(embedded(messages)[0][0])
        elif messages and route in variable.JOB_CHANGES:
            body = {
                name: it for name, it in self._message(messages[0]).items() if name in variable.JOB_FIELDS
            }
        elif route == "covey.v1.Audit/ListAudit":
            # Time decides how records are ordered, and which repetitions are merged.
            records = (self._message(record) for page in messages for record in page.records)
            body = {repr(record): "recorded" for record in records}
        else:
            body = self._value(messages)
        return {"status": exchange.status, "error": self._text(exchange.error), "body": body}

    def content(self, content: bytes) -> object:
        if content.startswith(b"\x1f\x8b\x08"):
            return self.content(gzip.decompress(content))
        if content.startswith(b"PAR1"):
            return self._value(pq.ParquetFile(io.BytesIO(content)).read(use_threads=False).to_pydict())
        if content.startswith(b"\xff\xff\xff\xff"):
            return self._value(pa.ipc.open_stream(content).read_all().to_pydict())
        try:
            return self._value(json.loads(content))
        except ValueError:
            return self._text(content.decode("latin-1"))

    def _value(self, value: Any) -> object:
        if value is None or isinstance(value, int):
            return value
        if isinstance(value, float):
            # NaN must equal itself.
            return repr(value)
        if isinstance(value, str):
            return self._text(value)
        if isinstance(value, bytes):
            return self.content(value)
        if isinstance(value, datetime):
            return self._text(value.isoformat())
        if hasattr(value, "ListFields"):
            return self._message(value)
        if hasattr(value, "items"):
            return {key: self._value(each) for key, each in sorted(value.items()) if key not in variable.KEYS}
        # The machine's free space decides whether there is a finding about the disk, and its text.
        return [self._value(each) for each in value if getattr(each, "topic", None) != "disk"]

    def _message(self, message: Any) -> Fields:
        fields: Fields = {}
        for field, value in message.ListFields():
            name = f"{message.DESCRIPTOR.name}.{field.name}"
            if name in variable.FIELDS:
                continue
            is_time = field.name.endswith("_micros") and isinstance(value, int) and value >= _PRESENT_MICROS
            fields[name] = "(time)" if is_time else self._value(value)
            if name in variable.UNORDERED:
                fields[name].sort(key=repr)
        if message.DESCRIPTOR.full_name == "covey.v1.Artifact" and message.chunks:
            if message.sha256 not in self._files:
                self._files[message.sha256] = self.exchange("", self._download(MessageToDict(message)))
            fields["download"] = self._files[message.sha256]
        if message.DESCRIPTOR.name == "VersionSpec" and _JOB_SUFFIX.search(message.lineage.job):
            # The report names its job, so only its size and content can be compared.
            report = next(
                it for it in fields["VersionSpec.artifacts"] if it["Artifact.name"] == "report.json"
            )
            report |= {"Artifact.sha256": "(ID)", "Artifact.chunks": "(ID)"}
        return fields

    def _text(self, text: str) -> str:
        text = self._addresses.sub("(address)", text)
        return _ID.sub(
            "(ID)", _TIME.sub(lambda time: "(time)" if time[0] >= _PRESENT_DATE else time[0], text)
        )


def differences(first: object, second: object, path: str = "") -> Iterator[str]:
    """Describes each place in which two observations differ."""
    if first == second:
        return
    if isinstance(first, dict) and isinstance(second, dict):
        for key in first | second:
            yield from differences(first.get(key, ...), second.get(key, ...), f"{path}/{key}")
    elif isinstance(first, list) and isinstance(second, list):
        for index, (one, other) in enumerate(zip_longest(first, second, fillvalue=...)):
            yield from differences(one, other, f"{path}[{index}]")
    else:
        yield f"{path}: {first!r:.250} != {second!r:.250}"

"""Partition logs in Kafka's record batch format, laid out by the test."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from struct import pack

LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 8, 16, 32
PRODUCER_ID = 7
# 2026-01-01T01:00:00Z.
MILLIS = 1_767_229_200_000


@dataclass
class Record:
    value: bytes | None
    key: bytes | None = None
    headers: Sequence[tuple[bytes, bytes | None]] = ()


@dataclass
class Batch:
    first: int
    end: int
    millis: int
    data: bytes


@dataclass
class Partition:
    batches: list[Batch] = field(default_factory=list)
    # The first offset and the marker of each aborted transaction.
    aborted: list[tuple[int, int]] = field(default_factory=list)
    start: int = 0
    end: int = 0

    def add(
        self,
        records: Sequence[Record | None],
        attributes: int = 0,
        times: tuple[int, int] = (MILLIS, MILLIS),
    ) -> None:
        """Appends a batch with its first and its latest timestamp. Compaction has removed each `None`."""
        encoded = [_record(number, record) for number, record in enumerate(records) if record]
        producer = (PRODUCER_ID, 0) if attributes & TRANSACTIONAL else (-1, -1)
        body = pack(">hiqqqhii", attributes, len(records) - 1, *times, *producer, -1, len(encoded))
        body += b"".join(encoded)
        data = pack(">qiibI", self.end, len(body) + 9, 0, 2, _crc32c(body)) + body
        self.batches.append(Batch(self.end, self.end + len(records), times[1], data))
        self.end += len(records)

    def transaction(self, records: Sequence[Record], *, commit: bool) -> None:
        if not commit:
            self.aborted.append((self.end, self.end + len(records)))
        self.add(records, TRANSACTIONAL)
        self.add([Record(pack(">hi", 0, 0), pack(">hh", 0, commit))], TRANSACTIONAL | CONTROL)

    def offset_at(self, millis: int) -> int:
        """The response to ListOffsets, in which -2 means the start and -1 the end."""
        if millis < 0:
            return self.start if millis == -2 else self.end
        return next((batch.first for batch in self.batches if batch.millis >= millis), -1)


def _record(number: int, record: Record) -> bytes:
    headers = b"".join(_sized(name) + _sized(value) for name, value in record.headers)
    content = _sized(record.key) + _sized(record.value) + _varint(len(record.headers)) + headers
    return _sized(b"\0\0" + _varint(number) + content)


def _sized(data: bytes | None) -> bytes:
    return _varint(-1) if data is None else _varint(len(data)) + data


def _varint(number: int) -> bytes:
    zigzag, encoded = number << 1 ^ number >> 63, b""
    while zigzag > 127:
        encoded, zigzag = encoded + bytes([zigzag & 127 | 128]), zigzag >> 7
    return encoded + bytes([zigzag])


def _crc_entry(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


_CRC_TABLE = [_crc_entry(byte) for byte in range(256)]


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CRC_TABLE[crc & 255 ^ byte]
    return crc ^ 0xFFFFFFFF

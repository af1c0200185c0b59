"""A stand-in broker for what librdkafka's mock lacks: transactions, topic IDs, time lookups, TLS and SASL.

It only serves consumers, and has no group coordinator.
"""

from __future__ import annotations

import contextlib
import io
import socketserver
import ssl
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from struct import calcsize, pack, unpack
from typing import Any

from support.topics.log import PRODUCER_ID, Partition
from support.topics.sasl import MECHANISMS, Login

FETCH, LIST_OFFSETS, METADATA, HANDSHAKE, API_VERSIONS, AUTHENTICATE = 1, 2, 3, 17, 18, 36
_VERSIONS = {
    0: (3, 3),
    FETCH: (4, 4),
    LIST_OFFSETS: (1, 2),
    METADATA: (12, 12),
    HANDSHAKE: (0, 1),
    API_VERSIONS: (0, 3),
    AUTHENTICATE: (0, 0),
}
_OUT_OF_RANGE, _UNKNOWN_PARTITION, _AUTHENTICATION_FAILED = 1, 3, 58
_NOT_THROTTLED, _NO_TAGS = pack(">i", 0), b"\0"


@dataclass
class Topic:
    partitions: list[Partition]
    # Zero means that the broker gives none.
    id: int = 0


class Broker(socketserver.ThreadingTCPServer):
    """Serves `topics`, which may change at any time, on a free loopback port."""

    daemon_threads = True
    request_queue_size = 512

    def __init__(self, tls: ssl.SSLContext | None = None, *, requires_login: bool = False) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.tls, self.requires_login = tls, requires_login
        self.topics: dict[str, Topic] = {}
        self.connections = 0
        self.closing = threading.Event()
        self.port = self.server_address[1]
        self.address = f"127.0.0.1:{self.port}"
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def server_close(self) -> None:
        self.closing.set()
        self.shutdown()
        super().server_close()


class _Connection(socketserver.BaseRequestHandler):
    server: Broker

    def handle(self) -> None:
        self.server.connections += 1
        self._login: Login | None = None
        with contextlib.suppress(OSError):
            tls = self.server.tls
            with tls.wrap_socket(self.request, server_side=True) if tls else self.request as connection:
                stream = connection.makefile("rb")
                while size := stream.read(4):
                    self._body = io.BytesIO(stream.read(unpack(">i", size)[0]))
                    response = self._respond()
                    connection.sendall(pack(">i", len(response)) + response)

    def _respond(self) -> bytes:
        api, _, number = self._take("hhi")
        self._string()
        is_admitted = not self.server.requires_login or (self._login and self._login.is_complete)
        if api not in (API_VERSIONS, HANDSHAKE, AUTHENTICATE) and not is_admitted:
            raise ConnectionAbortedError
        handlers = {
            API_VERSIONS: self._api_versions,
            HANDSHAKE: self._handshake,
            AUTHENTICATE: self._authenticate,
            METADATA: self._metadata,
            LIST_OFFSETS: self._list_offsets,
            FETCH: self._fetch,
        }
        return pack(">i", number) + handlers[api]()

    def _api_versions(self) -> bytes:
        versions = [pack(">hhh", api, *bounds) + _NO_TAGS for api, bounds in _VERSIONS.items()]
        return pack(">h", 0) + _compact_array(versions) + _NOT_THROTTLED + _NO_TAGS

    def _handshake(self) -> bytes:
        self._login = Login(self._string())
        return pack(">h", 0) + _array([_string(name) for name in MECHANISMS])

    def _authenticate(self) -> bytes:
        assert self._login
        response = self._login.step(self._body.read(self._take("i")[0]))
        if response is None:
            return pack(">h", _AUTHENTICATION_FAILED) + _string("wrong credentials") + pack(">i", 0)
        return pack(">hhi", 0, -1, len(response)) + response

    def _metadata(self) -> bytes:
        names = []
        for _ in range(self._take("xB")[0] - 1):
            names.append(self._body.read(self._take("16xB")[0] - 1).decode())
            self._take("x")
        broker = pack(">i", 1) + _compact("127.0.0.1") + pack(">i", self.server.port) + b"\0" + _NO_TAGS
        cluster = _compact_array([broker]) + _compact("stand-in") + pack(">i", 1)
        topics = _compact_array([self._describe(name) for name in names])
        return _NO_TAGS + _NOT_THROTTLED + cluster + topics + _NO_TAGS

    def _describe(self, name: str) -> bytes:
        topic = self.server.topics.get(name, Topic([]))
        replicas = _compact_array([pack(">i", 1)])
        partitions = [
            pack(">hiii", 0, number, 1, -1) + replicas + replicas + _compact_array([]) + _NO_TAGS
            for number in range(len(topic.partitions))
        ]
        head = pack(">h", 0 if partitions else _UNKNOWN_PARTITION) + _compact(name)
        return head + topic.id.to_bytes(16, "big") + b"\0" + _compact_array(partitions) + pack(">ix", 0)

    def _list_offsets(self) -> bytes:
        def respond(partition: Partition | None) -> bytes:
            (millis,) = self._take("q")
            if partition is None:
                return pack(">hqq", _UNKNOWN_PARTITION, -1, -1)
            return pack(">hqq", 0, -1, partition.offset_at(millis))

        self._take("ib")
        return self._each_partition(respond)

    def _fetch(self) -> bytes:
        sizes = []

        def respond(partition: Partition | None) -> bytes:
            offset, _ = self._take("qi")
            if partition is None:
                return pack(">hqqii", _UNKNOWN_PARTITION, -1, -1, 0, 0)
            end = partition.end
            if not partition.start <= offset <= end:
                return pack(">hqqii", _OUT_OF_RANGE, -1, -1, 0, 0)
            data = b"".join(batch.data for batch in partition.batches if offset < batch.end <= end)
            sizes.append(len(data))
            firsts = [first for first, marker in partition.aborted if marker >= offset]
            aborted = _array([pack(">qq", PRODUCER_ID, first) for first in firsts])
            return pack(">hqq", 0, end, end) + aborted + pack(">i", len(data)) + data

        wait_millis = self._take("iiiib")[1]
        response = self._each_partition(respond)
        if not any(sizes):
            self.server.closing.wait(wait_millis / 1000)
        return response

    def _each_partition(self, respond: Callable[[Partition | None], bytes]) -> bytes:
        topics = []
        for _ in range(self._take("i")[0]):
            name, responses = self._string(), []
            partitions = dict(enumerate(self.server.topics.get(name, Topic([])).partitions))
            for _ in range(self._take("i")[0]):
                (number,) = self._take("i")
                responses.append(pack(">i", number) + respond(partitions.get(number)))
            topics.append(_string(name) + _array(responses))
        return _NOT_THROTTLED + _array(topics)

    def _take(self, layout: str) -> tuple[Any, ...]:
        return unpack(f">{layout}", self._body.read(calcsize(f">{layout}")))

    def _string(self) -> str:
        return self._body.read(max(self._take("h")[0], 0)).decode()


def _string(text: str) -> bytes:
    return pack(">h", len(text)) + text.encode()


def _array(items: Sequence[bytes]) -> bytes:
    return pack(">i", len(items)) + b"".join(items)


def _compact(text: str) -> bytes:
    return bytes([len(text) + 1]) + text.encode()


def _compact_array(items: Sequence[bytes]) -> bytes:
    return bytes([len(items) + 1]) + b"".join(items)

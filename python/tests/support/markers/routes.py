"""The product's routes, from gRPC server reflection and from the permission table."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import grpc
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

_ACCESS = Path(__file__).parents[4] / "proto" / "src" / "access"
_ROW = re.compile(r'\b(?:row|public|authenticated)\(\s*"([^"]+)"')
_RPC_WITH_RULES = re.compile(r"^  rpc (\w+)\([^;{]*{\n", re.MULTILINE)
# The field numbers of a reflection request, and of its response.
_FILE_NAME, _SYMBOL, _LIST = 3, 4, 7
_FILES, _SERVICES = 4, 6


def table() -> set[str]:
    """The rows of the permission table. An HTTP route may start with the only method that it applies to."""
    sources = [_ACCESS / "table.rs", *(_ACCESS / "table").rglob("*.rs")]
    rows = {row for source in sources for row in _ROW.findall(source.read_text())}
    for file in (_ACCESS.parents[1] / "proto").rglob("*.proto"):
        text = file.read_text()
        package = re.findall(r"^package (.*);", text, re.MULTILINE)[0]
        for service, body in re.findall(r"^service (\w+) {(.*?)^}", text, re.MULTILINE | re.DOTALL):
            rows |= {f"{package}.{service}/{method}" for method in _RPC_WITH_RULES.findall(body)}
    return rows


def reflect(channel: grpc.Channel) -> dict[str, Any]:
    """The descriptor of every gRPC method, by route."""
    pool = DescriptorPool()
    methods: dict[str, Any] = {}
    # Each version of the protocol lists only itself.
    for version in ("v1", "v1alpha"):
        reflection = _Reflection(channel, version, pool)
        for service in reflection.services():
            methods |= {f"{service.full_name}/{method.name}": method for method in service.methods}
    return methods


class _Reflection:
    """A reflection client. It encodes its few messages itself, because their descriptors come through it."""

    def __init__(self, channel: grpc.Channel, version: str, pool: DescriptorPool) -> None:
        path = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
        self._call: Any = channel.unary_stream(path)
        self._pool: Any = pool

    def services(self) -> list[Any]:
        names = [_field(each, 1)[0].decode() for each in self._query(_LIST, "*", _SERVICES)]
        for name in names:
            self._add(_SYMBOL, name)
        return [self._pool.FindServiceByName(name) for name in names]

    def _add(self, kind: int, name: str) -> None:
        try:
            (self._pool.FindServiceByName if kind == _SYMBOL else self._pool.FindFileByName)(name)
        except KeyError:
            file = FileDescriptorProto.FromString(self._query(kind, name, _FILES)[0])
            for dependency in file.dependency:
                self._add(_FILE_NAME, dependency)
            self._pool.Add(file)

    def _query(self, kind: int, name: str, result: int) -> list[bytes]:
        assert len(name) < 128, "its length must fit into one byte"
        request = bytes([kind << 3 | 2, len(name)]) + name.encode()
        response = next(self._call(request, timeout=60, wait_for_ready=True))
        return _field(_field(response, result)[0], 1)


def _field(message: bytes, number: int) -> list[bytes]:
    fields: Any = UnknownFieldSet(Empty.FromString(message))
    return [each.data for each in fields if each.field_number == number]

"""The package coexists with `covey.v1` stubs that an application has generated from another release."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

import covey
from covey.v1 import features_pb2

MESSAGES = """
from google.protobuf import descriptor_pool
from google.protobuf.internal import builder
DESCRIPTOR = descriptor_pool.Default().AddSerializedFile({descriptor!r})
builder.BuildMessageAndEnumDescriptors(DESCRIPTOR, globals())
builder.BuildTopDescriptorsAndMessages(DESCRIPTOR, "covey.v1.features_pb2", globals())
"""
SERVICE = """
from covey.v1 import features_pb2
class FeaturesStub:
    def __init__(self, channel):
        self.GetCatalog = channel.unary_unary(
            "/covey.v1.Features/GetCatalog",
            features_pb2.GetCatalogRequest.SerializeToString,
            features_pb2.Catalog.FromString,
        )
"""
PROGRAM = """
import sys
sys.path.insert(int(sys.argv[1]), "generated")
import grpc
from covey.v1 import features_pb2
from covey.v1.features_pb2_grpc import FeaturesStub
import covey

assert not hasattr(features_pb2, "Entity"), "the application's own messages are used"
with covey.connect(sys.argv[2]) as client:
    client.apply(covey.Entity(name="stub_user", join_keys={"id": "int64"}))
stub = FeaturesStub(grpc.insecure_channel(sys.argv[2].removeprefix("http://")))
assert b"stub_user" in stub.GetCatalog(features_pb2.GetCatalogRequest()).SerializeToString()
"""


@pytest.mark.parametrize("position", [0, 99], ids=["before_the_package", "after_the_package"])
@pytest.mark.parametrize("implementation", ["upb", "python"])
def test_own_stubs_and_the_client_work_in_one_process(
    client: covey.Client, tmp_path: Path, position: int, implementation: str
) -> None:
    # Same file and message names as the package's descriptor, but other content: one pool cannot hold both.
    descriptor = FileDescriptorProto(name="covey/v1/features.proto", package="covey.v1", syntax="proto3")
    for name in ("GetCatalogRequest", "Catalog"):
        descriptor.message_type.add(name=name)
    stubs = tmp_path / "generated" / "covey" / "v1"
    stubs.mkdir(parents=True)
    (stubs / "features_pb2.py").write_text(MESSAGES.format(descriptor=descriptor.SerializeToString()))
    (stubs / "features_pb2_grpc.py").write_text(SERVICE)
    endpoint = repr(client).removeprefix("Client(").removesuffix(")")
    environment = os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation}
    command = [sys.executable, "-c", PROGRAM, str(position), endpoint]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)


def test_without_own_stubs_the_client_uses_the_public_messages() -> None:
    assert isinstance(covey.Entity(name="user", join_keys={"id": "int64"}).wire(), features_pb2.Entity)

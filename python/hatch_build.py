"""Builds the package: the wire code from the .proto files, and the `covey` binary.

The program is the file that `COVEY_BINARY` names. Without it the wheel has the client alone and fits every
platform.
"""

from __future__ import annotations

import os
import sysconfig
import tempfile
from importlib.resources import files
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from grpc_tools import protoc
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PUBLIC_INIT = '''"""Generated API messages. Stubs that the application has generated take precedence."""

from .. import user_stubs

__path__ = [*user_stubs.directories(), *__path__]
'''
# These only define the server's access rules. Generated code omits them, so it registers no extensions.
OPTIONS = ("covey/v1/options.proto", "google/protobuf/descriptor.proto")
# The flights example is larger, and `covey demo` has its data.
EXAMPLES = ("quickstart", "fraud", "forecasting", "recommendations", "text")
ISOLATED_INIT = '"""Generated API messages in a separate descriptor pool; see `covey.wire`."""\n'


class PackageHook(BuildHookInterface[Any]):
    """The hook that `pyproject.toml` names."""

    PLUGIN_NAME = "custom"

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Generates the files that are not in the source tree."""
        root = Path(self.root)
        write_wire_code(root.parent / "proto" / "proto", root / "src")
        executable = os.environ.get("COVEY_BINARY")
        build_data["force_include"][str(root.parent / "LICENSE")] = "covey/LICENSE"
        build_data["force_include"].update(example_files(root.parent / "examples"))
        if not executable or version == "editable":
            return
        if not Path(executable).is_file():
            raise FileNotFoundError(f"COVEY_BINARY names `{executable}`, which is no file")
        build_data["tag"] = f"py3-none-{platform()}"
        build_data["pure_python"] = False
        build_data["shared_scripts"][executable] = "covey"


def example_files(examples: Path) -> dict[str, str]:
    """The paths in the wheel of the files that `covey.examples` copies."""
    files = (
        file
        for name in EXAMPLES
        for pattern in ("*.*", "data/*.*")
        for file in (examples / name).glob(pattern)
    )
    return {
        str(it): f"covey/example-files/{it.relative_to(examples).as_posix()}.example"
        for it in files
        if it.is_file()
    }


def platform() -> str:
    """This machine's platform tag, such as `linux_x86_64`.

    A `manylinux` tag would be false, because the binary may load the system's OpenSSL or RocksDB.
    """
    return sysconfig.get_platform().replace("-", "_").replace(".", "_")


def write_wire_code(protos: Path, target: Path) -> None:
    """Writes `covey/v1/*_pb2.py` and their type stubs."""
    sources = [str(path.relative_to(protos)) for path in sorted(protos.glob("covey/v1/*.proto"))]
    if not sources:
        raise FileNotFoundError(f"no .proto files in {protos}; build the package from a checkout of Covey")
    sources.remove(OPTIONS[0])
    with tempfile.TemporaryDirectory() as directory:
        descriptors = Path(directory) / "api.pb"
        write_descriptors(protos, sources, descriptors)
        run_protoc(
            f"--descriptor_set_in={descriptors}", f"--python_out={target}", f"--pyi_out={target}", *sources
        )
    public = target / "covey" / "v1"
    (public / "__init__.py").write_text(PUBLIC_INIT)
    isolated = target / "covey" / "_isolated"
    write_isolated_copy(public, isolated)
    write_descriptors(protos, ["inference/service.proto"], isolated / "inference.pb")


def write_descriptors(protos: Path, sources: list[str], target: Path) -> None:
    """Writes the descriptors of some files and of their imports, without custom options."""
    known = files("grpc_tools") / "_proto"
    run_protoc(f"-I{protos}", f"-I{known}", "--include_imports", f"--descriptor_set_out={target}", *sources)
    compiled = FileDescriptorSet.FromString(target.read_bytes())
    compiled.DiscardUnknownFields()
    kept = [file for file in compiled.file if file.name not in OPTIONS]
    for file in kept:
        file.dependency[:] = [name for name in file.dependency if name not in OPTIONS]
    target.write_bytes(FileDescriptorSet(file=kept).SerializeToString())


def run_protoc(*arguments: str) -> None:
    """Runs the compiler that `grpc_tools` bundles."""
    if protoc.main(["protoc", *arguments]) != 0:
        raise RuntimeError("protoc could not read the .proto files; its messages are above")


def write_isolated_copy(public: Path, target: Path) -> None:
    """Copies the generated modules, changed to import each other and to avoid the default descriptor pool."""
    target.mkdir(exist_ok=True)
    (target / "__init__.py").write_text(ISOLATED_INIT)
    for module in public.glob("*_pb2.py"):
        code = module.read_text().replace("from covey.v1 import ", "from . import ")
        for old, new in (
            ("DESCRIPTOR = _descriptor_pool.Default()", "from .. import pool\nDESCRIPTOR = pool.POOL"),
            (
                f"_builder.BuildTopDescriptorsAndMessages(DESCRIPTOR, 'covey.v1.{module.stem}'",
                "pool.define(DESCRIPTOR",
            ),
        ):
            if old not in code:
                raise RuntimeError(f"protoc did not generate `{old}` in {module}")
            code = code.replace(old, new)
        (target / module.name).write_text(code)


if __name__ == "__main__":
    here = Path(__file__).resolve().parent
    write_wire_code(here.parent / "proto" / "proto", here / "src")

"""Has a node read the client's files, and keeps their rows on disk until all are known to be valid."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa

from ..catalog.declared import arrow_type
from ..definitions import Column
from ..errors import InvalidError, PermissionDeniedError, StateError, UnsupportedError, warn
from ..transport import api, effects
from ..wire import features_pb2 as wire
from . import legacy, reading
from .declaring import run
from .pages import Pages, Spool
from .structs import flattened

if TYPE_CHECKING:
    from ..client import Client

_PART_BYTES = 256 << 10
# The suffixes of the codecs that nodes lack. Such a file is decompressed while it is sent.
_CODECS = {".bz2": "bz2", ".lz4": "lz4", ".zst": "zstd"}


@dataclass(frozen=True)
class Layout:
    """What is known about rows before they are read."""

    # The types that are not inferred.
    types: Mapping[str, str]
    # The columns that are inferred as integers or strings.
    keys: Sequence[str] = ()
    # The columns that identify a row together.
    unique: Sequence[str] = ()
    time: str | None = None
    file_options: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Input:
    """Rows with the types that they came with, or that a node has given them."""

    pages: Pages
    # The types that a Parquet file has for the columns in `Layout.types`.
    own_types: Mapping[str, str] = field(default_factory=dict)

    def own_type(self, name: str) -> pa.DataType:
        """The type of a column before a node has converted it."""
        if name in self.own_types:
            return arrow_type(Column(name, self.own_types[name]).wire())
        return self.pages.sample[name].type


def read(client: Client, rows: object, layout: Layout) -> Input:
    """Accepts any rows, or the path of a file or a directory."""
    if not isinstance(rows, (str, os.PathLike)):
        if layout.file_options:
            raise InvalidError("`file_options` is set, but `rows` is no path", "use `covey.with_conventions`")
        return Input(Pages.of(flattened(reading.to_table(rows), layout.types)))
    path = Path(rows).expanduser()
    try:
        return _read_on_node(client, path, layout)
    except OSError as error:
        next_step = "pass a Parquet, CSV, JSON or Excel file, a directory of them, or a data frame"
        raise InvalidError(f"rows: `{path}` cannot be read: {error}", next_step) from None
    except (UnsupportedError, PermissionDeniedError):
        # With authentication, older servers deny unknown calls.
        if layout.file_options:
            raise StateError("`file_options` needs release 0.5 on the nodes", "upgrade the cluster") from None
        return Input(Pages.of(legacy.read_rows(path, layout.types)))


def _read_on_node(client: Client, path: Path, layout: Layout) -> Input:
    files = _listed(path)
    options = wire.ReadFilesOptions(
        types=layout.types,
        keys=layout.keys,
        unique=layout.unique,
        required=[*layout.unique, *([] if layout.time is None else [layout.time])],
        row_time=layout.time,
        file_options={str(name): str(value) for name, value in layout.file_options.items()},
        bytes=sum(it.stat().st_size for it in files.values()),
    )
    spool = Spool()
    summary = wire.ReadFilesReply()

    def receive(reply: wire.ReadFilesReply) -> None:
        if reply.HasField("rows"):
            spool.add(reply.rows.arrow)
        else:
            summary.CopyFrom(reply)

    run(client, effects.exchange(api.READ_FILES, _requests(options, files), receive))
    for warning in summary.warnings:
        warn(warning)
    return Input(spool.pages(), dict(summary.own_types))


def _listed(path: Path) -> dict[str, Path]:
    """The files to send, by their names for the node. A writer's bookkeeping, such as `_SUCCESS`, is not."""
    if not path.is_dir():
        return {path.name: path}
    files = {}
    for directory, directories, names in os.walk(path, onerror=_fail, followlinks=True):
        directories[:] = sorted(filter(_is_data, directories))
        for name in sorted(filter(_is_data, names)):
            file = Path(directory, name)
            files[file.relative_to(path).as_posix()] = file
    if not files:
        raise InvalidError(f"rows: the directory `{path}` has no data files", "check the path")
    return files


def _is_data(name: str) -> bool:
    return not name.startswith((".", "_", "~$"))


def _fail(error: OSError) -> None:
    raise error


def _requests(options: wire.ReadFilesOptions, files: Mapping[str, Path]) -> Iterator[wire.ReadFilesRequest]:
    first: wire.ReadFilesOptions | None = options
    for name, file in files.items():
        codec = _CODECS.get(file.suffix.lower())
        shown = name.removesuffix(file.suffix) if codec else name
        yield wire.ReadFilesRequest(options=first, path=shown.encode(errors="replace").decode())
        first = None
        with file.open("rb") as raw:
            content = pa.CompressedInputStream(raw, codec) if codec else raw
            while data := content.read(_PART_BYTES):
                yield wire.ReadFilesRequest(data=data)

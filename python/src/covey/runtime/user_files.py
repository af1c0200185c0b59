"""Stores the files of the user's own packages with a version, which makes it self-contained."""

from __future__ import annotations

import contextlib
import functools
import io
import os
import pickle
import shutil
import sys
import tempfile
import threading
import zipfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import Any, BinaryIO

from ..errors import InvalidError

ARCHIVE = "python-files.zip"
_EXTRACTED = "covey-files"
_BYTES_MAX = 256 << 20
_CODE = (".py", ".pyc", ".so")
# Files of the operating system.
_SYSTEM = ("/dev", "/etc", "/proc", "/sys", "/usr")
# The files that each recording thread has opened.
_opened: dict[int, set[str]] = {}


@dataclass(frozen=True)
class UserFiles:
    """Files in the directories that the user's modules are imported from."""

    # The name in the archive of each file and of the directories above it, by absolute path.
    names: dict[str, str]

    def __bool__(self) -> bool:
        return bool(self.names)

    def reference(self, value: object) -> tuple[str, bool] | None:
        """The persistent ID of a string or path that names a stored file."""
        is_path = isinstance(value, PurePath)
        name = self.names.get(str(value)) if is_path or type(value) is str else None
        return None if name is None else (name, is_path)

    def archive(self) -> bytes:
        """A ZIP file with one directory for each that modules are imported from."""
        files = {name: Path(path) for path, name in self.names.items() if Path(path).is_file()}
        if (size := sum(file.stat().st_size for file in files.values())) > _BYTES_MAX:
            largest = max(files.values(), key=lambda file: file.stat().st_size)
            reason = (
                f"the files of the model's own packages have {size} bytes, and the largest is `{largest}`"
            )
            raise InvalidError(
                reason, f"the limit is {_BYTES_MAX}; move what the model does not need out of the package"
            )
        data = io.BytesIO()
        with zipfile.ZipFile(data, "w") as archive:
            for name, file in sorted(files.items()):
                archive.writestr(zipfile.ZipInfo(name), file.read_bytes(), zipfile.ZIP_DEFLATED)
        return data.getvalue()


def is_site(path: str) -> bool:
    """Whether an existing path belongs to the installed packages."""
    return bool({"site-packages", "dist-packages"} & set(Path(path).parts)) and Path(path).exists()


def find(modules: Iterable[str], opened: Iterable[Path]) -> UserFiles:
    """The whole packages of these modules, and the opened files in the directories that hold them."""
    found: dict[Path, set[Path]] = {}
    for top in (sys.modules[name] for name in {module.partition(".")[0] for module in modules}):
        for package in (Path(it).absolute() for it in getattr(top, "__path__", ())):
            found.setdefault(package.parent, set()).update(
                it for it in package.rglob("*") if it.is_file() and not _is_hidden(it.relative_to(package))
            )
        if not hasattr(top, "__path__"):
            file = Path(top.__file__ or "").absolute()
            found.setdefault(file.parent, set()).add(file)
    names: dict[str, str] = {}
    for number, (base, files) in enumerate(sorted(found.items())):
        for file in files | {
            it for it in opened if it.is_relative_to(base) and not _is_hidden(it.relative_to(base))
        }:
            for path in (file, *file.parents[: len(file.parents) - len(base.parents)]):
                name = (str(number) / path.relative_to(base)).as_posix()
                names |= {str(path): name, str(path.resolve()): name}
    return UserFiles(names)


def opened_by(call: Callable[[], object]) -> set[Path]:
    """The data files that a call reads through Python, except those of packages and of the system."""
    _install_hook()
    paths = _opened[threading.get_ident()] = set()
    try:
        call()
    finally:
        del _opened[threading.get_ident()]
    system = (*_SYSTEM, sys.prefix, sys.base_prefix)
    files = (Path(os.path.abspath(path)) for path in paths if not is_site(path))  # noqa: PTH100 (keeps links)
    return {
        it
        for it in files
        if it.is_file() and it.suffix not in _CODE and not any(map(it.is_relative_to, system))
    }


def unpickle(file: BinaryIO, directory: Path) -> Any:
    """Loads a model, with the files that are stored in its directory. This runs its code."""
    extracted = directory.absolute() / _EXTRACTED
    if (directory / ARCHIVE).exists():
        _extract(directory / ARCHIVE, extracted)
        sys.path += [str(base) for base in sorted(extracted.iterdir()) if str(base) not in sys.path]

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, pid: Any) -> Any:
            name, is_path = pid
            return extracted / name if is_path else str(extracted / name)

    return Unpickler(file).load()


def _extract(archive: Path, target: Path) -> None:
    """Several workers share the directory, so it appears at once."""
    if target.exists():
        return
    unfinished = Path(tempfile.mkdtemp(dir=target.parent))
    with zipfile.ZipFile(archive) as files:
        files.extractall(unfinished)
    # An error means that another worker was first.
    with contextlib.suppress(OSError):
        unfinished.rename(target)
    shutil.rmtree(unfinished, ignore_errors=True)


def _is_hidden(path: Path) -> bool:
    """Hidden files may hold credentials."""
    return any(part.startswith(".") or part == "__pycache__" for part in path.parts)


@functools.cache
def _install_hook() -> None:
    """An audit hook cannot be removed, so there is only one."""

    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and (paths := _opened.get(threading.get_ident())) is not None:
            path, _, flags = arguments
            if not isinstance(path, int) and not flags & (os.O_WRONLY | os.O_RDWR):
                paths.add(os.fsdecode(path))

    sys.addaudithook(on_event)

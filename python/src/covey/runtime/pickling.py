"""Pickles a model, and finds the packages that loading it requires."""

from __future__ import annotations

import dis
import functools
import importlib.metadata
import io
import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

import cloudpickle

from .. import _moved
from .user_files import UserFiles, is_site


@dataclass(frozen=True)
class Pickled:
    """A serialized object."""

    data: bytes
    # The top-level packages that it refers to.
    packages: set[str]
    # Whether it contains bytecode, which only the same minor version of Python can run.
    has_code: bool
    # The files of the user's own modules, if it refers to any.
    files: UserFiles | None = None


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file)
        self.modules: set[str] = set()
        self.has_code = False

    def reducer_override(self, obj: Any) -> Any:
        if isinstance(obj, CodeType):
            self.has_code = True
            self.modules |= {
                each.argval for each in dis.get_instructions(obj) if each.opname == "IMPORT_NAME"
            }
        elif isinstance(obj, ModuleType):
            self.modules.add(obj.__name__)
        else:
            self.modules.add(str((obj if isinstance(obj, (type, FunctionType)) else type(obj)).__module__))
        return super().reducer_override(obj)


class _RelocatingPickler(_Pickler):
    def __init__(self, file: io.BytesIO, files: UserFiles) -> None:
        super().__init__(file)
        self.persistent_id = files.reference


def dump(model: object, find_files: Callable[[set[str]], UserFiles | None] = lambda _: None) -> Pickled:
    """Pickles an object. Code from modules that no installer provides is included.

    `find_files` returns the files to store for those modules. Paths to them then refer to the stored copies.
    """
    registered: list[ModuleType] = []
    try:
        while True:
            file = io.BytesIO()
            pickler = _Pickler(file)
            pickler.dump(model)
            local = {name for name in pickler.modules if _is_local(name)}
            pending = local - cloudpickle.list_registry_pickle_by_value()
            if not pending:
                break
            for name in pending:
                cloudpickle.register_pickle_by_value(sys.modules[name])
                registered.append(sys.modules[name])
        files = find_files(local) if local or pickler.has_code else None
        if files:
            file = io.BytesIO()
            _RelocatingPickler(file, files).dump(model)
        packages = {name.partition(".")[0] for name in pickler.modules - local}
        return Pickled(file.getvalue(), packages, pickler.has_code, files)
    finally:
        for module in registered:
            cloudpickle.unregister_pickle_by_value(module)


def distributions(packages: Iterable[str]) -> list[importlib.metadata.Distribution]:
    """The installed distributions that provide these top-level packages."""
    wanted = frozenset(packages) - {"covey"}
    providers = _distributions(tuple(Path(path).stat().st_mtime for path in sys.path if is_site(path)))
    names = {name for package in wanted for name in providers.get(package, ())}
    return [importlib.metadata.distribution(name) for name in sorted(names)]


@functools.lru_cache(maxsize=1)
def _distributions(_modified: tuple[float, ...]) -> Mapping[str, list[str]]:
    """Scans the installed packages again whenever their directories have changed."""
    return importlib.metadata.packages_distributions()


def _is_local(name: str) -> bool:
    file = getattr(sys.modules.get(name), "__file__", None) or ""
    is_provided = name.partition(".")[0] in {*sys.stdlib_module_names, "covey", "__main__"}
    return file.endswith(".py") and not is_provided and not is_site(file)


if not TYPE_CHECKING:
    __getattr__ = _moved.function_lookup(__name__)

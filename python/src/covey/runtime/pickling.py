"""Pickles a model, and finds the packages that loading it requires."""

from __future__ import annotations

import dis
import functools
import importlib.metadata
import io
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

import cloudpickle


@dataclass(frozen=True)
class Pickled:
    """A serialized object."""

    data: bytes
    # The top-level packages that it refers to.
    packages: set[str]
    # Whether it contains bytecode, which only the same minor version of Python can run.
    has_code: bool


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


def dump(model: object) -> Pickled:
    """Pickles an object. Code from modules that no installer provides is included."""
    registered: list[ModuleType] = []
    try:
        while True:
            file = io.BytesIO()
            pickler = _Pickler(file)
            pickler.dump(model)
            local = {name for name in pickler.modules if _is_local(name)}
            pending = local - cloudpickle.list_registry_pickle_by_value()
            if not pending:
                packages = {name.partition(".")[0] for name in pickler.modules - local}
                return Pickled(file.getvalue(), packages, pickler.has_code)
            for name in pending:
                cloudpickle.register_pickle_by_value(sys.modules[name])
                registered.append(sys.modules[name])
    finally:
        for module in registered:
            cloudpickle.unregister_pickle_by_value(module)


def pins(packages: Iterable[str]) -> list[str]:
    """Requirements for the installed versions of these top-level packages."""
    wanted = frozenset(packages) - {"covey"}
    providers = _distributions(tuple(Path(path).stat().st_mtime for path in sys.path if _is_site(path)))
    names = {name for package in wanted for name in providers.get(package, ())}
    # Package indexes do not serve local versions such as 2.5.0+cpu.
    return [f"{name}=={importlib.metadata.version(name).partition('+')[0]}" for name in sorted(names)]


@functools.lru_cache(maxsize=1)
def _distributions(_modified: tuple[float, ...]) -> Mapping[str, list[str]]:
    """Scans the installed packages again whenever their directories have changed."""
    return importlib.metadata.packages_distributions()


def _is_site(path: str) -> bool:
    return bool({"site-packages", "dist-packages"} & set(Path(path).parts)) and Path(path).exists()


def _is_local(name: str) -> bool:
    file = getattr(sys.modules.get(name), "__file__", None) or ""
    is_provided = name.partition(".")[0] in {*sys.stdlib_module_names, "covey", "__main__"}
    return file.endswith(".py") and not is_provided and not _is_site(file)

"""Calls objects in a process that has `deltalake` and `pyiceberg`, so that they are imported only once."""

from __future__ import annotations

import functools
import importlib
import os
import pickle
import subprocess
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

Row = dict[str, Any]


class Remote:
    """An object in the worker. Arguments and results must be built-in values."""

    def __init__(self, call: Callable[..., Any]) -> None:
        self._call = call

    def __getattr__(self, method: str) -> Callable[..., Any]:
        return functools.partial(self._call, method)


class Worker:
    def __init__(self, python: Path) -> None:
        self._process = subprocess.Popen(
            [str(python), "-B", "-m", __name__],
            cwd=Path(__file__).parents[2],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def create(self, name: str, *arguments: Any, **options: Any) -> Remote:
        """Instantiates `module.Class` of this package."""
        return Remote(functools.partial(self._call, self._call(None, name, *arguments, **options)))

    def close(self) -> None:
        self._process.communicate()

    def _call(self, target: int | None, name: str, /, *arguments: Any, **options: Any) -> Any:
        assert self._process.stdin
        assert self._process.stdout
        pickle.dump((target, name, arguments, options), self._process.stdin)
        self._process.stdin.flush()
        result, error = pickle.load(self._process.stdout)  # noqa: S301 (our own process)
        assert not error, error
        return result


def _serve() -> None:
    # Libraries may print, so responses get their own descriptor.
    responses = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    objects: list[Any] = []
    while True:
        try:
            target, name, arguments, options = pickle.load(sys.stdin.buffer)  # noqa: S301 (our own process)
        except EOFError:
            return
        try:
            if target is None:
                module, kind = name.split(".")
                create = getattr(importlib.import_module(f"{__package__}.{module}"), kind)
                objects.append(create(*arguments, **options))
                response = (len(objects) - 1, "")
            else:
                response = (getattr(objects[target], name)(*arguments, **options), "")
        except Exception:
            response = (0, traceback.format_exc())
        pickle.dump(response, responses)
        responses.flush()


if __name__ == "__main__":
    _serve()

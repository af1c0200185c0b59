"""Lists the modules of a released package and their public names. Usage: released_names.py COMMIT.

Save the output in `tests/released/`, where the tests of released import paths read it.
"""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

_SOURCES = "python/src"


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=Path(__file__).parents[2], text=True)  # noqa: S603, S607


def _defined_names(source: str) -> Iterator[str]:
    """Yields the names that a module defines or lists in `__all__`."""
    for statement in ast.parse(source).body:
        match statement:
            case ast.Assign(targets=[ast.Name(id="__all__")]):
                yield from ast.literal_eval(statement.value)
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield statement.name
            case ast.Assign(targets=[target]) | ast.AnnAssign(target=target):
                yield from (each.id for each in ast.walk(target) if isinstance(each, ast.Name))


def _lines(commit: str) -> Iterator[str]:
    for file in _git("ls-tree", "-r", "--name-only", commit, _SOURCES).splitlines():
        if file.endswith(".py"):
            parts = PurePosixPath(file).relative_to(_SOURCES).with_suffix("").parts
            names = {name for name in _defined_names(_git("show", f"{commit}:{file}")) if name[0] != "_"}
            yield " ".join([".".join(parts).removesuffix(".__init__"), *sorted(names)]) + "\n"


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.stdout.writelines(_lines(sys.argv[1]))

"""The imports of the Python tests, and a check that nothing imports a test module."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence
from pathlib import Path

from .tiers import TESTS


def problems(root: Path) -> Iterator[str]:
    """Describes each import of a test module by a test, a support module, a benchmark or a tool."""
    tests = {file.stem for file in _test_files(root)}
    for directory in (TESTS, "python/benchmarks", "python/tools"):
        for file in sorted((root / directory).rglob("*.py")):
            imported = {part for name in _imported(root / directory, file) for part in name.split(".")}
            for module in sorted(imported & tests):
                yield (
                    f"{file.relative_to(root)} imports the test module {module}: "
                    f"move the shared code to {TESTS}/support"
                )


def with_importers(root: Path, changed: Sequence[str]) -> list[str]:
    """Adds the test files that import a changed support module, directly or indirectly."""
    imports = {
        str(file.relative_to(root)): {
            f"{TESTS}/{name.replace('.', '/')}{suffix}"
            for name in _imported(root / TESTS, file)
            for suffix in (".py", "/__init__.py")
        }
        for file in (root / TESTS).rglob("*.py")
    }
    affected = set(changed)
    while added := {path for path, modules in imports.items() if modules & affected} - affected:
        affected |= added
    return sorted({*changed, *(path for path in affected if Path(path).name.startswith("test_"))})


def _test_files(root: Path) -> list[Path]:
    return [*(root / TESTS).rglob("test_*.py"), *(root / TESTS).glob("long/*.py")]


def _imported(base: Path, file: Path) -> Iterator[str]:
    """The absolute names that a file imports, if `base` is on the import path. Not all are modules."""
    for node in ast.walk(ast.parse(file.read_bytes(), file)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            parts = list(file.relative_to(base).parts[: -node.level]) if node.level else []
            if node.module:
                parts.append(node.module)
            yield ".".join(parts)
            yield from (".".join([*parts, alias.name]) for alias in node.names)

"""Checks that every test belongs to a target, without compiling anything."""

from __future__ import annotations

import re
import tomllib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from .tiers import NODE, PYTHON, TESTS, Area, Quick, area_files, is_within


def problems(root: Path, quick: Quick, areas: Mapping[str, Area]) -> Iterator[str]:
    """Describes each test that no target runs, and each configured name that matches no test."""
    python = [file for area in areas for file in area_files(root, area)]
    suites = _rust_suites(root)
    suites.update({PYTHON + file.stem: [] for file in python})
    assigned = Counter(suite for area in areas.values() for suite in area.suites)
    for suite in sorted(suites.keys() | assigned.keys()):
        if suite not in suites:
            yield f"{suite} does not exist: remove it from .config/test-tiers.toml"
        elif assigned[suite] != 1 and suite.startswith(PYTHON):
            yield f"{suite} is in {assigned[suite]} areas: give each file in {TESTS} its own name"
        elif assigned[suite] != 1:
            yield f"{suite} is in {assigned[suite]} areas: list it in one in .config/test-tiers.toml"
    for name in quick.required() + quick.excluded:
        if not _exists(name, suites):
            yield f"{name} does not exist: correct it in .config/test-tiers.toml"
    for name in quick.required():
        if is_within(name, quick.excluded):
            yield f"{name} is both a main path and excluded in .config/test-tiers.toml"
    yield from _uncompiled(root)
    yield from _uncollected(root, python)


def _crates(root: Path) -> dict[str, Path]:
    members = tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["members"]
    return {
        tomllib.loads((root / member / "Cargo.toml").read_text())["package"]["name"]: root / member
        for member in members
    }


def _sources(crate: Path) -> list[Path]:
    return [*crate.glob("src/**/*.rs"), *crate.glob("tests/**/*.rs")]


def _rust_suites(root: Path) -> dict[str, list[Path]]:
    """Each Rust suite with its sources."""
    suites = {name: _sources(crate) for name, crate in _crates(root).items()}
    for module in root.glob("node/tests/*.rs"):
        if module.stem != "main":
            suites[NODE + module.stem] = [module, *module.with_suffix("").rglob("*.rs")]
    return suites


def _exists(name: str, suites: Mapping[str, list[Path]]) -> bool:
    for suite, files in suites.items():
        if is_within(name, [suite]):
            text = "".join(file.read_text() for file in files)
            parts = name.removeprefix(suite).split("::")[1:]
            return all(re.search(rf"\b(fn|mod) {part}\b", text) for part in parts)
    return False


def _uncompiled(root: Path) -> Iterator[str]:
    """Cargo ignores a file that its parent module does not declare."""
    for crate in _crates(root).values():
        for file in _sources(crate):
            if file.stem in ("lib", "main") or not re.search(r"#\[(tokio::)?test\b", file.read_text()):
                continue
            parents = [file.parent.with_suffix(".rs"), file.with_name("lib.rs"), file.with_name("main.rs")]
            if not any(f"mod {file.stem};" in parent.read_text() for parent in parents if parent.exists()):
                yield f"{file.relative_to(root)} is not compiled: declare it in its parent module"


def _uncollected(root: Path, suites: Sequence[Path]) -> Iterator[str]:
    """A Python file that is not a suite needs its own target."""
    makefile, tests = (root / "Makefile").read_text(), root / TESTS
    for file in sorted(set(tests.rglob("*.py")) - set(suites)):
        path = file.relative_to(tests.parent)
        defines_tests = re.search(r"^ *(async )?def test_", file.read_text(), re.MULTILINE)
        if (defines_tests or file.name.startswith("test_")) and str(path) not in makefile:
            yield f"python/{path} has tests that no target runs: move them to {TESTS}/AREA/test_NAME.py"


def crates_with_doctests(root: Path) -> list[str]:
    """The crates with a code block in a doc comment that is not marked as another language."""

    def has_doctest(file: Path) -> bool:
        fences = re.findall(r"^ *//[/!] *```(.*)", file.read_text(), re.MULTILINE)
        return any(language not in ("text", "yaml") for language in fences[::2])

    return [name for name, crate in _crates(root).items() if any(map(has_doctest, crate.glob("src/**/*.rs")))]

"""Finds and evaluates the numeric constants of the Rust crates and the Python package."""

from __future__ import annotations

import ast
import functools
import operator
import os
import re
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from .markup import ROOT

_DIRECTORIES = "cli client cluster data ml node proto python/src security state storage".split()  # noqa: SIM905
_SKIPPED = {"tests", "tests.rs", "benches", "examples", "upstream", "target"}
_RUST_CONSTANT = re.compile(r"^ *(?:pub\S* )?const ([A-Z_\d]+): [^=;]+=\s+([^;]+);", re.MULTILINE)
_RUST_DEFAULT = re.compile(r"^impl Default for .*?^}", re.MULTILINE | re.DOTALL)
_RUST_FIELD = re.compile(r"^ +([a-z_]+): (.+),$", re.MULTILINE)
_PYTHON_CONSTANT = re.compile(r"^([A-Z_\d]+) = (.+)", re.MULTILINE)
# The factor that each call applies to its argument. Durations are in microseconds.
_CALLS = {"from_secs": 1_000_000, "from_millis": 1_000, "from_micros": 1, "constant": 1, "ByteCount": 1}
_OPERATORS: dict[type, Callable[[Any, Any], float]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.LShift: operator.lshift,
}


class _Definition(NamedTuple):
    module: str
    expression: str


@functools.cache
def _definitions() -> dict[str, list[_Definition]]:
    """The constants and the fields of `Default` implementations, by name."""
    found = defaultdict(list)
    for top in _DIRECTORIES:
        for directory, children, files in os.walk(ROOT / top):
            children[:] = set(children) - _SKIPPED
            for path in (Path(directory, name) for name in set(files) - _SKIPPED):
                module = "::".join(it for it in path.relative_to(ROOT).with_suffix("").parts if it != "src")
                for name, expression in _assignments(path):
                    found[name].append(_Definition(f"::{module}", expression))
    return found


def _assignments(path: Path) -> list[tuple[str, str]]:
    if path.suffix == ".py":
        return _PYTHON_CONSTANT.findall(path.read_text())
    if path.suffix != ".rs":
        return []
    source = re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", path.read_text())[0]
    return _RUST_CONSTANT.findall(source) + _RUST_FIELD.findall("".join(_RUST_DEFAULT.findall(source)))


def _find(reference: str) -> _Definition:
    module, _, name = f"::{reference}".rpartition("::")
    matches = [it for it in _definitions().get(name, []) if it.module.endswith(module)]
    if len(matches) != 1:
        modules = ", ".join(it.module.removeprefix("::") for it in _definitions().get(name, []))
        raise ValueError(
            f"`{reference}` in limits.md must name one constant; found in: {modules or 'no file'}"
        )
    return matches[0]


def value(reference: str) -> float:
    """The value of `module::NAME`, where `module` is the end of the file's path, without `src`."""
    definition = _find(reference)
    expression = re.sub(r"\w+::| as \w+", "", definition.expression)
    return _evaluate(ast.parse(f"({expression})", mode="eval").body, definition.module)


def _evaluate(node: ast.expr, module: str) -> float:
    match node:
        case ast.Constant(value=int(number) | float(number)):
            return number
        case ast.BinOp(left, op, right) if type(op) in _OPERATORS:
            return _OPERATORS[type(op)](_evaluate(left, module), _evaluate(right, module))
        case ast.Call(ast.Name(function), [argument]) if function in _CALLS:
            return _CALLS[function] * _evaluate(argument, module)
        case ast.Name(name):
            modules = [it.module for it in _definitions().get(name, [])]
            scope = next((it for it in (module, "::state::values::time_span") if it in modules), "")
            return value(f"{scope}::{name}".removeprefix("::"))
    raise ValueError(f"cannot evaluate `{ast.unparse(node)}` in {module}")

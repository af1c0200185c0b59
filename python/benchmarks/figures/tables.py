"""Fills the marked tables of Markdown pages. docs/benchmarks/tables.txt describes the templates."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from .results import FiguresError, Result

BLOCK = re.compile(r"(<!-- table: (\S+) -->\n)(.*?)(<!-- end -->)", re.DOTALL)
REFERENCE = re.compile(r"([a-z][\w-]*):([\w.]+)")
UNMEASURED = "*No result has been recorded.*\n"


def templates(root: Path) -> dict[str, str]:
    """The repository's templates by name."""
    text = (root / "docs/benchmarks/tables.txt").read_text()
    return dict(re.findall(r"^\[(\S+)\]\n((?:\|.*\n)+)", text, re.MULTILINE))


def missing_keys(tables: Mapping[str, str], name: str, result: Result) -> list[str]:
    """The keys that the tables need and a benchmark's result lacks, as when a peer is not installed."""
    needed = {key for benchmark, key in REFERENCE.findall("".join(tables.values())) if benchmark == name}
    return sorted(needed - result.values.keys())


def outdated_pages(root: Path, results: Mapping[str, Result]) -> dict[Path, str]:
    """The new text of each page that differs from the results."""
    tables = templates(root)
    pages = {page: page.read_text() for page in (root / "README.md", *root.glob("docs/benchmarks/*.md"))}
    marked = {block[2] for text in pages.values() for block in BLOCK.finditer(text)}
    if unpaired := sorted(marked ^ tables.keys()):
        raise FiguresError(f"each table needs a template and a marker in a page: {', '.join(unpaired)}")

    def fill(block: re.Match[str]) -> str:
        return block[1] + (render(tables[block[2]], results) or UNMEASURED) + block[4]

    return {page: new for page, text in pages.items() if (new := BLOCK.sub(fill, text)) != text}


def render(template: str, results: Mapping[str, Result]) -> str | None:
    """The rows whose benchmarks are recorded, with their build, or `None` if there are no such rows."""
    rows = [row for row in template.splitlines() if all(it in results for it, _ in REFERENCE.findall(row))]
    table = "\n".join(rows)
    used = [results[name] for name, _ in REFERENCE.findall(table)]
    if not used:
        return None
    table = re.sub(r"\{(.*?)\}", lambda cell: _evaluate(cell[1], results), table)
    baselines = "".join(sorted({f" Baseline: {each.baseline}." for each in used if each.baseline}))
    return f"{table}\n\n*Build: {used[0].build}.{baselines}*\n"


def _evaluate(expression: str, results: Mapping[str, Result]) -> str:
    def value(operand: str) -> float:
        if "+" in operand:
            return sum(map(value, operand.split("+")))
        name, _, key = operand.partition(":")
        if key and key not in results[name].values:
            raise FiguresError(f"the result of `{name}` has no `{key}`; run it again or delete its file")
        return results[name].values[key] if key else float(operand)

    def quotient(words: list[str]) -> float:
        match words:
            case [operand]:
                return value(operand)
            case [dividend, "/", divisor]:
                return value(dividend) / value(divisor)
        raise FiguresError(f"invalid expression `{expression}`")

    match expression.split():
        case [*words, ("<=" | ">=") as relation, target]:
            found, limit = quotient(words), float(target)
            bound, is_met = ("at most", found <= limit) if relation == "<=" else ("at least", found >= limit)
            return f"{_rounded(found)} | {bound} {target} | {'Yes' if is_met else '**No**'}"
    return _rounded(quotient(expression.split()))


def _rounded(number: float) -> str:
    """Three significant digits, or all digits before the decimal point."""
    exponent = int(f"{number:.2e}".partition("e")[2])
    return f"{number:,.{0 if number == int(number) else max(0, 2 - exponent)}f}"

"""Writes Markdown tables, and fills the generated parts of pages."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).parents[3]
REFERENCE = ROOT / "docs" / "reference"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table, without a final line break."""
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |" for line in lines)


def comment_text(comment: str) -> str:
    """The lines of a `#`, `//` or `///` comment as one paragraph."""
    return " ".join(line.strip().lstrip("#/").strip() for line in comment.strip().splitlines())


def filled(page: Path, content: str) -> dict[Path, str]:
    """The page with `content` between its `<!-- Generated ... -->` and `<!-- end -->` lines."""
    parts = re.fullmatch(r"(.*<!-- Generated [^\n]*-->\n).*?(<!-- end -->\n.*)", page.read_text(), re.DOTALL)
    if not parts:
        raise ValueError(f"{page.name} has no generated part")
    return {page: f"{parts[1]}\n{content}\n\n{parts[2]}"}

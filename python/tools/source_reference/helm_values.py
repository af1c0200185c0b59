"""Lists the Helm chart's values, with their defaults and comments."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from .markup import REFERENCE, ROOT, comment_text, filled, table

_ENTRY = re.compile(r"((?:^ *#.*\n)*)^( *)(\w+):(.*)\n", re.MULTILINE)


def _rows(text: str) -> Iterator[tuple[str, str, str]]:
    path: list[str] = []
    for comment, indentation, key, default in _ENTRY.findall(text):
        path[len(indentation) // 2 :] = [key]
        description = re.sub(r"\bdocs/(\S+\.md)", r"[\1](../\1)", comment_text(comment))
        if default or description:
            yield f"`{'.'.join(path)}`", default and f"`{default.strip()}`", description


def pages() -> dict[Path, str]:
    """Returns the Helm values page."""
    text = (ROOT / "deploy" / "helm" / "values.yaml").read_text()
    return filled(REFERENCE / "helm-values.md", table(["Value", "Default", "Description"], _rows(text)))

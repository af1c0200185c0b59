"""Text and HTML output for terminals and notebooks. All HTML is built here, and every value is escaped."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Iterable, Mapping, Sequence
from html import escape
from typing import Any

# The list items and characters that a cell shows.
_ITEMS_MAX, _CHARS_MAX = 50, 1_000
# C0, DEL, C1 and bidirectional formatting characters, with which stored text could control a terminal.
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_SHORT_ESCAPES = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}


class Card:
    """The base of result dataclasses, which a notebook shows as a table of their fields."""

    def _repr_html_(self: Any) -> str:
        shown = {each.name: getattr(self, each.name) for each in dataclasses.fields(self) if each.repr}
        return fields_html(shown, type(self).__name__)


def printable(text: str, *, multiline: bool = False) -> str:
    """Escapes control characters as the CLI does. `multiline` keeps line feeds and tabs."""

    def replacement(match: re.Match[str]) -> str:
        if multiline and match[0] in "\n\t":
            return match[0]
        return _SHORT_ESCAPES.get(match[0], f"\\u{ord(match[0]):04x}")

    return _CONTROL.sub(replacement, text)


def cell_text(value: object) -> str:
    """Formats a value for a table cell."""
    if value is None:
        return "-"
    if isinstance(value, float):
        return f"{value:.6g}"
    if isinstance(value, Mapping):
        text = ", ".join(f"{name}={cell_text(each)}" for name, each in value.items())
    elif isinstance(value, list):
        rest = [f"... {len(value) - _ITEMS_MAX} more"] if len(value) > _ITEMS_MAX else []
        text = f"[{', '.join([*map(cell_text, value[:_ITEMS_MAX]), *rest])}]"
    else:
        text = str(value)
    return text if len(text) <= _CHARS_MAX else f"{text[:_CHARS_MAX]}..."


def table_html(header: Sequence[str], rows: Iterable[Iterable[object]], caption: str = "") -> str:
    """Renders rows under a header."""
    head = "".join(f"<th>{escape(name)}</th>" for name in header)
    return _table([head, *("".join(map(_cell_html, row)) for row in rows)], caption)


def fields_html(fields: Mapping[Any, object], caption: str = "") -> str:
    """Renders one row per field."""
    return _table([f"<th>{escape(str(name))}</th>{_cell_html(it)}" for name, it in fields.items()], caption)


def _table(rows: Iterable[str], caption: str) -> str:
    title = f"<caption>{escape(caption)}</caption>" if caption else ""
    return f"<table>{title}{''.join(f'<tr>{row}</tr>' for row in rows)}</table>"


def _cell_html(value: object) -> str:
    if isinstance(value, Mapping) and 0 < len(value) <= _ITEMS_MAX:
        return f"<td>{fields_html(value)}</td>"
    if isinstance(value, list) and value and all(isinstance(each, Mapping) for each in value):
        header = list(value[0])
        rows = ([each.get(name) for name in header] for each in value[:_ITEMS_MAX])
        caption = f"first {_ITEMS_MAX} of {len(value)}" if len(value) > _ITEMS_MAX else ""
        return f"<td>{table_html(header, rows, caption)}</td>"
    return f"<td>{escape(cell_text(value))}</td>"

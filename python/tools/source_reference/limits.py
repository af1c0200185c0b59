"""Sets the values on the limits page from the constants that its comments name.

In `| Name | 63 bytes <!-- field::NAME_LENGTH_MAX --> |`, the comment has one constant for each number of the
cell, in order. `_` skips a number.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from . import constants
from .markup import REFERENCE

_SIZES = {"bytes": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
_DURATIONS = {"ms": 10**3, "s": 10**6, "min": 60 * 10**6, "h": 3_600 * 10**6, "days": 86_400 * 10**6}
_UNITS = _SIZES | _DURATIONS | {"day": _DURATIONS["days"], "": 1}
_QUANTITY = re.compile(rf"(2\^\d+|\d+(?:,\d{{3}})*(?:e\d+)?)(?: ({'|'.join(filter(None, _UNITS))})\b)?")
_CELL = re.compile(r"(?<=\| )([^|\n]+)( <!-- ([\w: ]+) -->)(?= \|)")


def _written(quantity: re.Match[str], value: float) -> str:
    """The quantity as it stands if it has this value, and otherwise the value in the largest exact unit."""
    number, unit = quantity[1].replace(",", ""), quantity[2] or ""
    amount = 2 ** int(number[2:]) if "^" in number else float(number)
    if amount * _UNITS[unit] == value:
        return quantity[0]
    if not unit:
        return f"{value:,}"
    units = _SIZES if unit in _SIZES else _DURATIONS
    unit = next((it for it in reversed(units) if value % units[it] == 0), "ms")
    return re.sub(r"^1 days$", "1 day", f"{value / units[unit]:,.12g} {unit}")


def updated(text: str, value: Callable[[str], float] = constants.value) -> str:
    """The text with the current value of each constant."""

    def cell(match: re.Match[str]) -> str:
        references = match[3].split()
        if len(references) > len(_QUANTITY.findall(match[1])):
            raise ValueError(f"`{match[0]}` has more constants than numbers")

        def quantity(found: re.Match[str]) -> str:
            reference = references.pop(0) if references else "_"
            return found[0] if reference == "_" else _written(found, value(reference))

        return _QUANTITY.sub(quantity, match[1]) + match[2]

    return _CELL.sub(cell, text)


def pages() -> dict[Path, str]:
    """Returns the limits page."""
    page = REFERENCE / "limits.md"
    return {page: updated(page.read_text())}

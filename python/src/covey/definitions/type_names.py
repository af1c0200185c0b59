"""Reads the names that Python, NumPy, pandas, Polars and Arrow have for Covey's value types."""

from __future__ import annotations

import re
from typing import Any

_SPELLINGS = {
    "bool": r"bool_?|boolean",
    "int32": r"int32",
    "int64": r"int|integer|bigint|int(8|16|64)|uint(8|16|32)",
    "float32": r"float32",
    "float64": r"float|double|float64",
    "string": r"str_?|(large_)?string",
    "timestamp": r"(datetime|datetime64|timestamp)([\[(].*)?",
    "date": r"date|date32\[day\]",
    "bytes": r"bytes|binary",
}


def type_name(kind: Any) -> Any:
    """Covey's name for a type. Anything else is returned as it is, such as `object`, which says nothing."""
    text = (kind.__name__ if isinstance(kind, type) else str(kind)).lower()
    if text == "float" and getattr(kind, "bit_width", None) == 32:
        return "float32"
    return next((name for name, pattern in _SPELLINGS.items() if re.fullmatch(pattern, text)), kind)


def typed_names(columns: Any) -> Any:
    """Normalizes a mapping from column labels to types, such as `DataFrame.dtypes`."""
    if not hasattr(columns, "items"):
        return columns
    normal = {str(name): type_name(kind) for name, kind in columns.items()}
    # An unchanged dictionary keeps its identity, because its owner may still add to it.
    is_same = isinstance(columns, dict) and all(isinstance(each, str) for each in columns.values())
    return columns if is_same and normal == columns else normal

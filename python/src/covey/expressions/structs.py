"""Turns the fields of struct columns, such as nested dictionaries, into columns like `device.os`."""

from __future__ import annotations

from collections.abc import Iterable

import pyarrow as pa

from ..errors import InvalidError


def flattened(rows: pa.Table, declared: Iterable[str]) -> pa.Table:
    """A declared field is null if its struct is, or lacks it."""
    parents = set()
    flat = rows
    while True:
        parents |= {it.name for it in flat.schema if pa.types.is_struct(it.type) or pa.types.is_null(it.type)}
        if not any(pa.types.is_struct(it.type) for it in flat.schema):
            break
        flat = flat.flatten()
    names = flat.column_names
    if flat is not rows and (repeated := [it for it in names if names.count(it) > 1]):
        raise InvalidError(f"`{repeated[0]}` is both a column and a field of a struct", "rename the column")
    stored = set(declared)
    parents -= stored
    for name in sorted(stored.difference(names)):
        if owners := [it for it in parents if name.startswith(f"{it}.")]:
            flat = flat.drop_columns([it for it in owners if it in flat.column_names])
            flat = flat.append_column(name, pa.nulls(len(flat)))
    return flat

"""Gives spans of time and of numbers a type that is stored: durations, and pandas' periods and intervals."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from .columns import storage_type

_PER_SECOND = {"s": 1.0, "ms": 1e3, "us": 1e6, "ns": 1e9}


def without_pandas_types(rows: Any) -> Any:
    """Replaces each period with its start, and each interval with its label, such as `(0, 10]`."""
    if isinstance(rows, Mapping):
        return {name: _plain(it) for name, it in rows.items()}
    if isinstance(rows, list):
        return [without_pandas_types(it) if _has_spans(it) else it for it in rows]
    if not _is_pandas(rows, "DataFrame") or not any(map(_holds_spans, rows.dtypes)):
        return rows
    rows = rows.copy(deep=False)
    for position in (index for index, kind in enumerate(rows.dtypes) if _holds_spans(kind)):
        rows.isetitem(position, _plain(rows.iloc[:, position]))
    return rows


def with_seconds(table: pa.Table) -> pa.Table:
    """Replaces each duration with its seconds, which is also what the difference of two times is."""
    for index, field in enumerate(table.schema):
        if pa.types.is_duration(kind := storage_type(field.type)):
            counts = table.column(index).cast(kind).cast(pa.int64()).cast(pa.float64(), safe=False)
            table = table.set_column(index, field.name, pc.divide(counts, _PER_SECOND[kind.unit]))
    return table


def _plain(value: Any) -> Any:
    """Converts a column or a single value."""
    if _is_pandas(value, "Interval"):
        return str(value)
    if _is_pandas(value, "Period"):
        return value.start_time
    if not _is_pandas(value, "Series") or not _holds_spans(value.dtype):
        return value
    # Unlike the values of a column with a null, its categories keep their integer bounds.
    categories = value.astype("category").cat
    plain = categories.rename_categories([_plain(it) for it in categories.categories])
    return plain.astype(plain.cat.categories.dtype) if _is_periods(value.dtype) else plain


def _has_spans(row: object) -> bool:
    return isinstance(row, Mapping) and any(
        type(it).__name__ in ("Interval", "Period") for it in row.values()
    )


def _holds_spans(kind: Any) -> bool:
    return _value_type(kind).startswith(("interval", "period"))


def _is_periods(kind: Any) -> bool:
    return _value_type(kind).startswith("period")


def _value_type(kind: Any) -> str:
    return str(kind.categories.dtype if kind.name == "category" else kind)


def _is_pandas(value: object, name: str) -> bool:
    return type(value).__name__ == name and type(value).__module__.startswith("pandas")

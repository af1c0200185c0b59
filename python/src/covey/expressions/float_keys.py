"""Turns a column of whole floats into integers when it is first used as a key.

pandas makes floats of integers once their column has had a null. Such a column is stored as floats, because
its values do not show whether fractions will follow. Its use in `by` or `join` does.
"""

from __future__ import annotations

import copy
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError
from . import correcting, merging, reading, reloading, versions
from .pages import Pages

if TYPE_CHECKING:
    from .events import Events

# Beyond this, two integers may have become the same float.
_EXACT_MAX = 2**53 - 1


@dataclass(frozen=True)
class Candidates:
    """The columns that could be keys, and the rows that a call has just stored in them."""

    columns: frozenset[str]
    rows: Pages

    @classmethod
    def of(cls, events: Events, rows: Pages) -> Candidates | None:
        """`None` if there are none, so that the rows are not kept."""
        columns = {it for it in rows.column_names if events.columns.get(it) == "float64"}
        for page in rows:
            columns = {it for it in columns if _is_whole(page[it])}
            if not columns:
                return None
        kept = [events.id, events.time, *sorted(columns)]
        if rows.is_in_memory:
            return cls(frozenset(columns), Pages.of(rows.sample.select(kept)))
        return cls(frozenset(columns), rows.map(lambda it: it.select(kept)))


def convert(events: Events, candidates: Candidates, name: str) -> None:
    """Stores the column again as integers. The caller has the rows, so an interrupted call loses nothing."""
    events.refresh()
    if events.columns.get(name) != "float64" or not merging.is_supported(events):
        return
    floats = candidates.rows.map(lambda it: it.select([events.id, events.time, name]))
    _require_all_values(events, floats, name)
    stored = copy.copy(events)
    corrections = correcting.Corrections(retyped=[name], retimed=[], has_other_time=False)
    correcting.check(stored, floats, corrections)
    personal = correcting.drop_retyped(stored, corrections)
    events.columns = events.columns | {name: "int64"}
    events._declare(personal, is_stream=True)  # noqa: SLF001 (package-internal)
    merging.merge(events, floats.map(lambda it: reading.with_column(it, name, it[name].cast(pa.int64()))))


def _is_whole(column: pa.ChunkedArray) -> bool:
    is_whole = pc.and_(pc.equal(pc.floor(column), column), pc.less_equal(pc.abs(column), _EXACT_MAX))
    return bool(pc.all(is_whole, min_count=0).as_py())


def _require_all_values(events: Events, rows: Pages, name: str) -> None:
    """Rejects the conversion unless the rows have exactly the stored values."""
    pages = (it.select([events.id, name]) for it in rows if it.num_rows)
    differs = any(versions.Stored(events, it).differs(it, if_unreadable=True).any() for it in pages)
    if differs or reloading.left_out(events, rows.num_rows) != 0:
        reason = f"`{name}` is stored as floats, and `{events.name}` has other values than these rows"
        raise InvalidError(
            reason, f"to use it as a key, pass all events with types={{{name!r}: 'int64'}} and replace=True"
        )

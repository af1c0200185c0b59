"""The options of `Events.join` for a table: its tolerance, and lookups by the elements of a list."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from ..definitions.catalog import tolerance_micros
from ..errors import ArgumentValueError
from ..values.durations import Duration, format_duration
from .columns import JoinedTable
from .expression import Expression
from .grouping import Window

# Each element is a read of the table, and a term of the expression that reduces them.
_ELEMENTS_MAX = 32


def joined_table(plain: JoinedTable, tolerance: Duration | None, limit: int | None) -> JoinedTable:
    """A join with these options."""
    prefix, code = plain.prefix, plain.code.removesuffix(")")
    if micros := tolerance_micros(tolerance):
        if "valid_from" in plain.table.settings:
            reason = f"`tolerance` is {tolerance!r}, but the rows of `{plain.table.name}` have no time"
            raise ArgumentValueError(reason, "omit it, or store the table with `time`")
        prefix += f"_within_{format_duration(micros)}"
        code += f", tolerance={tolerance!r}"
    if limit is not None:
        code += f", limit={limit}"
    return replace(
        plain, prefix=prefix, code=f"{code})", tolerance=tolerance, elements=_elements(plain.keys, limit)
    )


def reject_options(tolerance: Duration | None, limit: int | None) -> None:
    """Raises if a join with a group has an option."""
    if tolerance is not None or limit is not None:
        raise ArgumentValueError("`tolerance` and `limit` apply only to tables", "give the group a window")


def _elements(keys: Mapping[str, Expression], limit: int | None) -> int:
    """How many elements a join looks up, if its key is a list; otherwise 0."""
    lists = [it for it in keys.values() if it.type.startswith("list")]
    if not lists:
        if limit is not None:
            raise ArgumentValueError(f"`limit` is {limit}, but `on` is not a list", "omit it")
        return 0
    key = lists[0]
    if len(keys) > 1:
        raise ArgumentValueError(f"`on` has the list `{key}` and other keys", "join a table with one key")
    if limit is None and isinstance(key, Window):
        limit = key.aggregate.count
    if limit is None or not 1 <= limit <= _ELEMENTS_MAX:
        reason = f"a join looks up 1 to {_ELEMENTS_MAX} elements of `{key}`, not {limit or 'all'}"
        raise ArgumentValueError(reason, "pass their number as `limit`")
    return limit

"""Infers a feature view's columns from a data frame."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pyarrow as pa

from ..calls import checked
from ..calls.references import ColumnName
from ..definitions import Column, Entity, FeatureView
from ..errors import InvalidError
from ..values.arguments import names, one_spelling
from ..values.casts import cast_table
from ..values.columns import TIMESTAMP
from ..values.tables import Rows, require_columns, to_table
from .declared import CREATED_TIME, DELETED, EVENT_TIME

_TYPES = {
    pa.bool_(): "bool",
    pa.int64(): "int64",
    pa.float64(): "float64",
    pa.string(): "string",
    pa.binary(): "bytes",
    TIMESTAMP: "timestamp",
}


@checked
def infer_view(
    rows: Rows,
    *,
    name: str,
    entity: Entity | str,
    keys: str | Sequence[ColumnName] = (),
    time: ColumnName | None = None,
    event_time: ColumnName | None = None,
    **fields: Any,
) -> FeatureView:
    """Returns a view with every column of the rows, except the join keys and the event time.

    Inferred columns are nullable, except for an event key, and numbers are 64 bits wide.

    Args:
        rows: Rows in any form that `Client.push` accepts.
        name: The view name.
        entity: The entity that the rows describe, or its name.
        keys: With the name of an entity, the columns that are its join keys.
        time: The event time column, if it is not called `event_time`. Pass it to `push` too.
        event_time: The same as `time`.
        fields: Other `FeatureView` fields, such as `aggregates`. Any `columns` replace the inferred ones of
            the same name.
    """
    join_keys = list(entity.join_keys) if isinstance(entity, Entity) else names("keys", keys)
    if not join_keys and not isinstance(entity, Entity):
        reason = f"entity {entity!r} is not a definition, so its join keys are unknown"
        raise InvalidError(reason, 'pass a covey.Entity(...), or add keys=["COLUMN"]')
    table = to_table(rows)
    required = [*join_keys, *names(*one_spelling(time=time, event_time=event_time))]
    require_columns(table, required)
    view = FeatureView(name=name, entity=entity, columns=fields.pop("columns", ()), **fields)
    given, event_key = {each.name: each for each in view.columns}, names("event_key", view.event_key)
    skipped = {*required, EVENT_TIME, CREATED_TIME, *([DELETED] if event_key else [])}
    columns = {
        each.name: given.get(each.name)
        or Column(each.name, inferred_type(each.name, each.type), nullable=each.name not in event_key)
        for each in table.schema
        if each.name not in skipped
    }
    return replace(view, columns=list((columns | given).values()))


def inferred_type(name: str, kind: pa.DataType) -> str:
    """The column type that stores values of an Arrow type."""
    if pa.types.is_date(kind):
        return "date"
    if pa.types.is_fixed_size_list(kind) and pa.types.is_float32(kind.value_type):
        return f"vector({kind.list_size})"
    sent = cast_table(pa.table({name: pa.chunked_array([], kind)})).column(0).type
    if sent in _TYPES:
        return _TYPES[sent]
    if pa.types.is_list(sent) and sent.value_type in _TYPES:
        return f"list({_TYPES[sent.value_type]})"
    next_step = f'pass columns=[covey.Column("{name}", TYPE, nullable=True)], or drop the column'
    raise InvalidError(f"the type of column `{name}` cannot be inferred from {kind} values", next_step)

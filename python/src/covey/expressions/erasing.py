"""Relates the keys of an erasure to the columns of events and tables."""

from __future__ import annotations

import pyarrow as pa

from ..errors import InvalidError, PermissionDeniedError
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features
from .declaring import annotated
from .names import object_name, stored_name
from .yaml_text import type_name


def stored_keys(keys: pa.Table) -> Plan[pa.Table]:
    """Gives the keys their stored names. Rejects an ID that may identify unrelated rows."""
    try:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
    except PermissionDeniedError:
        return keys
    names = [stored_name(it) for it in keys.column_names]
    kinds = {it.name: kind for it in catalog.entities if (kind := annotated(it).get("kind"))}
    join_keys = {it.name: {key.name for key in it.join_keys} for it in catalog.entities}
    owners = sorted(it for it in kinds if join_keys[it] == set(names))
    # The server checks only the IDs of streams. To it, tables with the same key describe the same entities.
    if len(owners) > 1 and [it.lower() for it in names] == ["id"] and "events" not in map(kinds.get, owners):
        raise InvalidError(
            f"entities: `{names[0]}` identifies the rows of each of {', '.join(owners)}",
            f"name one of them, as in `{owners[0]}.{names[0]}`, or erase from all with `*.{names[0]}`",
        )
    if set(keys.column_names) in join_keys.values():
        return keys
    if set(names) in join_keys.values():
        return keys.rename_columns(names).replace_schema_metadata(keys.schema.metadata)
    for view in (it.definition for it in catalog.views if kinds.get(it.definition.name) == "events"):
        types = {it.name: type_name(it) for it in view.columns if it.name in names}
        if types and len(types) == len(names):
            entity = object_name("_".join(["by", *names]))
            raise InvalidError(
                f"entities: no entity has the join keys {keys.column_names}, columns of `{view.name}`",
                f"to erase events by them, first call client.apply(covey.Entity({entity!r}, {types}))",
            )
    return keys

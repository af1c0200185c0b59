"""IDs for events that have none: a hash of an event's values, and its number among equal rows.

The hashed columns are declared as the parts of the ID, so it inherits their PII marks like a composite one.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError, PermissionDeniedError
from ..transport import api, effects
from ..wire import access_pb2
from .declaring import run
from .names import find_column, stored_name

if TYPE_CHECKING:
    from .events import Events
    from .pages import Pages

ID, COPY = "generated_id", "copy_number"
TYPES = {ID: "string", COPY: "int64"}
# Stored IDs depend on the hash, so it can never change.
_HASH_BYTES = 16


def is_used(events: Events) -> bool:
    """Whether these events have generated IDs."""
    return "hashed" in events.settings


def to_declared(settings: dict[str, Any]) -> dict[str, Any]:
    """The settings as the catalog has them, with the hashed columns as the parts of the ID."""
    if "hashed" not in settings:
        return settings
    others = {name: it for name, it in settings.items() if name != "hashed"}
    return others | {"id": [*settings["hashed"], COPY]}


def from_declared(settings: dict[str, Any], keys: list[str]) -> dict[str, Any]:
    """Reverses `to_declared`. The key of a composite ID has the names of its parts instead."""
    if keys != [ID] or settings.get("id", [])[-1:] != [COPY]:
        return settings
    return settings | {"id": [ID], "hashed": settings["id"][:-1]}


def hashed_columns(events: Events, excluded: Collection[str]) -> list[str]:
    """Those of a new stream: the scalar columns that an event has when it occurs."""
    for name in TYPES.keys() & events.columns.keys():
        reason = f"generate_id: the rows have a column `{name}`"
        raise InvalidError(reason, f"rename or drop it, or pass id={ID!r} if that identifies an event")
    scalars = (it for it, kind in events.columns.items() if not kind.startswith(("bytes", "list", "vector")))
    return sorted(it for it in scalars if it not in excluded)


def check_unmasked(events: Events, rows: Pages, personal: Collection[str]) -> None:
    """Rejects rows that look like the caller's own reads. Their IDs would differ from the stored ones."""
    if ID in rows.column_names or not rows.num_rows:
        return
    marked = [it for it in events.settings["hashed"] if stored_name(it) in personal]
    empty = rows.empty_columns() if marked else ()
    for name in (it for it in marked if it in empty):
        request = access_pb2.CanIRequest(action="read", object=f"column/{events.name}__{stored_name(name)}")
        if not run(events.client, effects.call(api.CAN_I, request)).allowed:
            reason = (
                f"`{name}` is masked for you and has only nulls, so the rows cannot identify their events"
            )
            raise PermissionDeniedError(reason, "pass its values, or get permission to read it")


def added(events: Events, rows: Pages) -> Pages:
    """Adds the IDs to converted rows, unless they have them, as those of `Events.history` do."""
    if ID in rows.column_names:
        return rows
    hashed = [find_column("generate_id", it, rows.column_names) for it in events.settings["hashed"]]
    hashes = pa.chunked_array([_hashes(page.select(hashed)) for page in rows], pa.string())
    copies = _copy_numbers(hashes)
    ids = pc.binary_join_element_wise(hashes, copies.cast(pa.string()), "-")
    others = rows.map(lambda page: page.select([it for it in page.column_names if it != COPY]))
    return others.with_columns(pa.table({ID: ids, COPY: copies}))


def _hashes(rows: pa.Table) -> pa.Array:
    texts = map(json.dumps, zip(*(_canonical(it).to_pylist() for it in rows.columns), strict=True))
    hashes = [hashlib.blake2b(it.encode(), digest_size=_HASH_BYTES).hexdigest() for it in texts]
    return pa.array(hashes, pa.string())


def _canonical(column: pa.ChunkedArray) -> pa.ChunkedArray:
    """A column whose equal values have equal JSON."""
    if pa.types.is_temporal(column.type):
        return column.cast(pa.int32() if pa.types.is_date(column.type) else pa.int64())
    # Adding zero removes the sign of -0.
    return pc.add(column, 0.0) if pa.types.is_floating(column.type) else column


def _copy_numbers(hashes: pa.ChunkedArray) -> pa.Array:
    """Numbers the equal hashes from 1, in the order of their rows."""
    first = np.asarray(pc.rank(hashes, tiebreaker="min"), np.int64)
    own = np.asarray(pc.rank(hashes, tiebreaker="first"), np.int64)
    return pa.array(own - first + 1)

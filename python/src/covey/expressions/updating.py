"""Sends new values of stored events, such as their labels, to the nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyarrow as pa

from ..catalog.declared import CREATED_TIME
from ..errors import warn
from ..features import store
from . import legacy, merging, versions
from .declaring import run
from .versions import Times

if TYPE_CHECKING:
    from .events import Events


def update(events: Events, rows: pa.Table, known: Times) -> None:
    """Sets columns of stored events, for the reads after the `known` times."""
    if merging.is_supported(events):
        table = versions.as_stored(rows).append_column(CREATED_TIME, versions.timestamps(known))
        notes = run(events.client, store.update(events.name, table))
    else:
        notes = legacy.update(events, rows, known)
    for code, (count, row) in notes.items():
        warn(f"{count} events, such as `{events.id}` {rows[events.id][row]}, {_note(events, code)}")


def _note(events: Events, code: str) -> str:
    """What happened to the events with a warning of this code, and what to do."""
    if code == "unknown_event":
        return (
            f"are not in `{events.name}`, so training sets lack them; unless they were erased, store them, "
            "or score them with `record=True`"
        )
    if code == "known_before_event":
        return (
            f"have a `time` before their `{events.time}`, so windows see the new values from the event on; "
            "check that `time` is when the values arrived"
        )
    return "keep a value that became known later, which training sets use; to replace it, pass a later `time`"

"""Detects inputs that were set after their event. An example has its event's current values."""

from __future__ import annotations

import pyarrow as pa

from ..errors import InvalidError, warn
from ..presentation.display import printable
from ..suggestions.leaks import LeakWarning
from . import storing, versions
from .compiler import Compiled, Target
from .declaring import Catalog
from .names import stored_name


def check_inputs(target: Target, compiled: Compiled, examples: pa.Table, *, strict: bool) -> None:
    """Warns of an input that an event did not have when it could be scored, or if `strict` rejects it."""
    events, read = target.events, _request_columns(target, compiled)
    columns = [it for it in events.columns if stored_name(it) in read and it not in (events.id, events.time)]
    if not columns:
        return
    # Includes the rewrites of the first version, and of an update as of the same time.
    first = versions.Stored(events, examples, storing.arrivals(events, examples) + 2 * versions.REWRITES_MAX)
    for column in columns:
        is_changed = first.found & first.differs(examples.select([column]), if_unreadable=False)
        if len(changed := examples[events.id].filter(is_changed)):
            kept = list(dict.fromkeys([*events.settings["id"], events.time, column]))
            error = InvalidError(
                f"`{column}` of {len(changed)} events, such as `{events.id}` {changed[0]}, was changed after "
                "the event, so it may leak the label",
                "read it only in windows over earlier events; or, if the new values were known at the time, "
                f"call client.events({events.name!r}, events.history().arrow.select({kept}))",
            )
            if strict:
                raise error
            warn(LeakWarning(printable(str(error), multiline=True)))


def _request_columns(target: Target, compiled: Compiled) -> set[str]:
    """The request features and lookup keys of a service."""
    catalog = Catalog(target.events.client)
    entities = catalog.entities | {it.name: it for it in compiled.entities}
    views = catalog.views | {it.name: it for it in compiled.views}
    return {it.name for it in compiled.service.request} | {
        selection.keys.get(key.name, key.name)
        for selection in compiled.service.views
        if selection.view in views
        for key in entities[views[selection.view].entity].join_keys
    }

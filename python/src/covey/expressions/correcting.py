"""Corrects a stream's definition for `replace=True`: a column's type, its time column, or `known`.

A correction is made only if the result equals that of storing the rows with it from the start. Models and
training sets remain as they were built.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass
from typing import TYPE_CHECKING, NoReturn

import numpy as np

from ..catalog.declared import deployment_inputs, invalidate_schemas
from ..errors import PermissionDeniedError, StateError
from ..transport import api, effects
from ..wire import access_pb2, definitions_pb2
from ..wire import features_pb2 as wire
from . import versions
from .declaring import Catalog, apply, run
from .names import stored_name, user_name

if TYPE_CHECKING:
    from .events import Events
    from .pages import Pages


@dataclass(frozen=True)
class Corrections:
    """How a definition differs from the stored one."""

    # The columns with another type, and those that become known at other times.
    retyped: list[str]
    retimed: list[str]
    has_other_time: bool

    @classmethod
    def between(cls, stored: Events, events: Events) -> Corrections:
        """The corrections that turn the `stored` definition into that of `events`."""
        before, after = stored.settings["known"], events.settings["known"]
        return cls(
            retyped=[it for it, kind in stored.columns.items() if events.columns[it] != kind],
            retimed=[it for it in stored.columns if before.get(it, 0) != after.get(it, 0)],
            has_other_time=stored.time != events.time,
        )


def check(stored: Events, rows: Pages, corrections: Corrections) -> None:
    """Rejects corrections that would lose values, or change what a reader or a source relies on."""
    if not (corrections.retyped or corrections.retimed or corrections.has_other_time):
        return
    edges = [(it.partition("@")[0], used.partition("@")[0]) for it, used in stored.client.lineage()]
    view = f"view/{stored.name}"
    for source in (it for it, used in edges if used == view and it.startswith("source/")):
        _reject(stored, f"`{source}` writes to it", "call `unfollow()` first, and follow again afterwards")
    deployments = _deployments(edges, view)
    for name in corrections.retyped:
        _check_type(stored, rows, name, deployments)
    if deployments and (corrections.retimed or corrections.has_other_time):
        next_step = "call `delete()` on the endpoint, which keeps its models, and deploy again afterwards"
        _reject(stored, f"the endpoint `{deployments[0]}` reads it", next_step)
    if corrections.retimed:
        _check_timing(stored, rows, corrections)


def drop_retyped(stored: Events, corrections: Corrections) -> list[str]:
    """Drops the columns that are then declared with another type. Returns those that are marked as PII."""
    if not corrections.retyped:
        return []
    view = deepcopy(Catalog(stored.client).views[stored.name])
    dropped = {stored_name(it): it for it in corrections.retyped}
    personal = [dropped[it.name] for it in view.columns if it.pii and it.name in dropped]
    kept = [deepcopy(it) for it in view.columns if it.name not in dropped]
    view.ClearField("columns")
    view.columns.extend(kept)
    apply(stored.client, [definitions_pb2.Definition(feature_view=view)])
    return personal


def _check_type(stored: Events, rows: Pages, name: str, deployments: list[str]) -> None:
    rename = f"store `{name}` under a new column name"
    if name in (stored.id, *stored.settings["id"], *stored.settings.get("hashed", ())):
        _reject(stored, f"`{name}` identifies its events", "store the rows under another name")
    if name in (stored.time, stored.arrived, *stored.late_columns) or stored.arrived in rows.column_names:
        _reject(stored, f"the times at which the values of `{name}` arrived would be lost", rename)
    if name not in rows.column_names or name in rows.empty_columns():
        _reject(stored, f"the rows have no values of `{name}`", "pass them")
    catalog = Catalog(stored.client)
    column = stored_name(name)
    for view in (it for it in catalog.views.values() if it.stream == stored.name != it.name):
        keys = [it.name for it in catalog.entities[view.entity].join_keys]
        if column in [*keys, *(it.name for it in view.columns)]:
            _reject(stored, f"the windows of view `{view.name}` read `{name}`", rename)
    if any(it.rules for it in catalog.views[stored.name].columns if it.name == column):
        _reject(stored, f"`{name}` has constraints", f"remove them first, or {rename}")
    run(stored.client, invalidate_schemas())
    for deployment in deployments:
        if column in run(stored.client, deployment_inputs(deployment)).types:
            next_step = f"call `delete()` on the endpoint, which keeps its models, or {rename}"
            _reject(stored, f"the endpoint `{deployment}` reads `{name}`", next_step)
    _require_unchanged(stored, [name], rename)


def _check_timing(stored: Events, rows: Pages, corrections: Corrections) -> None:
    """The events are deleted and restored from the rows, so these must have all that is stored."""
    rename = f"store `{corrections.retimed[0]}` under a new column name, with its `known`"
    request = access_pb2.CanIRequest(action="alter", object=f"entity/{stored.name}")
    if not (permission := run(stored.client, effects.call(api.CAN_I, request))).allowed:
        raise PermissionDeniedError(permission.reason, "nothing has changed; get permission to alter it")
    if stored.arrived is not None:
        _reject(stored, "the times at which its corrections arrived would be lost", rename)
    for name in (it for it, known in stored.known.items() if known and it not in corrections.retimed):
        _reject(stored, f"the times at which the values of `{name}` were reported would be lost", rename)
    for name in (it for it in stored.columns if it not in rows.column_names):
        _reject(stored, f"the rows lack the stored column `{name}`", f"pass it too, or {rename}")
    late = [it for it in stored.columns if it in stored.late_columns]
    others = [it for it in stored.columns if it not in (stored.id, stored.time, *late)]
    _require_unchanged(stored, others, rename)
    for page in (it for it in rows if it.num_rows):
        found = versions.Stored(stored, page)
        for name in found.masked(page.select(list(stored.columns))):
            _reject(stored, f"`{name}` is masked for you", "get permission to read it")
        for name in late:
            is_lost = np.asarray(found[name].is_valid()) & ~versions.equal(found[name], page[name])
            for event in page[stored.id].filter(is_lost)[:1]:
                reason = f"the stored `{name}` of `{stored.id}` {event} differs from that in the rows"
                _reject(stored, reason, f"pass the rows of `history()`, or {rename}")


def _require_unchanged(stored: Events, names: list[str], next_step: str) -> None:
    inputs = [stored_name(it) for it in names]
    request = wire.SurveyExamplesRequest(view=stored.name, checks_leaks=True, inputs=inputs)
    totals = wire.ExampleSurvey()
    run(stored.client, effects.watch(api.SURVEY_EXAMPLES, request, totals.CopyFrom))
    for it in totals.changed:
        reason = f"`{user_name(it.column)}` of {it.events} events was updated later, which would be lost"
        _reject(stored, reason, next_step)


def _deployments(edges: list[tuple[str, str]], view: str) -> list[str]:
    """The deployments that depend on a view, directly or not."""
    users = {view}
    while added := {user for user, used in edges if used in users} - users:
        users |= added
    return sorted(it.removeprefix("deployment/") for it in users if it.startswith("deployment/"))


def _reject(stored: Events, reason: str, next_step: str) -> NoReturn:
    raise StateError(
        f"the definition of `{stored.name}` cannot be corrected, because {reason}",
        f"nothing has changed; {next_step}",
    )

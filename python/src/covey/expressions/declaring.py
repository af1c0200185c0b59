"""Adds definitions to the catalog. Views only grow, and keep the settings that were made in other ways."""

from __future__ import annotations

import contextlib
import functools
import json
import time
from collections.abc import Iterable, Sequence
from copy import deepcopy
from typing import TYPE_CHECKING, Any, TypeVar

from ..catalog.applying import error_of
from ..catalog.declared import invalidate_schemas
from ..errors import AlreadyExistsError, ConflictError, DeadlineError, InvalidError, StateError, warn
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import definitions_pb2 as wire
from ..wire import features_pb2 as features
from .fill_progress import showing_fills

if TYPE_CHECKING:
    from ..client import Client

T = TypeVar("T")
_MARKER = "covey.expressions: "
_ATTEMPTS_MAX = 10
_BACKFILL_SECONDS_MAX = 3_600
_POLL_SECONDS = 0.2


def run(client: Client, plan: Plan[T]) -> T:
    """Runs a plan that is not a method of the client."""
    return client._connection.run(plan)  # noqa: SLF001 (package-internal)


class Catalog:
    """The project's entities, views and services by name."""

    def __init__(self, client: Client) -> None:
        reply = run(client, effects.call(api.GET_CATALOG, features.GetCatalogRequest()))
        self.entities = {it.name: it for it in reply.entities}
        self.views = {it.definition.name: it.definition for it in reply.views}
        self.installing = {it.definition.name for it in reply.views if not it.active}
        self.services = {it.name: it for it in reply.services}
        self.cluster_version: int = reply.cluster_version


def annotation(**fields: object) -> str:
    """A description that marks an object as generated, and holds the arguments that it came from."""
    return _MARKER + json.dumps(fields, ensure_ascii=False, sort_keys=True)


def annotated(definition: features.Entity | features.FeatureService | None) -> dict[str, Any]:
    """The fields of an object's annotation, which may follow other text. Empty if it has none."""
    with contextlib.suppress(ValueError, TypeError):
        return dict(json.loads(definition.description.partition(_MARKER)[2])) if definition else {}
    return _declared_events(definition) if isinstance(definition, features.Entity) else {}


def declare(
    client: Client,
    entities: Sequence[features.Entity],
    views: Sequence[features.FeatureView],
    service: features.FeatureService,
) -> None:
    """Applies a service, and atomically adds what its views lack."""
    with showing_fills(functools.partial(run, client), {it.name for it in views}):
        catalog = _after_backfills(client, views)
        for remaining in reversed(range(_ATTEMPTS_MAX)):
            try:
                apply(client, changes_for(catalog, entities, views, service), atomic=True)
                break
            except (InvalidError, StateError, ConflictError):
                # Another client may have added a feature, which its service keeps us from dropping.
                previous, catalog = catalog, _after_backfills(client, views)
                if catalog.views == previous.views or not remaining:
                    raise


def apply(client: Client, definitions: Iterable[wire.Definition], *, atomic: bool = False) -> None:
    """Applies definitions in their wire form, in which stored ones are read and edited."""
    project = run(client, effects.access()).project
    request = wire.ApplyRequest(definitions=definitions, project=project, atomic=atomic)
    reply = wire.ApplyReply(done=not request.definitions)
    while not reply.done:
        reply = run(client, effects.call(api.APPLY, request, is_long=True))
        run(client, invalidate_schemas())
        if reply.HasField("failure"):
            raise error_of(reply.failure)
        for warning in reply.warnings:
            warn(warning)
        request.applied.extend(reply.applied)


def extend(view: features.FeatureView, added: features.FeatureView) -> None:
    """Adds the columns, aggregates and indexes that a view lacks, and marks further columns as PII."""
    columns = {it.name: it for it in view.columns}
    for column in added.columns:
        if column.name not in columns:
            view.columns.append(column)
        elif column.pii:
            columns[column.name].pii = True
    computed = {it.name for it in view.computed}
    view.computed.extend(it for it in added.computed if it.name not in computed)
    joined = {it.name for it in view.joined}
    view.joined.extend(it for it in added.joined if it.name not in joined)
    aggregates = {it.name: it for it in view.aggregates}
    view.aggregates.extend(it for it in added.aggregates if it.name not in aggregates)
    indexes = {it.column: it.similarity for it in view.indexes}
    for index in added.indexes:
        if index.column not in indexes:
            view.indexes.append(index)
        elif indexes[index.column] != index.similarity:
            reason = f"`{index.column}` of `{view.name}` is indexed with another `similarity`"
            raise StateError(reason, "pass that similarity, or store the vectors in another column")


def name_in_use(kind: str, name: str) -> AlreadyExistsError:
    """The error for an object that expressions must not overwrite."""
    return AlreadyExistsError(f"{kind} `{name}` exists, and has another purpose", "pass another `name`")


def _declared_events(entity: features.Entity) -> dict[str, Any]:
    """The annotation that stands for an entity's `events`. Expressions need a time column and one key."""
    roles = entity.events
    if not roles.time or len(entity.join_keys) != 1:
        return {}
    fields = {
        "kind": "events",
        "id": list(roles.id) or [entity.join_keys[0].name],
        "time": roles.time,
        "arrived": roles.arrived or None,
        "known": {it.column: it.at or it.after_micros for it in roles.known},
    }
    return fields | ({"long_names": list(roles.long_names)} if roles.long_names else {})


def _after_backfills(client: Client, views: Sequence[features.FeatureView]) -> Catalog:
    """The catalog, once these views can be read and changed."""
    deadline = time.monotonic() + _BACKFILL_SECONDS_MAX
    while pending := (catalog := Catalog(client)).installing & {it.name for it in views}:
        if time.monotonic() > deadline:
            raise DeadlineError(f"view `{min(pending)}` is still being backfilled", "repeat the call later")
        run(client, effects.sleep(_POLL_SECONDS))
    return catalog


def _marked_copies(catalog: Catalog, views: Sequence[features.FeatureView]) -> list[features.FeatureView]:
    """The PII marks that the streams among these views pass on to the views that are derived from them."""
    marks = {it.name: {column.name for column in it.columns if column.pii} for it in views}
    copies = []
    for derived in (it for it in catalog.views.values() if it.stream in marks and it.name not in marks):
        copy = features.FeatureView(name=derived.name, entity=derived.entity, stream=derived.stream)
        for column in derived.columns:
            if column.name in marks[derived.stream]:
                copy.columns.add(name=column.name, pii=True)
        copies.append(copy)
    return copies


def changes_for(
    catalog: Catalog,
    entities: Sequence[features.Entity],
    views: Sequence[features.FeatureView],
    service: features.FeatureService,
) -> list[wire.Definition]:
    """The definitions that differ from the catalog, once its views have what a service needs."""
    changes = []
    for entity in entities:
        merged = deepcopy(catalog.entities.get(entity.name, entity))
        if merged.join_keys != entity.join_keys:
            raise name_in_use("entity", entity.name)
        if annotated(merged) != annotated(entity):
            merged.description = merged.description.partition(_MARKER)[0] + entity.description
            merged.ClearField("events")
        if merged != catalog.entities.get(entity.name):
            changes.append(wire.Definition(entity=merged))
    for view in (*views, *_marked_copies(catalog, views)):
        grown = deepcopy(catalog.views.get(view.name, view))
        if (grown.entity, grown.stream) != (view.entity, view.stream):
            raise name_in_use("view", view.name)
        extend(grown, view)
        if grown != catalog.views.get(view.name):
            changes.append(wire.Definition(feature_view=grown))
    stored, service = catalog.services.get(service.name, service), deepcopy(service)
    if annotated(stored) != annotated(service):
        raise name_in_use("service", service.name)
    service.description, service.owner, service.tags[:] = stored.description, stored.owner, stored.tags
    # An unchanged definition is not applied, so it needs no permission to alter it.
    if changes or service != catalog.services.get(service.name):
        changes.append(wire.Definition(feature_service=service))
    return changes

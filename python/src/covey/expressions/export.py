"""Collects stored definitions, with all that they depend on."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from ..errors import NotFoundError, StateError
from ..registry.versions import find_version
from ..transport import api, effects
from ..wire import definitions_pb2 as wire
from ..wire import features_pb2 as features
from ..wire import training_pb2
from .declaring import Catalog, annotated, run

if TYPE_CHECKING:
    from ..client import Client


def catalog_definitions(
    catalog: Catalog, views: Iterable[str], services: Sequence[features.FeatureService]
) -> list[wire.Definition]:
    """Services and views, with their streams and entities. Views are complete, so applying drops nothing."""
    names = {*views, *(it.view for service in services for it in service.views)} - {""}
    for missing in names - catalog.views.keys():
        raise NotFoundError(f"view `{missing}` does not exist", "store its rows again")
    found = [catalog.views[it] for it in sorted(names | {catalog.views[it].stream or it for it in names})]
    readers = [catalog.services[it.name] for it in found if annotated(catalog.services.get(it.name))]
    return [
        *(_entity(catalog.entities[it.entity]) for it in found),
        *(wire.Definition(feature_view=it) for it in found),
        *(wire.Definition(feature_service=it) for it in (*readers, *services)),
    ]


def _entity(entity: features.Entity) -> wire.Definition:
    """An entity without the roles that its description holds, so that every release can apply it."""
    definition = wire.Definition(entity=entity)
    if entity.events.adopted:
        definition.entity.ClearField("events")
    return definition


def dataset_definitions(
    catalog: Catalog, service: features.FeatureService, dataset: features.DatasetSpec
) -> list[wire.Definition]:
    """A dataset with its service and views."""
    if dataset.spine.HasField("file"):
        reason = f"the examples of `{dataset.name}` are the rows of `at`, which YAML cannot hold"
        raise StateError(reason, "export the views with `Events.to_yaml`, and keep the code that builds `at`")
    views = [annotated(service)["source"], dataset.spine.grid.view]
    return [*catalog_definitions(catalog, views, [service]), wire.Definition(dataset=dataset)]


def training(client: Client, model: str, version: int, alias: str = "") -> list[wire.Definition]:
    """A job that trains a version again on the newest training set. Empty for an imported version."""
    job = run(client, find_version(model, version, None)).spec.lineage.job
    if not job:
        return []
    spec = run(client, effects.call(api.GET_JOB, training_pb2.GetJobRequest(id=job))).spec
    spec.alias, spec.dataset_version = alias, 0
    return [wire.Definition(training=training_pb2.SubmitJobRequest(id=f"{model}-v{version}", spec=spec))]

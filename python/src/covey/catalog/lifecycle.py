"""Plans changes, shows lineage and rolls deployments back."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

from ..definitions import Dataset, Definition, Pipeline, Training
from ..offline import datasets
from ..presentation.display import Card
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import check_version
from ..wire import definitions_pb2 as wire
from ..wire import serving_pb2 as serving
from . import projects
from .applying import sort_definitions, warn_about_settings
from .declared import invalidate_schemas

# The request field for each kind that the server can plan, in the order of its response.
_PLANNED = {
    "Namespace": "namespaces",
    "Project": "projects",
    "Entity": "entities",
    "FeatureView": "views",
    "Share": "shares",
    "FeatureService": "services",
    "Pipeline": "pipelines",
    "Deployment": "deployments",
    "Monitor": "monitors",
    "Role": "roles",
    "RoleBinding": "bindings",
}
_NOT_VALIDATED = "not validated, because its project does not exist yet"


@dataclass(frozen=True)
class Change(Card):
    """What applying a definition would do."""

    kind: str
    name: str
    # "create", "update", "unchanged" or "reject"; "not compared" for sources, models and training jobs.
    action: str
    # Why the definition would be rejected.
    rejection: str = ""
    # The old and new value of each changed field. An unset value is an empty string.
    fields: dict[str, tuple[str, str]] = field(default_factory=dict)
    # Deployments that keep the earlier definition until a retrained version is deployed.
    deployments: list[str] = field(default_factory=list)
    # Aggregates that will be backfilled from stored history.
    backfills: list[str] = field(default_factory=list)
    # Dataset versions that become stale, as NAME@VERSION.
    stale_datasets: list[str] = field(default_factory=list)
    # Data that the change discards, and the versions that need it.
    warnings: list[str] = field(default_factory=list)


def plan(*definitions: Definition, atomic: bool = False) -> Plan[list[Change]]:
    """Returns what `apply` would change and what depends on it, like `covey plan`. Changes nothing.

    Emits a warning for each setting that would have no effect.

    Args:
        definitions: Objects such as `covey.Entity` and `covey.FeatureView`, in any order.
        atomic: Whether to plan an atomic apply.
    """
    ordered: list[Any] = sort_definitions(definitions)
    yield from projects.reject_qualified_names(ordered)
    is_new_project = yield from projects.is_pending(ordered)
    request = wire.CheckDefinitionsRequest(atomic=atomic)
    for definition in ordered:
        if is_new_project and not isinstance(definition, projects.CLUSTER_KINDS):
            continue
        if name := _PLANNED.get(type(definition).__name__):
            getattr(request, name).append(definition.wire())
    method = replace(api.PLAN_DEFINITIONS, is_cluster_wide=is_new_project)
    reply = yield from effects.call(method, request)
    # The server does not see the datasets that these definitions would build.
    defined = {each.name for each in ordered if isinstance(each, Dataset)}
    awaited = {(it.name, "dataset") for it in ordered if isinstance(it, Pipeline) and it.dataset in defined}
    found = [each for each in reply.settings.warnings if (each.name, each.field) not in awaited]
    warn_about_settings(found, reply.settings.incomplete)
    stale = {dataset for change in reply.changes for dataset in change.stale_datasets}
    planned, changes = iter(reply.changes), []
    for definition in ordered:
        kind = type(definition).__name__
        label = definition.id if isinstance(definition, Training) else definition.name
        if is_new_project and not isinstance(definition, projects.CLUSTER_KINDS):
            changes.append(Change(kind, label, "create", warnings=[_NOT_VALIDATED]))
        elif kind in _PLANNED:
            changes.append(_change(kind, label, next(planned)))
        elif isinstance(definition, Dataset):
            changes.append(Change(kind, definition.name, (yield from _dataset_action(definition, stale))))
        else:
            changes.append(Change(kind, label, "not compared"))
    return changes


def _change(kind: str, name: str, planned: wire.PlannedChange) -> Change:
    return Change(
        kind,
        name,
        planned.action or "reject",
        planned.rejection,
        {each.field: (each.before, each.after) for each in planned.fields},
        list(planned.deployments),
        list(planned.backfills),
        list(planned.stale_datasets),
        list(planned.warnings),
    )


def _dataset_action(dataset: Dataset, stale: set[str]) -> Plan[str]:
    version = yield from datasets.up_to_date(dataset.wire(), definitions_only=True)
    if version and f"{dataset.name}@{version}" not in stale:
        return "unchanged"
    return "update" if (yield from datasets.versions(dataset.name)) else "create"


def lineage(of: str = "") -> Plan[list[tuple[str, str]]]:
    """Returns the dependency graph, as pairs of an object and one that it depends on.

    Args:
        of: Limits the graph to what is upstream or downstream of an object, such as `view/payments` or
            `model/fraud@3`.
    """
    reply = yield from effects.call(api.GET_LINEAGE, wire.GetLineageRequest(object=of))
    return [(edge.object, edge.depends_on) for edge in reply.edges]


def rollback(deployment: str, *, to: int | None = None, reason: str = "manual rollback") -> Plan[int]:
    """Returns a deployment to its previous version, like `covey rollback`, and returns that version.

    Args:
        deployment: The deployment name.
        to: The model version to serve instead of the previous one.
        reason: The reason to record in the rollout history.
    """
    check_version(to)
    request = serving.RollBackRequest(name=deployment, version=to or 0, reason=reason)
    status = yield from effects.call(api.ROLL_BACK, request)
    yield from invalidate_schemas()
    return status.stable

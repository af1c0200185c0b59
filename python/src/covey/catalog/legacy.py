"""Plans and applies definitions through the RPCs of releases 0.2 and 0.3, for rolling upgrades.

Later nodes do this themselves, so new kinds and options are not added here. Requests are sorted by kind.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ..errors import DeadlineError, Error, PermissionDeniedError, UnsupportedError, warn
from ..features.sources import declare_source
from ..offline import datasets
from ..transport import api, effects
from ..transport.effects import Method, Plan
from ..wire import access_pb2 as access
from ..wire import cluster_pb2 as cluster
from ..wire import definitions_pb2 as wire
from ..wire import features_pb2 as features
from ..wire import monitoring_pb2 as monitoring
from ..wire import projects_pb2, serving_pb2
from . import projects
from .documents import content, identify, in_context
from .settings import check_settings, warn_about_settings

_CATALOG = {"Entity": "entities", "FeatureView": "views", "FeatureService": "services"}
# The field of a dry run for each kind.
_PLANNED = {
    **_CATALOG,
    "Namespace": "namespaces",
    "Project": "projects",
    "Share": "shares",
    "Pipeline": "pipelines",
    "Deployment": "deployments",
    "Monitor": "monitors",
    "Role": "roles",
    "RoleBinding": "bindings",
}
_CALLS: dict[str, tuple[Method[Any], Callable[[Any], Any]]] = {
    "Project": (api.APPLY_PROJECT, lambda it: projects_pb2.ApplyProjectRequest(project=it)),
    "Share": (api.SHARE_VIEW, lambda it: projects_pb2.ShareViewRequest(share=it)),
    "Pipeline": (api.APPLY_PIPELINE, lambda it: monitoring.ApplyPipelineRequest(pipeline=it)),
    "Deployment": (api.APPLY_DEPLOYMENT, lambda it: serving_pb2.ApplyDeploymentRequest(spec=it)),
    "Monitor": (api.APPLY_MONITOR, lambda it: monitoring.ApplyMonitorRequest(monitor=it)),
    "Role": (api.APPLY_ROLE, lambda it: access.ApplyRoleRequest(role=it)),
    "RoleBinding": (api.APPLY_ROLE_BINDING, lambda it: access.ApplyRoleBindingRequest(binding=it)),
}
_CLUSTER_KINDS = [kind.__name__ for kind in projects.CLUSTER_KINDS]
_OBJECTS_MAX = 100
_POLL_SECONDS = 0.05


def apply(request: wire.ApplyRequest) -> Plan[wire.ApplyReply]:
    """Applies the next definition or batch of catalog objects, as `Apply` does."""
    kinds = _kinds(request)
    pending = sorted(set(range(len(kinds))) - {it.position for it in request.applied})
    if not pending:
        applied = [(*identify(request.definitions[it.position]), it.version) for it in request.applied]
        yield from check_settings(
            [
                wire.AppliedObject(kind=kind, name=name, version=version)
                for kind, name, version in applied
                if kind not in _CATALOG
            ]
        )
        return wire.ApplyReply(done=True)
    if request.atomic and kinds[pending[0]] == "Share":
        pending.sort(key=lambda it: kinds[it] not in _CATALOG)
    kind, name = identify(request.definitions[pending[0]])
    if kind in ("Model", "Dataset", "Training"):
        return wire.ApplyReply(delegated=pending[0])
    if kind in _CATALOG:
        return (yield from _apply_catalog(request, [it for it in pending if kinds[it] in _CATALOG]))
    try:
        version = yield from _apply_one(kind, content(request.definitions[pending[0]]))
    except Error as error:
        raise in_context(error, kind, name) from None
    return wire.ApplyReply(applied=[wire.AppliedDefinition(position=pending[0], version=version)])


def plan(request: wire.ApplyRequest) -> Plan[wire.PlanApplyReply]:
    """Plans the definitions, as `PlanApply` does. Those in a new project are not validated."""
    kinds, is_new_project = _kinds(request), False
    if request.project in {it.project.name for it in request.definitions if it.HasField("project")}:
        listed = yield from effects.call(api.LIST_PROJECTS, projects_pb2.ListProjectsRequest())
        is_new_project = all(each.name != request.project for each in listed.projects)
    planned = [
        it for it, kind in enumerate(kinds) if kind in (_CLUSTER_KINDS if is_new_project else _PLANNED)
    ]
    method = replace(api.PLAN_DEFINITIONS, is_cluster_wide=is_new_project)
    dry_run = yield from effects.call(method, _dry_run(request, planned))
    changes = dict(zip(planned, dry_run.changes, strict=True))
    stale = {dataset for change in dry_run.changes for dataset in change.stale_datasets}
    reply = wire.PlanApplyReply(settings=wire.SettingsReport(incomplete=dry_run.settings.incomplete))
    # The server does not see the datasets that these definitions would build.
    defined = {it.dataset.name for it in request.definitions if it.HasField("dataset")}
    awaited = {(it.pipeline.name, "dataset") for it in request.definitions if it.pipeline.dataset in defined}
    reply.settings.warnings.extend(
        it for it in dry_run.settings.warnings if (it.name, it.field) not in awaited
    )
    for position, definition in enumerate(request.definitions):
        kind, name = identify(definition)
        step = reply.steps.add(
            position=position, kind=kind, name=name, change="not compared", details=changes.get(position)
        )
        if position in changes:
            step.change = step.details.action or "rejected"
        elif is_new_project:
            step.change = "create"
            step.details.warnings.append("not validated, because its project does not exist yet")
        elif kind == "Dataset":
            version = yield from datasets.up_to_date(definition.dataset, definitions_only=True)
            step.change = "update" if (yield from datasets.versions(name)) else "create"
            if version and f"{name}@{version}" not in stale:
                step.change = "unchanged"
    return reply


def _kinds(request: wire.ApplyRequest) -> list[str]:
    kinds = [identify(it)[0] for it in request.definitions]
    order = [int(it.ListFields()[0][0].number) for it in request.definitions]
    if request.prune or order != sorted(order) or {"AlertRule", "Job"} & set(kinds):
        reason = "the node has an earlier release, which supports neither `prune` nor YAML files"
        raise UnsupportedError(reason, "use `covey apply`, or upgrade the cluster")
    return kinds


def _dry_run(request: wire.ApplyRequest, positions: list[int]) -> wire.CheckDefinitionsRequest:
    dry_run = wire.CheckDefinitionsRequest(atomic=request.atomic)
    for definition in (request.definitions[it] for it in positions):
        getattr(dry_run, _PLANNED[identify(definition)[0]]).append(content(definition))
    return dry_run


def _apply_one(kind: str, message: Any) -> Plan[int]:
    if kind == "Namespace":
        yield from _apply_namespace(message)
    elif kind == "Source":
        yield from declare_source(message)
    else:
        if kind == "RoleBinding" and message.project:
            # An older node would grant the role cluster-wide. A denial shows that it has projects.
            with contextlib.suppress(PermissionDeniedError):
                yield from projects.require_projects(message.project)
        method, wrap = _CALLS[kind]
        reply = yield from effects.call(method, wrap(message))
        return int(reply.revision) if kind == "Deployment" else 0
    return 0


def _apply_namespace(namespace: cluster.PutNamespaceRequest) -> Plan[None]:
    """Waits until its groups are created, and warns if its data takes too long to move into its regions."""
    stored = (yield from effects.call(api.PUT_NAMESPACE, namespace)).namespace
    if namespace.HasField("regions") and set(namespace.regions.names) != set(stored.regions):
        reason = f"the node ignored the regions of namespace `{namespace.name}`"
        raise UnsupportedError(reason, "upgrade the cluster to release 0.3 or later")

    def is_listed(
        condition: Callable[[cluster.Namespace], bool], *, check_residency: bool = False
    ) -> Plan[bool]:
        reply = yield from effects.call(
            api.LIST_NAMESPACES, cluster.ListNamespacesRequest(check_residency=check_residency)
        )
        return any(it.name == namespace.name and condition(it) for it in reply.namespaces)

    yield from _wait_until(lambda: is_listed(lambda it: it.made), "the namespace's groups to be created")
    if stored.regions:
        try:
            yield from _wait_until(
                lambda: is_listed(lambda it: not it.residency_pending, check_residency=True), ""
            )
        except DeadlineError:
            warn(f"data of `{namespace.name}` may still be outside its regions; see `covey namespace show`")


def _apply_catalog(request: wire.ApplyRequest, pending: list[int]) -> Plan[wire.ApplyReply]:
    """Declares a batch of one kind and waits for its views, or declares all objects atomically."""
    kinds, whole = _kinds(request), _dry_run(request, pending)
    is_first = not any(kinds[it.position] in _CATALOG for it in request.applied)
    if is_first and any(column.pii for view in whole.views for column in view.columns):
        with contextlib.suppress(Error):
            report = (yield from effects.call(api.PLAN_DEFINITIONS, whole)).settings
            warn_about_settings(
                [it for it in report.warnings if it.field == "columns.model_readers"], report.incomplete
            )
    if request.atomic:
        # An older server would ignore the flag, so first call an RPC that came with it.
        with contextlib.suppress(PermissionDeniedError):
            yield from effects.call(api.PLAN_DEFINITIONS, wire.CheckDefinitionsRequest())
    else:
        pending = [it for it in pending[:_OBJECTS_MAX] if kinds[it] == kinds[pending[0]]]
    batch = _dry_run(request, pending)
    declare = features.ApplyCatalogRequest(
        entities=batch.entities, views=batch.views, services=batch.services, atomic=request.atomic
    )
    reply = yield from effects.call(api.APPLY_CATALOG, declare)

    def are_active() -> Plan[bool]:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
        return {it.name for it in batch.views} <= {it.definition.name for it in catalog.views if it.active}

    if batch.views and not request.atomic:
        yield from _wait_until(are_active, "the views to reach every group")
    pairs = zip(pending, reply.applied, strict=True)
    return wire.ApplyReply(
        applied=[wire.AppliedDefinition(position=at, version=it.version) for at, it in pairs]
    )


def _wait_until(condition: Callable[[], Plan[bool]], awaited: str) -> Plan[None]:
    """Polls until the condition holds or the client's timeout expires."""
    deadline = time.monotonic() + (yield from effects.timeout())
    while not (yield from condition()):
        if time.monotonic() > deadline:
            raise DeadlineError(
                f"timed out waiting for {awaited}", "apply the same definitions again shortly"
            )
        yield from effects.sleep(_POLL_SECONDS)

"""Applies definitions in dependency order."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..definitions import (
    Dataset,
    Definition,
    Deployment,
    Entity,
    FeatureService,
    FeatureView,
    Model,
    Monitor,
    Namespace,
    Pipeline,
    Project,
    Role,
    RoleBinding,
    Share,
    Source,
    Training,
)
from ..errors import DeadlineError, Error, InvalidError, PermissionDeniedError, UnsupportedError, warn
from ..features.sources import apply_source
from ..offline import datasets, training
from ..presentation.progress import ProgressCallback, progress_callback
from ..registry import aliases, artifacts, models
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import access_pb2 as access
from ..wire import cluster_pb2 as cluster
from ..wire import definitions_pb2, projects_pb2
from ..wire import features_pb2 as features
from ..wire import monitoring_pb2 as monitoring
from ..wire import registry_pb2 as registry
from ..wire import serving_pb2 as serving
from . import projects
from .declared import invalidate_schemas

_ORDER: tuple[type, ...] = (
    Namespace,
    Project,
    Entity,
    FeatureView,
    Share,
    FeatureService,
    Source,
    Model,
    Dataset,
    Training,
    Pipeline,
    Deployment,
    Monitor,
    Role,
    RoleBinding,
)
_OBJECTS_MAX = 100
_POLL_SECONDS = 0.05
_UNCHECKED = "some definitions were not checked for settings without effect; run `covey doctor`"


@dataclass(frozen=True)
class Applied:
    """An applied object. The version is 0 for unversioned kinds."""

    kind: str
    name: str
    version: int = 0


def apply(
    *definitions: Definition, atomic: bool = False, progress: bool | ProgressCallback = True
) -> Plan[list[Applied]]:
    """Applies definitions idempotently, like `covey apply`.

    Waits until views have reached every group, training sets are built and training jobs have finished. Stops
    at the first rejected definition; earlier ones remain applied. Emits a warning for each setting that has
    no effect.

    Args:
        definitions: Objects such as `covey.Entity` and `covey.FeatureView`, in any order.
        atomic: Whether to commit all entities, views and services together, or none of them.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    ordered = sort_definitions(definitions)
    on_progress = progress_callback(progress)
    yield from projects.reject_qualified_names(ordered)
    yield from invalidate_schemas()
    results = yield from _apply_namespaces(
        [definition for definition in ordered if isinstance(definition, Namespace)]
    )
    results += yield from _apply_each(ordered, [Project], on_progress)
    yield from _warn_about_readers(ordered, atomic)
    if atomic:
        results += yield from _apply_atomically(ordered)
        results += yield from _apply_each(ordered, [Share], on_progress)
    else:
        results += yield from _apply_catalog(ordered, on_progress)
    results += yield from _apply_each(ordered, _ORDER[_ORDER.index(FeatureService) + 1 :], on_progress)
    objects = [
        definitions_pb2.AppliedObject(kind=each.kind, name=each.name, version=each.version)
        for each in results
        if each.kind not in ("Entity", "FeatureView", "FeatureService")
    ]
    yield from _check_settings(objects)
    return results


def _apply_each(
    ordered: list[Definition], kinds: Sequence[type], on_progress: ProgressCallback
) -> Plan[list[Applied]]:
    """Applies the definitions of some kinds, one at a time."""
    results = []
    for definition in ordered:
        if type(definition) not in kinds:
            continue
        name = definition.id if isinstance(definition, Training) else definition.name
        try:
            version = yield from _apply_one(definition, on_progress)
        except Error as error:
            reason = f"{type(definition).__name__} `{name}`: {error.reason}"
            raise type(error)(reason, error.next_step, error.code) from None
        results.append(Applied(type(definition).__name__, name, version))
    return results


def _warn_about_readers(ordered: list[Definition], atomic: bool) -> Plan[None]:
    """Warns about deployments that lose a PII column. A failure does not prevent the change."""
    with contextlib.suppress(Error):
        views = [each.wire() for each in ordered if isinstance(each, FeatureView)]
        if not any(column.pii for view in views for column in view.columns):
            return
        request = definitions_pb2.CheckDefinitionsRequest(
            entities=[each.wire() for each in ordered if isinstance(each, Entity)],
            views=views,
            services=[each.wire() for each in ordered if isinstance(each, FeatureService)],
            atomic=atomic,
        )
        report = (yield from effects.call(api.PLAN_DEFINITIONS, request)).settings
        found = [each for each in report.warnings if each.field == "columns.model_readers"]
        warn_about_settings(found, report.incomplete)


def _check_settings(objects: list[definitions_pb2.AppliedObject]) -> Plan[None]:
    """Warns about settings that have no effect. Raises no error, because the definitions are applied."""
    if not objects:
        return
    request = definitions_pb2.CheckSettingsRequest(objects=objects)
    try:
        report = yield from effects.call(api.CHECK_SETTINGS, request)
    except (UnsupportedError, PermissionDeniedError):
        return  # An older server does not have the method.
    except Error:
        report = definitions_pb2.SettingsReport(incomplete=True)
    warn_about_settings(report.warnings, report.incomplete)


def warn_about_settings(found: Iterable[definitions_pb2.SettingWarning], is_incomplete: bool) -> None:
    """Emits a warning for each setting without effect, and one if some definitions were not checked."""
    for each in found:
        warn(f"{each.kind} `{each.name}`: {each.field}: {each.problem}; {each.fix}")
    if is_incomplete:
        warn(_UNCHECKED)


def sort_definitions(definitions: Sequence[Definition]) -> list[Definition]:
    """Returns the definitions in dependency order."""
    for definition in definitions:
        if type(definition) not in _ORDER:
            raise InvalidError(
                f"`{definition!r}` is not a definition", "pass objects such as covey.Entity(...)"
            )
    return sorted(definitions, key=lambda definition: _ORDER.index(type(definition)))


def _apply_one(definition: Definition, on_progress: ProgressCallback) -> Plan[int]:
    """Applies a non-catalog object and returns its version."""
    match definition:
        case Project() | Share() | Role() | RoleBinding():
            yield from _apply_access(definition)
        case Source():
            yield from apply_source(definition)
        case Model():
            return (yield from _apply_model(definition))
        case Dataset():
            spec = definition.wire()
            return (yield from datasets.up_to_date(spec)) or (yield from datasets.build(spec, on_progress))
        case Training():
            return (yield from training.submit(definition.id, definition.wire(), on_progress)).version
        case Pipeline():
            yield from effects.call(
                api.APPLY_PIPELINE, monitoring.ApplyPipelineRequest(pipeline=definition.wire())
            )
        case Deployment():
            request = serving.ApplyDeploymentRequest(spec=definition.wire())
            return (yield from effects.call(api.APPLY_DEPLOYMENT, request)).revision
        case Monitor():
            yield from effects.call(
                api.APPLY_MONITOR, monitoring.ApplyMonitorRequest(monitor=definition.wire())
            )
    return 0


def _apply_access(definition: Project | Share | Role | RoleBinding) -> Plan[None]:
    """Applies a definition that determines who may use which objects."""
    match definition:
        case Project():
            yield from effects.call(
                api.APPLY_PROJECT, projects_pb2.ApplyProjectRequest(project=definition.wire())
            )
        case Share():
            yield from effects.call(api.SHARE_VIEW, projects_pb2.ShareViewRequest(share=definition.wire()))
        case Role():
            yield from effects.call(api.APPLY_ROLE, access.ApplyRoleRequest(role=definition.wire()))
        case RoleBinding():
            if definition.project:
                # An older node would grant the role cluster-wide. A denial shows that it has projects.
                with contextlib.suppress(PermissionDeniedError):
                    yield from projects.require_projects(definition.project)
            yield from effects.call(
                api.APPLY_ROLE_BINDING, access.ApplyRoleBindingRequest(binding=definition.wire())
            )


def _apply_namespaces(desired: list[Namespace]) -> Plan[list[Applied]]:
    """Applies namespaces, which entities may reference, and waits until their groups are created."""
    restricted = set()
    for namespace in desired:
        stored = (yield from effects.call(api.PUT_NAMESPACE, namespace.wire())).namespace
        if namespace.regions is not None and set(namespace.regions) != set(stored.regions):
            reason = f"the node ignored the regions of namespace `{namespace.name}`"
            raise UnsupportedError(reason, "upgrade the cluster to release 0.3 or later")
        if stored.regions:
            restricted.add(namespace.name)
    names = {namespace.name for namespace in desired}

    def are_created() -> Plan[bool]:
        reply = yield from effects.call(api.LIST_NAMESPACES, cluster.ListNamespacesRequest())
        return names <= {listing.name for listing in reply.namespaces if listing.made}

    if names:
        yield from _wait_until(are_created, "timed out waiting for the namespace's groups to be created")
    if restricted:
        yield from _await_regions(restricted)
    return [Applied("Namespace", namespace.name) for namespace in desired]


def _await_regions(names: set[str]) -> Plan[None]:
    """Waits until no data of these namespaces is outside their regions, and warns if that takes too long."""
    pending: list[str] = []

    def are_confined() -> Plan[bool]:
        request = cluster.ListNamespacesRequest(check_residency=True)
        reply = yield from effects.call(api.LIST_NAMESPACES, request)
        listed = [each for each in reply.namespaces if each.name in names]
        pending[:] = [f"`{each.name}`: {reason}" for each in listed for reason in each.residency_pending]
        return not pending

    try:
        yield from _wait_until(are_confined, "timed out waiting for data to move into its regions")
    except DeadlineError:
        warn(f"data may still be outside its regions ({'; '.join(pending)}); see `covey namespace show`")


def _apply_atomically(ordered: list[Definition]) -> Plan[list[Applied]]:
    """Applies entities, views and services in one log entry."""
    catalog = [each for each in ordered if isinstance(each, (Entity, FeatureView, FeatureService))]
    if not catalog:
        return []
    # An older server would ignore the flag, so first call an RPC that came with it.
    with contextlib.suppress(PermissionDeniedError):
        yield from effects.call(api.PLAN_DEFINITIONS, definitions_pb2.CheckDefinitionsRequest())
    request = features.ApplyCatalogRequest(
        entities=[each.wire() for each in catalog if isinstance(each, Entity)],
        views=[each.wire() for each in catalog if isinstance(each, FeatureView)],
        services=[each.wire() for each in catalog if isinstance(each, FeatureService)],
        atomic=True,
    )
    reply = yield from effects.call(api.APPLY_CATALOG, request)
    pairs = zip(catalog, reply.applied, strict=True)
    return [Applied(type(each).__name__, each.name, applied.version) for each, applied in pairs]


def _apply_catalog(ordered: list[Definition], on_progress: ProgressCallback) -> Plan[list[Applied]]:
    """Applies entities, views, shares and services, and waits until the views are active in every group."""
    results: list[Applied] = []
    for kind, field in ((Entity, "entities"), (FeatureView, "views"), (FeatureService, "services")):
        if kind is FeatureService:
            results += yield from _apply_each(ordered, [Share], on_progress)
        desired: list[Any] = [each for each in ordered if isinstance(each, kind)]
        for start in range(0, len(desired), _OBJECTS_MAX):
            batch = [each.wire() for each in desired[start : start + _OBJECTS_MAX]]
            request = features.ApplyCatalogRequest()
            getattr(request, field).extend(batch)
            reply = yield from effects.call(api.APPLY_CATALOG, request)
            versions = [applied.version for applied in reply.applied]
            names = [each.name for each in batch]
            results += [
                Applied(kind.__name__, name, number) for name, number in zip(names, versions, strict=True)
            ]
    views = {each.name for each in ordered if isinstance(each, FeatureView)}

    def are_active() -> Plan[bool]:
        catalog = yield from effects.call(api.GET_CATALOG, features.GetCatalogRequest())
        return views <= {view.definition.name for view in catalog.views if view.active}

    if views:
        yield from _wait_until(are_active, "timed out waiting for the views to reach every group")
    return results


def _wait_until(condition: Callable[[], Plan[bool]], reason: str) -> Plan[None]:
    """Polls until the condition holds or the client's timeout expires."""
    deadline = time.monotonic() + (yield from effects.timeout())
    while not (yield from condition()):
        if time.monotonic() > deadline:
            raise DeadlineError(reason, "apply the same definitions again shortly")
        yield from effects.sleep(_POLL_SECONDS)


def _apply_model(model: Model) -> Plan[int]:
    """Registers a model file. If an identical version exists, only the alias moves."""
    file = yield from _upload_file(Path(model.file))
    listing = yield from effects.call(api.LIST_MODELS, registry.ListModelsRequest())
    existing = next((each for each in listing.models if each.name == model.name), None)
    if existing:
        reply = yield from effects.call(api.LIST_VERSIONS, registry.ListVersionsRequest(model=model.name))
        matching = [
            version.number for version in reply.versions if _is_same(model, file.sha256, version.spec)
        ]
        if matching:
            yield from _move_alias(model, max(matching), existing.aliases.get(model.alias or "", 0))
            yield from _check_reference(model, max(matching))
            return max(matching)
    reference = (yield from _upload_file(Path(model.reference))) if model.reference else None
    logged = yield from models.register(
        model.name, file, (model.service, None), model.inputs, reference, model.alias
    )
    yield from aliases.wait_until_served(model.name, model.alias, logged.version)
    return logged.version


def _check_reference(model: Model, version: int) -> Plan[None]:
    """Warns if a reused version was registered with other reference rows than those of its definition."""
    if not model.reference:
        return
    try:
        reference = yield from _upload_file(Path(model.reference))
    except Error as error:
        warn(f"Model `{model.name}`: reference: not compared with that of version {version}: {error.reason}")
        return
    reused = definitions_pb2.AppliedObject(
        kind="Model", name=model.name, version=version, reference=reference
    )
    yield from _check_settings([reused])


def _is_same(model: Model, sha256: str, spec: registry.VersionSpec) -> bool:
    names = [field.name for field in spec.signature]
    has_file = bool(spec.artifacts) and spec.artifacts[0].sha256 == sha256
    return has_file and spec.service == (model.service or "") and list(model.inputs or names) == names


def _move_alias(model: Model, version: int, current_version: int) -> Plan[None]:
    """Moves the alias of a model to this version."""
    if model.alias and version != current_version:
        yield from aliases.set_alias(
            model.name, model.alias, version, expected=current_version, reason="applied"
        )


def _upload_file(path: Path) -> Plan[Any]:
    try:
        data = path.read_bytes()
    except OSError as error:
        raise InvalidError(f"`{path}` cannot be read: {error.strerror}", "correct the path") from None
    return (yield from artifacts.upload(path.name, data))

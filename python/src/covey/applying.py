"""Applies definitions in dependency order."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import api, artifacts, datasets, effects, models, training
from .declared import forget
from .definitions import (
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
    Role,
    RoleBinding,
    Source,
    Training,
)
from .effects import Plan
from .errors import DeadlineError, Error, InvalidError
from .progress import Told, told
from .wire import access_pb2 as access
from .wire import cluster_pb2 as cluster
from .wire import features_pb2 as features
from .wire import monitoring_pb2 as monitoring
from .wire import registry_pb2 as registry
from .wire import serving_pb2 as serving
from .wire import sources_pb2 as sources

_ORDER: tuple[type, ...] = (
    Namespace,
    Entity,
    FeatureView,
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
_PAUSE = 0.05


@dataclass(frozen=True)
class Applied:
    """An applied object. The version is 0 for unversioned kinds."""

    kind: str
    name: str
    version: int = 0


def apply(*definitions: Definition, progress: bool | Told = True) -> Plan[list[Applied]]:
    """Applies definitions idempotently, like `covey apply`.

    Waits until views have reached every group, training sets are built and training jobs have finished. Stops
    at the first rejected definition; earlier ones remain applied.

    Args:
        definitions: Objects such as `covey.Entity` and `covey.FeatureView`, in any order.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    for each in definitions:
        if type(each) not in _ORDER:
            raise InvalidError(f"`{each!r}` is not a definition", "pass objects such as covey.Entity(...)")
    ordered = sorted(definitions, key=lambda each: _ORDER.index(type(each)))
    on_progress = told(progress)
    yield from forget()
    done = yield from _namespaces([each for each in ordered if isinstance(each, Namespace)])
    done += yield from _catalog(ordered)
    for each in ordered:
        if isinstance(each, (Namespace, Entity, FeatureView, FeatureService)):
            continue
        name = each.id if isinstance(each, Training) else each.name
        try:
            version = yield from _apply_one(each, on_progress)
        except Error as error:
            reason = f"{type(each).__name__} `{name}`: {error.reason}"
            raise type(error)(reason, error.next_step, error.code) from None
        done.append(Applied(type(each).__name__, name, version))
    return done


def _apply_one(each: Definition, on_progress: Told) -> Plan[int]:
    """Applies a non-catalog object and returns its version."""
    match each:
        case Source():
            yield from effects.ask(api.APPLY_SOURCE, sources.ApplySourceRequest(source=each.wire()))
        case Model():
            return (yield from _model(each))
        case Dataset():
            return (yield from datasets.build(each.wire(), on_progress))
        case Training():
            return (yield from training.submit(each.id, each.wire(), on_progress)).version
        case Pipeline():
            yield from effects.ask(api.APPLY_PIPELINE, monitoring.ApplyPipelineRequest(pipeline=each.wire()))
        case Deployment():
            request = serving.ApplyDeploymentRequest(spec=each.wire())
            return (yield from effects.ask(api.APPLY_DEPLOYMENT, request)).revision
        case Monitor():
            yield from effects.ask(api.APPLY_MONITOR, monitoring.ApplyMonitorRequest(monitor=each.wire()))
        case Role():
            yield from effects.ask(api.APPLY_ROLE, access.ApplyRoleRequest(role=each.wire()))
        case RoleBinding():
            yield from effects.ask(
                api.APPLY_ROLE_BINDING, access.ApplyRoleBindingRequest(binding=each.wire())
            )
    return 0


def _namespaces(desired: list[Namespace]) -> Plan[list[Applied]]:
    """Applies namespaces, which entities may reference, and waits until their groups are created."""
    for namespace in desired:
        yield from effects.ask(api.PUT_NAMESPACE, namespace.wire())
    names = {namespace.name for namespace in desired}

    def are_made() -> Plan[bool]:
        reply = yield from effects.ask(api.LIST_NAMESPACES, cluster.ListNamespacesRequest())
        return names <= {known.name for known in reply.namespaces if known.made}

    if names:
        yield from _wait_until(are_made, "timed out waiting for the namespace's groups to be created")
    return [Applied("Namespace", namespace.name) for namespace in desired]


def _catalog(ordered: list[Definition]) -> Plan[list[Applied]]:
    """Applies entities, views and services, and waits until the views are active in every group."""
    done = []
    for kind, field in ((Entity, "entities"), (FeatureView, "views"), (FeatureService, "services")):
        desired: list[Any] = [each for each in ordered if isinstance(each, kind)]
        for start in range(0, len(desired), _OBJECTS_MAX):
            part = [each.wire() for each in desired[start : start + _OBJECTS_MAX]]
            reply = yield from effects.ask(api.APPLY_CATALOG, features.ApplyCatalogRequest(**{field: part}))
            versions = [applied.version for applied in reply.applied]
            names = [each.name for each in part]
            done += [
                Applied(kind.__name__, name, number) for name, number in zip(names, versions, strict=True)
            ]
    views = {each.name for each in ordered if isinstance(each, FeatureView)}

    def are_active() -> Plan[bool]:
        catalog = yield from effects.ask(api.GET_CATALOG, features.GetCatalogRequest())
        return views <= {view.definition.name for view in catalog.views if view.active}

    if views:
        yield from _wait_until(are_active, "timed out waiting for the views to reach every group")
    return done


def _wait_until(is_reached: Callable[[], Plan[bool]], reason: str) -> Plan[None]:
    """Polls until the condition holds or the client's timeout expires."""
    until = time.monotonic() + (yield from effects.timeout())
    while not (yield from is_reached()):
        if time.monotonic() > until:
            raise DeadlineError(reason, "apply the same definitions again shortly")
        yield from effects.pause(_PAUSE)


def _model(model: Model) -> Plan[int]:
    """Registers a model file. If an identical version exists, only the alias moves."""
    file = yield from _uploaded(Path(model.file))
    known = yield from effects.ask(api.LIST_MODELS, registry.ListModelsRequest())
    existing = next((each for each in known.models if each.name == model.name), None)
    if existing:
        reply = yield from effects.ask(api.LIST_VERSIONS, registry.ListVersionsRequest(model=model.name))
        same = [version.number for version in reply.versions if _is_same(model, file.sha256, version.spec)]
        if same:
            yield from _point(model, max(same), existing.aliases.get(model.alias or "", 0))
            return max(same)
    reference = (yield from _uploaded(Path(model.reference))) if model.reference else None
    logged = yield from models.register(model.name, file, model.service, model.inputs, reference, model.alias)
    return logged.version


def _is_same(model: Model, sha256: str, spec: registry.VersionSpec) -> bool:
    names = [field.name for field in spec.signature]
    has_file = bool(spec.artifacts) and spec.artifacts[0].sha256 == sha256
    return has_file and spec.service == (model.service or "") and list(model.inputs or names) == names


def _point(model: Model, version: int, now: int) -> Plan[None]:
    """Moves the alias of a model to this version."""
    if model.alias and version != now:
        request = registry.SetAliasRequest(
            model=model.name, alias=model.alias, version=version, expected=now, reason="applied"
        )
        yield from effects.ask(api.SET_ALIAS, request)


def _uploaded(path: Path) -> Plan[Any]:
    try:
        data = path.read_bytes()
    except OSError as error:
        raise InvalidError(f"`{path}` cannot be read: {error.strerror}", "correct the path") from None
    return (yield from artifacts.upload(path.name, data))

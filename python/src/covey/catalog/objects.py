"""Lists, gets and deletes objects. All three address an object by kind, name and optional version."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message

from ..calls.references import ObjectName
from ..deployments.rollouts import find_deployment, pause
from ..errors import Error, InvalidError, NotFoundError, warn
from ..frame import Frame
from ..offline import datasets, jobs
from ..presentation.records import Record, to_frame, to_record
from ..registry import versions
from ..transport import api, effects
from ..transport.effects import Method, Plan
from ..values.arguments import check_version
from ..wire import access_pb2 as access
from ..wire import definitions_pb2 as definitions
from ..wire import features_pb2 as features
from ..wire import monitoring_pb2 as monitoring
from ..wire import projects_pb2 as projects
from ..wire import serving_pb2 as serving
from ..wire import sources_pb2 as sources
from .declared import invalidate_schemas

Kind: TypeAlias = Literal[
    "namespace",
    "project",
    "entity",
    "view",
    "share",
    "service",
    "source",
    "dataset",
    "model",
    "job",
    "pipeline",
    "deployment",
    "monitor",
    "role",
    "role_binding",
]


class Found(Record):
    """The record of an object. Other calls accept it in place of the name."""

    def __init__(self, kind: str, name: str, record: Record) -> None:
        super().__init__(record)
        self.kind, self.name, self.version = kind, name, record.get("version")


@dataclass(frozen=True)
class _Listing:
    method: Method[Any]
    # The response field that holds the objects.
    field: str
    columns: str


_LISTINGS = {
    "namespace": _Listing(api.LIST_NAMESPACES, "namespaces", "name groups home survive"),
    "project": _Listing(api.LIST_PROJECTS, "projects", "name namespace locations created_at description"),
    "entity": _Listing(api.GET_CATALOG, "entities", "name join_keys namespace owner tags description"),
    "view": _Listing(api.GET_CATALOG, "views", "name entity columns schema_version owner tags description"),
    "share": _Listing(api.LIST_SHARES, "shares", "view projects"),
    "service": _Listing(api.GET_CATALOG, "services", "name views request owner tags description"),
    "source": _Listing(api.LIST_SOURCES, "sources", "name view from state rows refused read_at trouble"),
    "dataset": _Listing(
        api.LIST_DATASETS, "datasets", "name version service label rows stale_features created_at"
    ),
    "model": _Listing(api.LIST_MODELS, "models", "name newest_version aliases created_at description"),
    "job": _Listing(api.LIST_JOBS, "jobs", "id state algorithm dataset model version submitted_at reason"),
    "pipeline": _Listing(api.LIST_PIPELINES, "pipelines", "name model alias dataset algorithm"),
    "deployment": _Listing(api.LIST_DEPLOYMENTS, "deployments", "name model alias serving ready errors"),
    "monitor": _Listing(api.LIST_MONITORS, "monitors", "name deployment window watch pipeline"),
    "role": _Listing(api.LIST_ROLES, "roles", "name built_in description"),
    "role_binding": _Listing(api.LIST_ROLE_BINDINGS, "bindings", "name role subjects project"),
}
_DELETIONS: dict[str, tuple[Method[Any], Callable[..., Message]]] = {
    "namespace": (api.DELETE_NAMESPACE, definitions.DeleteRequest),
    "project": (api.DELETE_PROJECT, projects.DeleteProjectRequest),
    "entity": (api.DELETE_ENTITY, definitions.DeleteRequest),
    "view": (api.DELETE_VIEW, definitions.DeleteRequest),
    "service": (api.REMOVE_SERVICE, features.RemoveServiceRequest),
    "source": (api.REMOVE_SOURCE, sources.RemoveSourceRequest),
    "dataset": (api.DELETE_DATASET, definitions.DeleteVersionedRequest),
    "model": (api.DELETE_MODEL, definitions.DeleteVersionedRequest),
    "pipeline": (api.REMOVE_PIPELINE, monitoring.RemovePipelineRequest),
    "deployment": (api.REMOVE_DEPLOYMENT, serving.RemoveDeploymentRequest),
    "monitor": (api.REMOVE_MONITOR, monitoring.RemoveMonitorRequest),
    "role": (api.REMOVE_ROLE, access.RemoveRoleRequest),
    "role_binding": (api.REMOVE_ROLE_BINDING, access.RemoveRoleBindingRequest),
}
_VERSIONED = ("dataset", "model")
# How long a deletion waits to disappear from listings.
_LAG_SECONDS_MAX = 5.0


def list_objects(kind: Kind, name: ObjectName | None = None) -> Plan[Frame]:
    """Lists the objects of a kind, or the versions of one model or dataset.

    A model version's `status` is `verified` or `unverified` if it was imported, and otherwise `trained`.

    Args:
        kind: The kind of object, such as `view`, `model`, `deployment` or `job`.
        name: The model or dataset whose versions to list.
    """
    _check(kind, None)
    if name is None:
        records = yield from _records(kind)
    elif kind == "model":
        return (yield from versions.list_versions(name))
    elif kind == "dataset":
        records = [to_record(each) for each in (yield from datasets.versions(name))]
        if not records:
            raise _not_found(kind, name)
    else:
        raise InvalidError(f"name `{name}` is given, but kind `{kind}` has no versions", "call `Client.get`")
    columns = _LISTINGS[kind].columns.split()
    return to_frame([{column: _summary(each[column]) for column in columns} for each in records], columns)


def get(
    kind: Kind, name: ObjectName, version: int | None = None, *, alias: str | None = None
) -> Plan[Record]:
    """Returns an object's definition and state as a dictionary.

    Args:
        kind: The kind of object, such as `view`, `model`, `deployment` or `job`.
        name: The object's name, a job's ID, or a share's view.
        version: The version of a dataset or model. Defaults to the newest.
        alias: A model alias to resolve instead of a version number.
    """
    _check(kind, version)
    return Found(kind, name, (yield from _get(kind, name, version, alias)))


def _get(kind: Kind, name: str, version: int | None, alias: str | None) -> Plan[Record]:
    if kind == "model":
        return (yield from versions.get_version(name, version, alias))
    if alias is not None:
        raise InvalidError(f"alias `{alias}` is given, but kind `{kind}` has no aliases", "omit it")
    if kind == "dataset":
        return to_record((yield from datasets.find(name, version)))
    if kind == "job":
        return (yield from jobs.get_job(name))
    if kind == "deployment":
        return _deployment((yield from find_deployment(name)))
    request = projects.ListSharesRequest(count_dependents=True) if kind == "share" else None
    for record in (yield from _records(kind, request)):
        if _name(kind, record) == name:
            return record
    raise _not_found(kind, name)


def delete(
    kind: Kind,
    name: ObjectName,
    version: int | None = None,
    *,
    from_projects: str | Sequence[str] | None = None,
    force: bool = False,
) -> Plan[None]:
    """Permanently deletes an object. Raises `StateError` with the names of its dependents, if it has any.

    Args:
        kind: The kind of object. Jobs cannot be deleted.
        name: The object's name.
        version: The version of a dataset or model. Without one, all versions are deleted.
        from_projects: Ends a share only for these projects.
        force: Revokes a share even if other projects depend on it. Their objects then fail.
    """
    _check(kind, version)
    if kind == "share":
        return (yield from _end_share(name, from_projects, force=force))
    if force or from_projects is not None:
        raise InvalidError(f"`force` and `from_projects` do not apply to kind `{kind}`", "omit them")
    if kind not in _DELETIONS:
        raise InvalidError(f"kind `{kind}` cannot be deleted", "to stop a job, call `Client.cancel_job`")
    method, request = _DELETIONS[kind]
    fields: dict[str, Any] = {"version": version} if kind in _VERSIONED else {}
    if kind == "monitor":
        fields["deployment"] = (yield from get(kind, name))["deployment"]
    lacks_history = kind == "source" and (yield from _lacks_history(name))
    yield from effects.call(method, request(name=name, **fields))
    if lacks_history:
        warn(
            f"source `{name}` was removed without a reread of its changed declaration; after applying it "
            "again, only `reread_source` with `everything=True` adds that history"
        )
    yield from invalidate_schemas()
    # Listings come from the node's copy of the catalog, which lags briefly. The deletion stands regardless.
    deadline = time.monotonic() + _LAG_SECONDS_MAX
    with contextlib.suppress(Error):
        while kind not in _VERSIONED and name in [_name(kind, each) for each in (yield from _records(kind))]:
            yield from pause(deadline, f"{kind} `{name}` is still listed")
    return None


def _lacks_history(source: str) -> Plan[bool]:
    with contextlib.suppress(Error):
        reply = yield from effects.call(api.GET_SOURCE, sources.GetSourceRequest(name=source))
        return bool(reply.source.redeclared_at_micros)
    return False


def _end_share(view: str, removed: str | Sequence[str] | None, *, force: bool) -> Plan[None]:
    remaining: list[str] = []
    if removed is not None:
        names = {removed} if isinstance(removed, str) else set(removed)
        if not names:
            raise InvalidError("from_projects is empty", "name a project, or omit it to end the whole share")
        # Shares are listed by project, with unqualified names.
        owner, _, local = view.rpartition(".")
        method = replace(api.LIST_SHARES, project=owner or None)
        shares = (yield from effects.call(method, projects.ListSharesRequest())).shares
        receivers = {project for each in shares if each.view == local for project in each.projects}
        if unknown := names - receivers:
            message = f"from_projects names `{min(unknown)}`, with which view `{view}` is not shared"
            raise InvalidError(message, 'see client.list("share")')
        remaining = sorted(receivers - names)
    share = projects.Share(view=view, projects=remaining)
    yield from effects.call(api.SHARE_VIEW, projects.ShareViewRequest(share=share, force=force))
    yield from invalidate_schemas()


def _check(kind: str, version: int | None) -> None:
    check_version(version)
    if kind not in _LISTINGS:
        raise InvalidError(f"kind `{kind}` is not supported", f"pass one of {', '.join(_LISTINGS)}")
    if version is not None and kind not in _VERSIONED:
        raise InvalidError(f"version {version} is given, but kind `{kind}` has no versions", "omit it")


def _name(kind: str, record: Record) -> str:
    return str(record["view" if kind == "share" else "name"])


def _not_found(kind: str, name: str) -> NotFoundError:
    return NotFoundError(f"{kind} `{name}` does not exist", f'see client.list("{kind}")')


def _records(kind: str, request: Message | None = None) -> Plan[list[Record]]:
    listing = _LISTINGS[kind]
    # Without a filter, every list request is an empty message.
    reply = yield from effects.call(listing.method, request or Empty())
    if kind == "pipeline":
        owners = reply.owners or [access.OwnedObject()] * len(reply.pipelines)
        pairs = zip(reply.pipelines, owners, strict=True)
        return [Record(to_record(it), owner=owned.owner, paused_reason=owned.reason) for it, owned in pairs]
    return [
        _deployment(it) if kind == "deployment" else to_record(it) for it in getattr(reply, listing.field)
    ]


def _deployment(deployment: serving.Deployment) -> Record:
    """Describes a deployment. Its `replicas` and `rollout` are states; `declared` has their definitions."""
    replicas, spec = deployment.replicas, to_record(deployment.spec)
    return Record(
        to_record(deployment),
        declared={name: spec[name] for name in ("replicas", "rollout")},
        serving=sorted({each.version for each in replicas if each.version}),
        ready=sum(each.state == "ready" for each in replicas),
        errors=sorted({deployment.blocked_reason, *(each.error for each in replicas)} - {""}),
    )


def _summary(value: Any) -> Any:
    """Reduces nested objects to their names, and a mapping to `key=value` strings."""
    if isinstance(value, Record):
        return value.get("name") or value["view"]
    if isinstance(value, dict):
        return [f"{key}={each}" for key, each in value.items()]
    return [_summary(each) for each in value] if isinstance(value, list) else value

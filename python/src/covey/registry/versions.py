"""Looks up and describes model versions."""

from __future__ import annotations

import pyarrow as pa

from ..errors import InvalidError, NotFoundError, PermissionDeniedError
from ..frame import Frame, given_columns
from ..presentation.records import Record, label_metrics, to_frame, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import check_version
from ..wire import registry_pb2 as registry

_COLUMNS = ("version", "aliases", "algorithm", "status", "service", "dataset", "created_at", "created_by")


def find_version(model: str, version: int | None, alias: str | None) -> Plan[registry.ModelVersion]:
    """Returns a version by number or alias, or else the newest."""
    check_version(version)
    if version is not None and alias is not None:
        raise InvalidError(f"both version {version} and alias `{alias}` are given", "specify at most one")
    if version is not None or alias is not None:
        request = registry.GetVersionRequest(model=model, number=version, alias=alias)
        return (yield from effects.call(api.GET_VERSION, request))
    reply = yield from effects.call(api.LIST_VERSIONS, registry.ListVersionsRequest(model=model))
    if not reply.versions:
        raise NotFoundError(f"model `{model}` has no version", "call `Client.train` or `Client.log_model`")
    return max(reply.versions, key=lambda each: each.number)


def get_version(model: str, version: int | None, alias: str | None) -> Plan[Record]:
    """Describes one version."""
    found = yield from find_version(model, version, alias)
    return _describe(found, (yield from _aliases(model)))


def list_versions(model: str) -> Plan[Frame]:
    """Lists a model's versions, with a column for each metric."""
    reply = yield from effects.call(api.LIST_VERSIONS, registry.ListVersionsRequest(model=model))
    aliases = yield from _aliases(model)
    records = [_describe(each, aliases) for each in reply.versions]
    metrics = sorted({name for each in records for name in each["metrics"]})
    values = given_columns(to_frame([each["metrics"] for each in records], metrics).arrow, _COLUMNS)
    own = to_frame(records, _COLUMNS)
    return Frame(pa.table({name: own[name] for name in _COLUMNS} | values))


def _aliases(model: str) -> Plan[dict[str, int] | None]:
    """Returns a model's aliases, or `None` if the caller may not list models."""
    try:
        reply = yield from effects.call(api.LIST_MODELS, registry.ListModelsRequest())
    except PermissionDeniedError:
        return None
    for each in reply.models:
        if each.name == model:
            return dict(each.aliases)
    raise NotFoundError(f"model `{model}` does not exist", 'see client.list("model")')


def _describe(version: registry.ModelVersion, aliases: dict[str, int] | None) -> Record:
    fields, lineage = to_record(version), version.spec.lineage
    number = fields.pop("number")
    is_verified = version.spec.verification.rows > 0
    summary = {
        "model": version.model,
        "version": number,
        "aliases": None if aliases is None else sorted(name for name in aliases if aliases[name] == number),
        "status": "verified" if is_verified else "trained" if lineage.job else "unverified",
        "dataset": f"{lineage.dataset}@{lineage.dataset_version}" if lineage.dataset else None,
    }
    return Record(summary | (label_metrics(fields) if lineage.job else fields))

"""Compares and applies model definitions, whose files only the client has."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass
from pathlib import Path

from ..errors import Error, InvalidError, warn
from ..registry import aliases, artifacts, models
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import definitions_pb2 as wire
from ..wire import registry_pb2 as registry
from .settings import check_settings


@dataclass(frozen=True)
class _Registration:
    """A model's latest version that matches its definition, and the version of its alias; 0 for none."""

    version: int
    alias_version: int


def action(model: wire.ModelDefinition) -> Plan[str]:
    """What applying a definition would do."""
    found = yield from _registration(model, _files(model))
    if found is None:
        return "create"
    return (
        "unchanged"
        if found.version and (not model.alias or found.alias_version == found.version)
        else "update"
    )


def apply(model: wire.ModelDefinition) -> Plan[int]:
    """Registers a model and returns its version. If an identical version exists, only the alias moves."""
    files = _files(model)
    found = yield from _registration(model, files)
    if found and found.version:
        if model.alias and found.version != found.alias_version:
            yield from aliases.set_alias(
                model.name, model.alias, found.version, expected=found.alias_version, reason="applied"
            )
        yield from _check_reference(model, found.version)
        return found.version
    uploaded = []
    for name, data in files:
        uploaded.append((yield from artifacts.upload(name, data)))
    reference = (yield from artifacts.upload(*_read(model.reference))) if model.reference else None
    inputs = model.inputs if model.file else []
    logged = yield from models.register(
        model.name, uploaded[0], (model.service, None), inputs, reference, model.alias, files=uploaded[1:]
    )
    yield from aliases.wait_until_served(model.name, model.alias, logged.version)
    return logged.version


def _files(model: wire.ModelDefinition) -> list[tuple[str, bytes]]:
    """The names and contents of the model file and of the others."""
    if model.file:
        return [_read(path) for path in (model.file, *model.files)]
    # These are the bytes that the CLI writes, so that each reuses the other's versions.
    inputs = [
        {"name": it[:-5], "kind": "text"} if it.endswith(":text") else {"name": it} for it in model.inputs
    ]
    image = {"image": model.image} if model.HasField("image") else {}
    description = json.dumps(
        {**image, "command": list(model.command), "inputs": inputs}, separators=(",", ":"), ensure_ascii=False
    )
    return [("external.json", description.encode()), *map(_read, model.files)]


def _read(path: str) -> tuple[str, bytes]:
    try:
        return Path(path).name, Path(path).read_bytes()
    except OSError as error:
        raise InvalidError(f"`{path}` cannot be read: {error.strerror}", "correct the path") from None


def _registration(model: wire.ModelDefinition, files: list[tuple[str, bytes]]) -> Plan[_Registration | None]:
    listing = yield from effects.call(api.LIST_MODELS, registry.ListModelsRequest())
    existing = next((each for each in listing.models if each.name == model.name), None)
    if existing is None:
        return None
    digests = [(name, hashlib.sha256(data).hexdigest()) for name, data in files]
    reply = yield from effects.call(api.LIST_VERSIONS, registry.ListVersionsRequest(model=model.name))
    same = [version.number for version in reply.versions if _is_same(model, digests, version.spec)]
    return _Registration(max(same, default=0), existing.aliases.get(model.alias, 0))


def _is_same(model: wire.ModelDefinition, digests: list[tuple[str, str]], spec: registry.VersionSpec) -> bool:
    derived = (spec.profile_sha256, spec.verification.rows_sha256)
    others = {(it.name, it.sha256) for it in spec.artifacts[1:] if it.sha256 not in derived}
    has_files = (
        bool(spec.artifacts) and spec.artifacts[0].sha256 == digests[0][1] and others == set(digests[1:])
    )
    names = [field.name for field in spec.signature]
    return (
        has_files
        and spec.service == model.service
        and (not model.file or list(model.inputs or names) == names)
    )


def _check_reference(model: wire.ModelDefinition, version: int) -> Plan[None]:
    """Warns if a reused version was registered with other reference rows than those of its definition."""
    if not model.reference:
        return
    try:
        reference = yield from artifacts.upload(*_read(model.reference))
    except Error as error:
        warn(f"Model `{model.name}`: reference: not compared with that of version {version}: {error.reason}")
        return
    yield from check_settings(
        [wire.AppliedObject(kind="Model", name=model.name, version=version, reference=reference)]
    )

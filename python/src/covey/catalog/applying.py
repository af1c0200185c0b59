"""Applies definitions. The server orders and applies them, and delegates models and jobs to the client."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import grpc

from ..definitions import FeatureView
from ..deployments.readiness import warn_about_target
from ..errors import Error, PermissionDeniedError, UnsupportedError, from_status, warn
from ..offline import datasets, training
from ..presentation.progress import ProgressCallback, progress_callback
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import Names
from ..wire import definitions_pb2 as wire
from . import documents, legacy, model_files
from .declared import invalidate_schemas
from .documents import Declared, identify
from .documents import sort_definitions as sort_definitions
from .settings import warn_about_settings as warn_about_settings


@dataclass(frozen=True)
class Applied:
    """An applied object. The version is 0 for unversioned kinds."""

    kind: str
    name: str
    version: int = 0


@dataclass(frozen=True)
class Removed(Applied):
    """An object that `prune` has removed."""


def apply(
    *definitions: Declared,
    atomic: bool = False,
    prune: Names = None,
    progress: bool | ProgressCallback = True,
) -> Plan[list[Applied]]:
    """Applies definitions idempotently, like `covey apply`.

    Waits until views have reached every group, training sets are built and training jobs have finished. Stops
    at the first rejected definition; earlier ones remain applied. Emits a warning for each setting that has
    no effect.

    Args:
        definitions: Objects such as `covey.Entity`, and paths of YAML files or directories, in any order.
        atomic: Whether to commit all entities, views and services together, or none of them.
        prune: Kinds, such as `"Monitor"`, whose other objects in the project are removed.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    request = yield from documents.request(definitions, atomic, prune)
    on_progress = progress_callback(progress)
    for each in request.definitions:
        if each.HasField("batch_prediction"):
            reason = f"BatchPrediction `{each.batch_prediction.id}` cannot be applied from Python"
            raise UnsupportedError(reason, "nothing has changed; use `covey apply`, or `Client.predict_all`")
    removed: list[Applied] = []
    reply = wire.ApplyReply()
    while not reply.done:
        yield from invalidate_schemas()
        try:
            reply = yield from effects.call(api.APPLY, request)
        except (UnsupportedError, PermissionDeniedError):
            reply = yield from legacy.apply(request)
        for warning in reply.warnings:
            warn(warning)
        warn_about_settings(reply.settings.warnings, reply.settings.incomplete)
        request.applied.extend(reply.applied)
        removed += [Removed(each.kind, each.name) for each in reply.removed]
        if reply.HasField("failure"):
            raise _after(
                _with_correction(error_of(reply.failure), definitions), len(request.applied), removed
            )
        if reply.HasField("delegated"):
            try:
                version = yield from _apply_delegated(request.definitions[reply.delegated], on_progress)
            except Error as error:
                raise _after(error, len(request.applied), removed) from None
            request.applied.add(position=reply.delegated, version=version)
    yield from invalidate_schemas()
    for spec in (each.deployment for each in request.definitions if each.HasField("deployment")):
        yield from warn_about_target(spec)
    return [
        Applied(*identify(request.definitions[it.position]), it.version) for it in request.applied
    ] + removed


def error_of(failure: wire.ApplyFailure) -> Error:
    """The exception for the error in a reply."""
    status = next(it for it in grpc.StatusCode if it.value[0] == failure.status)
    error = from_status(status, failure.message, failure.code)
    return type(error)(error.reason, failure.next_step or error.next_step, error.code)


def _with_correction(error: Error, definitions: Sequence[Declared]) -> Error:
    """Adds what to write, if a definition was rejected for a common mistake."""
    if "`covey apply --atomic`" in error.reason:
        reason = error.reason.replace("`covey apply --atomic`", "`atomic=True`")
        return type(error)(reason, error.next_step, error.code)
    views = [each for each in documents.flattened(definitions) if isinstance(each, FeatureView)]
    for view in [each for each in views if f"`{each.name}`" in error.reason] or views:
        for position, aggregate in enumerate(view.aggregates):
            if f"aggregates[{position}]" in error.reason and (
                correction := aggregate.correction(error.reason)
            ):
                return type(error)(error.reason, correction, error.code)
    return error


def _after(error: Error, applied: int, removed: list[Applied]) -> Error:
    """The error of one step, with what the earlier steps have changed."""
    done = ["earlier definitions were applied"] if applied else []
    done += [f"{each.kind} `{each.name}` was removed" for each in removed]
    if not done:
        return error
    steps = [it for it in (error.next_step or "").split("; ") if it and it != "nothing has changed"]
    return type(error)(error.reason, "; ".join(steps + done), error.code)


def _apply_delegated(definition: wire.Definition, on_progress: ProgressCallback) -> Plan[int]:
    """Applies a model, a dataset or a job, and returns its version."""
    kind, name = identify(definition)
    try:
        if kind == "Model":
            return (yield from model_files.apply(definition.model))
        if kind == "Dataset":
            spec = definition.dataset
            return (yield from datasets.up_to_date(spec)) or (yield from datasets.build(spec, on_progress))
        return (yield from training.submit(name, definition.training.spec, on_progress)).version
    except Error as error:
        raise documents.in_context(error, kind, name) from None

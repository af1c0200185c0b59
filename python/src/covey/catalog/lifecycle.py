"""Plans changes, shows lineage and rolls deployments back."""

from __future__ import annotations

from dataclasses import dataclass, field

from ..calls.references import DeploymentName, VersionPath
from ..errors import PermissionDeniedError, UnsupportedError, warn
from ..presentation.display import Card
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import Names, check_version
from ..wire import definitions_pb2 as wire
from ..wire import serving_pb2 as serving
from . import documents, legacy, model_files
from .applying import error_of
from .declared import invalidate_schemas
from .documents import Declared
from .settings import warn_about_settings


@dataclass(frozen=True)
class Change(Card):
    """What applying a definition would do."""

    kind: str
    name: str
    # "create", "update", "unchanged", "reject" or "remove"; "not compared" for a batch prediction.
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


def plan(*definitions: Declared, atomic: bool = False, prune: Names = None) -> Plan[list[Change]]:
    """Returns what `apply` would change and what depends on it, like `covey plan`. Changes nothing.

    Emits a warning for each setting that would have no effect.

    Args:
        definitions: Objects such as `covey.Entity`, and paths of YAML files or directories, in any order.
        atomic: Whether to plan an atomic apply.
        prune: Kinds, such as `"Monitor"`, whose other objects in the project would be removed.
    """
    request = yield from documents.request(definitions, atomic, prune)
    try:
        reply = yield from effects.call(api.PLAN_APPLY, request)
    except UnsupportedError:
        reply = yield from legacy.plan(request)
    if reply.HasField("dry_run_failure"):
        raise error_of(reply.dry_run_failure)
    if reply.HasField("comparison_failure"):
        warn(f"some definitions were not compared: {reply.comparison_failure.message}")
    for notice in reply.notices:
        warn(notice)
    warn_about_settings(reply.settings.warnings, reply.settings.incomplete)
    for step in reply.steps:
        if (step.kind, step.change) == ("Model", "not compared"):
            try:
                step.change = yield from model_files.action(request.definitions[step.position].model)
            except PermissionDeniedError as error:
                warn(f"Model `{step.name}` was not compared: {error.reason}")
    return [_change(step) for step in reply.steps]


def _change(step: wire.ApplyStep) -> Change:
    planned = step.details
    return Change(
        step.kind,
        step.name,
        "reject" if step.change == "rejected" else step.change,
        planned.rejection,
        {each.field: (each.before, each.after) for each in planned.fields},
        list(planned.deployments),
        list(planned.backfills),
        list(planned.stale_datasets),
        list(planned.warnings),
    )


def lineage(of: VersionPath = "") -> Plan[list[tuple[str, str]]]:
    """Returns the dependency graph, as pairs of an object and one that it depends on.

    Args:
        of: Limits the graph to what is upstream or downstream of an object, such as `view/payments` or
            `model/fraud@3`.
    """
    reply = yield from effects.call(api.GET_LINEAGE, wire.GetLineageRequest(object=of))
    return [(edge.object, edge.depends_on) for edge in reply.edges]


def rollback(
    deployment: DeploymentName, *, to: int | None = None, reason: str = "manual rollback"
) -> Plan[int]:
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

"""Erases entities, and reports what was erased and what remains."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timezone

from ..errors import Error, StateError
from ..expressions.erasing import stored_keys
from ..transport import api, effects
from ..transport.effects import Plan
from ..values import columns, conversion
from ..values.tables import Rows, to_original_table
from ..wire import features_pb2 as features


@dataclass(frozen=True)
class RewrittenDataset:
    """A training set version that an erasure derived from an earlier one."""

    dataset: str
    from_version: int
    # `None` in a dry run.
    version: int | None
    # 0 for a copy that keeps the newest version the newest.
    removed_rows: int


@dataclass(frozen=True)
class ErasureReport:
    """What an erasure has changed, or in a dry run would change."""

    dry_run: bool
    # The counts by kind and object, such as `("rows", "cards")`.
    erased: dict[tuple[str, str], int]
    rewritten: list[RewrittenDataset]
    # The objects that still hold or may hold the entities' data.
    left: list[str]
    # The places that cannot be searched.
    unsearched: list[str]
    # For each node that has not purged its files yet, the reason. It continues automatically.
    pending_nodes: dict[str, str]


@dataclass(frozen=True)
class UnfinishedErasure:
    """An erasure that is running, or that the cluster will resume."""

    id: str
    # Whether no node has reported its progress for 30 seconds.
    is_interrupted: bool
    # What it was last erasing, such as `predictions`.
    step: str
    node: str
    entities: int
    requested_by: str
    started_at: datetime


def erasures() -> Plan[list[UnfinishedErasure]]:
    """Lists the erasures that are running or were interrupted, oldest first."""
    reply = yield from effects.call(api.LIST_ERASURES, features.ListErasuresRequest())
    return [
        UnfinishedErasure(
            id=each.id,
            is_interrupted=each.interrupted,
            step=each.step,
            node=each.node,
            entities=each.entities,
            requested_by=each.requested_by,
            started_at=datetime.fromtimestamp(each.started_at_micros / 1e6, timezone.utc),
        )
        for each in reply.erasures
    ]


def erase(
    entities: Rows,
    *,
    dry_run: bool = False,
    rewrite_datasets: bool = False,
    suppress_pushes: bool = False,
    defer_purge: bool = False,
) -> Plan[ErasureReport]:
    """Permanently erases entities, with the predictions, training sets and batch results that contain them.

    It is safe to repeat, and the cluster finishes it if the call is interrupted. Backups are not changed.

    Args:
        entities: Up to 1,000 rows whose columns are exactly the join keys of an entity. If a name is
            ambiguous, write `ENTITY.KEY` for one entity, or `*.KEY` for all.
        dry_run: Whether to only report what would change.
        rewrite_datasets: Whether to replace each affected training set with a new version without the
            entities' rows, instead of only erasing it.
        suppress_pushes: Whether to also drop later pushes of rows whose event time is not after the erasure.
        defer_purge: Whether to return once the data is unreadable. Each node removes it from its files within
            its `--purge-every`, for many erasures at once.

    Raises:
        Error: If a training set could not be rewritten. Everything else is erased.
    """
    keys = yield from stored_keys(to_original_table(entities))
    table = columns.encode((yield from conversion.prepare(keys, {})))
    if dry_run:
        plan = features.PlanErasureRequest(entities=table, rewrite_datasets=rewrite_datasets)
        reply = yield from effects.call(api.PLAN_ERASURE, plan, is_long=True)
    else:
        if suppress_pushes:
            suppression = features.SuppressPushesRequest(entities=table)
            yield from effects.call(api.SUPPRESS_PUSHES, suppression, is_long=True)
        method = api.ERASE_AND_REWRITE if rewrite_datasets else api.ERASE_ENTITIES
        request = features.EraseEntitiesRequest(entities=table, defer_purge=defer_purge)
        try:
            reply = yield from effects.call(method, request, is_long=True)
        except StateError as error:
            # An erasure that lacks a group fails after it has changed the others.
            next_step = "meet the precondition in the message, then retry; an erasure is safe to repeat"
            raise StateError(error.reason, next_step, error.code) from None
    if reply.failed_rewrites:
        raise Error(
            f"training set versions that could not be rewritten still hold the entities "
            f"({reply.failed_rewrites}); not erased: {'; '.join(reply.left)}",
            "repeat the erasure, or omit `rewrite_datasets` to erase these versions whole",
        )
    return ErasureReport(
        dry_run=dry_run,
        erased={(each.kind, each.name): each.count for each in reply.erased},
        rewritten=[
            RewrittenDataset(each.dataset, each.from_version, each.version or None, each.removed_rows)
            for each in reply.rewritten
        ],
        left=list(reply.left),
        unsearched=list(reply.unsearched),
        pending_nodes={each.node: each.obstacle for each in reply.nodes if each.obstacle},
    )

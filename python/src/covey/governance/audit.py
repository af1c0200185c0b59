"""Reads the audit log."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone

from ..calls.references import ObjectPath, ProjectName
from ..presentation.display import Card
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.durations import Timestamp, timestamp_micros
from ..wire import access_pb2 as access

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


@dataclass(frozen=True)
class AuditRecord(Card):
    """A change, or aggregated reads or denials."""

    at: datetime
    by: str
    # How the caller authenticated, and its address.
    method: str
    source: str
    operation: str
    object: str
    detail: str
    # "done" or "denied".
    outcome: str
    times: int
    # The old and new value of each changed field, as in `Change.fields`, without secrets.
    changes: dict[str, tuple[str, str]]
    # Whether parts of the definition were omitted because of its size.
    changes_truncated: bool


def audit(
    of: ObjectPath = "",
    *,
    by: str = "",
    operation: str = "",
    project: ProjectName = "",
    start: Timestamp | None = None,
    end: Timestamp | None = None,
) -> Plan[list[AuditRecord]]:
    """Returns the matching audit records, oldest first, like `covey audit list`.

    Args:
        of: An object such as `deployment/fraud`, or a kind such as `deployment`.
        by: A user or token name.
        operation: An operation such as `set alias`.
        project: The project that owns the object.
        start: The inclusive start time.
        end: The exclusive end time.
    """
    request = access.ListAuditRequest(
        object=of,
        by=by,
        operation=operation,
        project=project,
        from_micros=None if start is None else timestamp_micros("start", start),
        until_micros=None if end is None else timestamp_micros("end", end),
    )
    pages: list[access.ListAuditReply] = []
    yield from effects.watch(api.LIST_AUDIT, request, pages.append)
    return sorted((_record(each) for page in pages for each in page.records), key=lambda each: each.at)


def _record(record: access.AuditRecord) -> AuditRecord:
    return AuditRecord(
        at=_EPOCH + timedelta(microseconds=record.at_micros),
        by=record.by,
        method=record.method,
        source=record.source,
        operation=record.operation,
        object=record.object,
        detail=record.detail,
        outcome=record.outcome,
        times=record.times,
        changes={each.field: (each.before, each.after) for each in record.changes},
        changes_truncated=record.changes_truncated,
    )

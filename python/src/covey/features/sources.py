"""Declares sources and reports their progress."""

from __future__ import annotations

from ..calls.references import SourceName
from ..definitions import Source
from ..errors import InvalidError, StateError, UnsupportedError
from ..presentation.records import Record, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import sources_pb2 as sources

# How often the end of a reread is checked.
_POLL_SECONDS = 0.25


def apply_source(definition: Source) -> Plan[None]:
    """Declares a source."""
    return declare_source(definition.wire())


def declare_source(source: sources.Source) -> Plan[None]:
    """Declares a source. A node of an earlier release ignores the options, and so does not return them."""
    applied = yield from effects.call(api.APPLY_SOURCE, sources.ApplySourceRequest(source=source))
    if applied.options != source.options:
        raise UnsupportedError(
            f"source `{source.name}` was applied without its options, which this node does not support",
            "delete the source, upgrade the cluster, and apply it again",
        )


def source_status(name: SourceName) -> Plan[Record]:
    """Returns a source's definition, `state`, counters and lag.

    `parts` lists its failed and skipped files, or its partitions with their offsets and errors.

    Args:
        name: The source's name.
    """
    reply = yield from effects.call(api.GET_SOURCE, sources.GetSourceRequest(name=name))
    return to_record(reply)


def approve_source(name: SourceName) -> Plan[Record]:
    """Approves a deletion above a source's `delete_percent_max`, or acknowledges an applied one.

    Returns the deletion: its `rows`, the `view_rows` before it, and its `stage` until now.

    Args:
        name: The source's name.
    """
    decision = sources.ReviewSourceRequest.DECISION_APPROVE_DELETION
    reply = yield from effects.call(
        api.REVIEW_SOURCE, sources.ReviewSourceRequest(name=name, decision=decision)
    )
    return to_record(reply.mass_deletion)


def reread_source(name: SourceName, *, everything: bool = False, keep_history: bool = False) -> Plan[int]:
    """Gives past reads the rows and values of a changed declaration, as if it had always applied.

    Waits until that is done, and returns the number of changed events. Existing training sets do not change.

    Args:
        name: The source's name.
        everything: Whether to extend all other changes into the past too, as a first load would.
        keep_history: Whether only to remove the warning, so that the declaration applies from its change on.
    """
    if everything and keep_history:
        raise InvalidError("`everything` and `keep_history` are both set", "pass at most one")
    request = sources.ReviewSourceRequest(name=name)
    request.decision = request.DECISION_REREAD_ALL if everything else request.DECISION_REREAD
    if keep_history:
        request.decision = request.DECISION_KEEP_HISTORY
    yield from effects.call(api.REVIEW_SOURCE, request)
    while not keep_history:
        status = (yield from effects.call(api.GET_SOURCE, sources.GetSourceRequest(name=name))).source
        if not status.rereading:
            return status.reread_events
        if status.state == sources.SOURCE_STATE_STOPPED:
            reason = f"source `{name}` is stopped: {status.trouble}"
            raise StateError(reason, "fix that; the reread then continues automatically")
        yield from effects.sleep(_POLL_SECONDS)
    return 0

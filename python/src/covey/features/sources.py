"""Declares sources and reports their progress."""

from __future__ import annotations

from ..calls.references import SourceName
from ..definitions import Source
from ..errors import UnsupportedError
from ..presentation.records import Record, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import sources_pb2 as sources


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

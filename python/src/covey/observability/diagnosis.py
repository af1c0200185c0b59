"""The problems that a cluster finds in itself."""

from __future__ import annotations

import pyarrow as pa

from ..frame import Frame
from ..presentation.records import to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import cluster_pb2 as cluster

_SCHEMA = pa.schema(dict.fromkeys(("severity", "topic", "subject", "what", "next"), pa.string()))


def doctor() -> Plan[Frame]:
    """Checks the nodes, their data and the definitions, and returns one row per finding, worst first.

    `severity` is `critical`, `warning` or `notice`. `what` describes the problem of the `subject`, and `next`
    how to fix it.
    """
    findings = (yield from effects.call(api.EXAMINE, cluster.ExamineRequest())).findings
    rows = [to_record(each) for each in sorted(findings, key=lambda each: -each.severity)]
    return Frame(pa.Table.from_pylist(rows, _SCHEMA))

"""Reads a deployment's prediction log."""

from __future__ import annotations

from ..calls.references import DeploymentName
from ..frame import Frame
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.durations import Timestamp, timestamp_micros
from ..values.tables import from_parquet
from ..wire import monitoring_pb2 as monitoring


def prediction_log(
    deployment: DeploymentName,
    *,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    flush: bool = False,
) -> Plan[Frame]:
    """Downloads a deployment's logged predictions, with their keys, features, outputs and labels.

    Args:
        deployment: The deployment name.
        since: The earliest event time.
        until: The exclusive end of the event times.
        flush: Whether to commit buffered predictions first.
    """
    if flush:
        yield from effects.call(api.FLUSH_DRIFT, monitoring.FlushDriftRequest(deployment=deployment))
    request = monitoring.ExportPredictionsRequest(deployment=deployment)
    if since is not None:
        request.from_micros = timestamp_micros("since", since)
    if until is not None:
        request.until_micros = timestamp_micros("until", until)
    parts: list[bytes] = []
    yield from effects.watch(api.EXPORT_PREDICTIONS, request, lambda reply: parts.append(reply.data))
    return Frame(from_parquet(parts))

"""Live model quality, computed from logged predictions and their labels."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from typing import Any

import pyarrow as pa
from google.protobuf.message import Message

from ..calls.references import DeploymentName
from ..errors import InvalidError
from ..frame import Frame
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import Names, names
from ..values.columns import TIMESTAMP
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from ..wire import labels_pb2 as labels
from ..wire import monitoring_pb2 as monitoring

_PART = [
    ("window", TIMESTAMP),
    ("model", pa.string()),
    ("version", pa.int64()),
    ("segment", pa.string()),
    ("mature", pa.bool_()),
]
_COUNTS = ("predictions", "labels", "defaulted_labels", "invalid_labels")
_COVERAGE = ("days", "entities")
_INTERVAL = ("value", "lower", "upper")
_METRICS = pa.schema(
    [
        *_PART,
        ("metric", pa.string()),
        *((name, pa.float64()) for name in _INTERVAL),
        *((name, pa.int64()) for name in ("events", *_COUNTS)),
        ("reason", pa.string()),
        *((name, pa.int64()) for name in _COVERAGE),
    ]
)
_ESTIMATED = {"value": "estimate", "lower": "estimate_lower", "upper": "estimate_upper"}
_METRICS_WITH_ESTIMATES = pa.schema(
    [
        *_METRICS,
        *((name, pa.float64()) for name in _ESTIMATED.values()),
        ("calibrated_on", pa.string()),
        ("calibration_labels", pa.int64()),
        ("estimate_note", pa.string()),
    ]
)
_BINS = pa.schema(
    [
        *_PART,
        ("bin", pa.int64()),
        ("rows", pa.int64()),
        ("predicted", pa.float64()),
        ("observed", pa.float64()),
    ]
)


def performance(
    deployment: DeploymentName,
    *,
    metrics: Names = None,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    segment: str | None = None,
    query: str | None = None,
    window: Duration | None = None,
    estimate: bool = False,
    flush: bool = False,
) -> Plan[Frame]:
    """Returns a deployment's live quality: one row per window, version, segment and metric, oldest first.

    `lower` and `upper` bound the 95% confidence interval, and `reason` explains a missing value. `segment` is
    `COLUMN=VALUE`, or null for the whole window. `days` and `entities` count what the labels cover.
    Windows without labels are left out, unless `estimate` is set.

    Args:
        deployment: A deployment with `log_predictions` enabled.
        metrics: Metric names such as `precision_at_0.8`. Defaults to those of the monitor and the task.
        since: Only windows that end after this event time.
        until: Only windows that start before this event time.
        segment: A logged join key or feature to segment by. Defaults to the monitor's segments.
        query: A logged column whose equal values form a query, for NDCG. Defaults to the monitor's.
        window: The window length. Defaults to the monitor's, or one day.
        estimate: Whether to also estimate a binary classifier's quality from its calibrated scores. This
            adds `estimate`, its 95% interval `estimate_lower` to `estimate_upper`, `calibrated_on`,
            `calibration_labels`, and `estimate_note`: what the estimate cannot detect, or why there is none.
        flush: Whether to commit buffered predictions first.
    """
    request = _request(since, until, segment, window)
    request.metrics.extend(names("metrics", metrics))
    request.query = query or ""
    request.estimate = estimate
    windows = yield from _windows(deployment, request, flush=flush)
    rows = []
    for part, quality in _parts(windows):
        if quality is None:
            rows.append({**part, "reason": "the segments contain PII that you may not read"})
            continue
        counts = {name: getattr(quality, name) for name in _COUNTS} | _present(quality, _COVERAGE)
        for metric in quality.metrics:
            details = {"metric": metric.name, "events": metric.events, "reason": metric.reason or None}
            estimated = _estimated(metric, quality.estimate_basis) if estimate else {}
            rows.append({**part, **counts, **_present(metric, _INTERVAL), **details, **estimated})
    return Frame(pa.Table.from_pylist(rows, schema=_METRICS_WITH_ESTIMATES if estimate else _METRICS))


def calibration(
    deployment: DeploymentName,
    *,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    segment: str | None = None,
    window: Duration | None = None,
    flush: bool = False,
) -> Plan[Frame]:
    """Returns a binary classifier's live reliability diagram: the non-empty bins of each window and segment.

    Bin 0 has the probabilities below 0.1, and bin 9 those from 0.9.

    Args:
        deployment: A deployment with `log_predictions` enabled.
        since: Only windows that end after this event time.
        until: Only windows that start before this event time.
        segment: A logged join key or feature to segment by. Defaults to the monitor's segments.
        window: The window length. Defaults to the monitor's, or one day.
        flush: Whether to commit buffered predictions first.
    """
    windows = yield from _windows(deployment, _request(since, until, segment, window), flush=flush)
    rows = [
        {**part, "bin": index, "rows": each.rows, "predicted": each.predicted, "observed": each.observed}
        for part, quality in _parts(windows)
        if quality is not None
        for index, each in enumerate(quality.calibration)
        if each.rows
    ]
    return Frame(pa.Table.from_pylist(rows, schema=_BINS))


def _present(message: Message, fields: Iterable[str]) -> dict[str, Any]:
    return {name: getattr(message, name) for name in fields if message.HasField(name)}


def _estimated(metric: labels.QualityMetric, basis: labels.EstimateBasis) -> dict[str, Any]:
    if not metric.HasField("estimate"):
        return {"estimate_note": "only whole windows have estimates"}
    return {
        **{_ESTIMATED[name]: value for name, value in _present(metric.estimate, _INTERVAL).items()},
        "calibrated_on": basis.source or None,
        "calibration_labels": basis.labels or None,
        "estimate_note": metric.estimate.reason or basis.caveat,
    }


def _request(
    since: Timestamp | None, until: Timestamp | None, segment: str | None, window: Duration | None
) -> labels.QualityQuery:
    request = labels.QualityQuery(
        from_micros=None if since is None else timestamp_micros("since", since),
        until_micros=None if until is None else timestamp_micros("until", until),
        segment=segment or "",
        window_micros=0 if window is None else duration_micros("window", window),
        paginate=True,
    )
    if window is not None and not request.window_micros:
        raise InvalidError("`window` is 0", "choose a length from 1m to 90d")
    return request


def _windows(
    deployment: str, query: labels.QualityQuery, *, flush: bool
) -> Plan[list[monitoring.Performance]]:
    """Requests all pages, and returns the windows oldest first."""
    if flush:
        yield from effects.call(api.FLUSH_DRIFT, monitoring.FlushDriftRequest(deployment=deployment))
    windows: list[monitoring.Performance] = []
    while True:
        request = monitoring.ListDriftRequest(deployment=deployment, quality=query)
        reply = yield from effects.call(api.GET_PERFORMANCE, request)
        windows[:0] = reply.windows
        if not reply.HasField("next_until_micros"):
            break
        query.until_micros = reply.next_until_micros
    if not all(each.HasField("quality") for each in windows):
        raise InvalidError("the node does not report live quality metrics", "upgrade the cluster")
    if query.estimate and not all(each.quality.HasField("estimate_basis") for each in windows):
        raise InvalidError("the node does not estimate quality", "upgrade the cluster")
    if query.segment and windows and all(it.absent for each in windows for it in each.breakdowns):
        raise InvalidError(
            f"the prediction log has no column `{query.segment}`", "pass a join key or a feature"
        )
    if shares := [each.log_sample for each in windows if each.HasField("log_sample")]:
        logging.getLogger("covey").warning(
            "counts and metrics describe a sample of the predictions, with `log_sample` %g or higher",
            min(shares),
        )
    return windows


def _parts(
    windows: list[monitoring.Performance],
) -> Iterator[tuple[dict[str, Any], labels.QualitySummary | None]]:
    """Yields each window and then its segments. A masked segment column has no summary."""
    for window in windows:
        part = {
            "window": window.window_start_micros,
            "model": window.model,
            "version": window.version,
            "mature": window.mature,
        }
        yield part, window.quality
        for breakdown in window.breakdowns:
            if breakdown.masked:
                yield {**part, "segment": f"{breakdown.column}=(masked)"}, None
            for each in breakdown.segments:
                value = each.value if each.HasField("value") else "(other)" if each.other else "(missing)"
                yield {**part, "segment": f"{breakdown.column}={value}"}, each.quality

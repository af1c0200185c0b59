"""Drift between served and training data."""

from __future__ import annotations

from typing import Any

import pyarrow as pa

from ..calls.references import DatasetVersion, DeploymentName, ModelName
from ..definitions.monitor import Monitor
from ..errors import InvalidError, PermissionDeniedError, warn
from ..frame import Frame
from ..offline.datasets import parse_reference
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.columns import TIMESTAMP
from ..values.durations import Timestamp, timestamp_micros
from ..wire import monitoring_pb2 as monitoring
from .labeling import Labelled as Labelled

_COLUMNS = pa.schema(
    [
        ("window", TIMESTAMP),
        ("model", pa.string()),
        ("version", pa.int64()),
        ("rows", pa.int64()),
        ("feature", pa.string()),
        ("drifted", pa.bool_()),
        ("psi", pa.float64()),
        ("js", pa.float64()),
        ("ks", pa.float64()),
        ("new_categories", pa.float64()),
        ("window_drifted", pa.bool_()),
        ("preliminary", pa.bool_()),
        ("status", pa.string()),
        ("reason", pa.string()),
        ("p_value", pa.float64()),
        ("excess_psi", pa.float64()),
        ("effect", pa.float64()),
        ("rank", pa.int64()),
        ("drifted_segments", pa.list_(pa.string())),
        ("fault", pa.string()),
        ("usual", pa.bool_()),
        ("noise", pa.string()),
        ("effective_rows", pa.int64()),
    ]
)
_ALERT_COLUMNS = pa.schema(
    [
        ("window", TIMESTAMP),
        ("model", pa.string()),
        ("version", pa.int64()),
        ("monitor", pa.string()),
        ("features", pa.list_(pa.string())),
        ("segments", pa.list_(pa.string())),
        ("raised_at", TIMESTAMP),
        ("faults", pa.list_(pa.string())),
        ("run", pa.int64()),
        ("skip_reason", pa.string()),
    ]
)
_BIN_COLUMNS = pa.schema(
    [
        ("window", TIMESTAMP),
        ("version", pa.int64()),
        ("bin", pa.string()),
        ("lower", pa.float64()),
        ("upper", pa.float64()),
        ("reference_share", pa.float64()),
        ("share", pa.float64()),
        ("reference_rows", pa.int64()),
        ("rows", pa.int64()),
    ]
)


def drift(
    deployment: DeploymentName,
    *,
    flush: bool = False,
    segment: str | None = None,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    limit: int | None = None,
) -> Plan[Frame]:
    """Returns a deployment's input and prediction drift per window and feature, oldest first.

    A window without scores, such as one without a reference, has one row with its `status` and no feature.

    Args:
        deployment: The deployment name.
        flush: Whether to score all pending counts first, including those of open windows.
        segment: A segment to report instead of all rows, such as `country=DE`.
        since: The earliest window start.
        until: The exclusive end of the window starts.
        limit: The number of newest windows to return.
    """
    request = _request(deployment, segment, (since, until), limit)
    if flush:
        yield from effects.call(api.FLUSH_DRIFT, monitoring.FlushDriftRequest(deployment=deployment))
    reply = yield from effects.call(api.LIST_DRIFT, request)
    rows = [row for report in reply.reports for row in _report_rows(report)]
    return Frame(pa.Table.from_pylist(rows, schema=_COLUMNS))


def replay_drift(
    monitor: Monitor | str,
    *,
    dataset: DatasetVersion | None = None,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
) -> Plan[Frame]:
    """Evaluates past windows under a monitor's settings, without storing results or raising alerts.

    Returns the columns of `drift`. A window would alert if it is `window_drifted` and not `preliminary`.

    Args:
        monitor: The settings to try. Its deployment must exist. A deployment name selects its current
            monitor, or the default settings, and warns if a stored result differs.
        dataset: A training set to score with the deployment's model. Defaults to the served rows.
        since: The earliest window start.
        until: The exclusive end of the window starts.
    """
    if isinstance(monitor, str):
        listed = yield from effects.call(api.LIST_MONITORS, monitoring.ListMonitorsRequest())
        current = (it for it in listed.monitors if it.deployment == monitor)
        settings = next(current, None) or Monitor(monitor, monitor, "1d").wire()
    else:
        settings = monitor.wire()
    request = monitoring.ReplayDriftRequest(
        monitor=settings,
        from_micros=None if since is None else timestamp_micros("since", since),
        until_micros=None if until is None else timestamp_micros("until", until),
    )
    if dataset is not None:
        request.dataset, request.dataset_version = parse_reference(dataset)
    reply = yield from effects.call(api.REPLAY_DRIFT, request, is_long=True)
    differing = sum(report.differs_from_stored for report in reply.reports)
    if differing and isinstance(monitor, str):
        warn(
            f"the result in `drift` differs for {differing} of {len(reply.reports)} windows: it had other "
            "settings, or the rows of other versions or windows have changed since"
        )
    rows = [row for report in reply.reports for row in _report_rows(report)]
    return Frame(pa.Table.from_pylist(rows, schema=_COLUMNS))


def drift_alerts(
    deployment: DeploymentName,
    *,
    segment: str | None = None,
    since: Timestamp | None = None,
    until: Timestamp | None = None,
    limit: int | None = None,
) -> Plan[Frame]:
    """Returns a deployment's drift alerts with their features and segments, oldest first.

    Each has the pipeline `run` that it started, or a `skip_reason`.

    Args:
        deployment: The deployment name.
        segment: A segment that the alerts must name, such as `country=DE`.
        since: The earliest window start.
        until: The exclusive end of the window starts.
        limit: The number of newest alerts to return.
    """
    reply = yield from effects.call(api.LIST_ALERTS, _request(deployment, segment, (since, until), limit))
    rows = [
        {
            "window": alert.window_start_micros,
            "model": alert.model,
            "version": alert.version,
            "monitor": alert.monitor,
            "features": list(alert.features),
            "segments": [each.segment for each in alert.segments],
            "raised_at": alert.at_micros,
            "faults": list(alert.faults),
            "run": alert.run or None,
            "skip_reason": alert.skip_reason or None,
        }
        for alert in reply.alerts
    ]
    return Frame(pa.Table.from_pylist(rows, schema=_ALERT_COLUMNS))


def drift_distribution(
    deployment: DeploymentName,
    feature: str,
    *,
    window: Timestamp | None = None,
    segment: str | None = None,
    model: ModelName | None = None,
    version: int | None = None,
) -> Plan[Frame]:
    """Returns the reference and current distribution of a feature in one window, with one row per bin.

    Args:
        deployment: The deployment name.
        feature: An input of the model, or `prediction`.
        window: The start of the window. Defaults to the newest scored one.
        segment: A segment to show instead of all rows, such as `country=DE`.
        model: The model, if several served in the window.
        version: The model version, if several served in the window.
    """
    request = monitoring.GetDriftDistributionRequest(
        deployment=deployment,
        feature=feature,
        window_start_micros=None if window is None else timestamp_micros("window", window),
        segment=segment or "",
        model=model or "",
        version=version or 0,
    )
    reply = yield from effects.call(api.GET_DRIFT_DISTRIBUTION, request)
    if reply.masked:
        reason = f"`{feature}` has personal data that you may not see"
        raise PermissionDeniedError(reason, "ask an administrator for `read` on its column")
    rows = [
        {
            "window": reply.window_start_micros,
            "version": reply.version,
            "bin": each.label,
            "lower": _optional(each, "lower"),
            "upper": _optional(each, "upper"),
            "reference_share": each.reference_share,
            "share": each.share,
            "reference_rows": each.reference_rows,
            "rows": each.rows,
        }
        for each in reply.bins
    ]
    return Frame(pa.Table.from_pylist(rows, schema=_BIN_COLUMNS))


def _request(
    deployment: str, segment: str | None, span: tuple[Timestamp | None, Timestamp | None], limit: int | None
) -> monitoring.ListDriftRequest:
    if limit is not None and not 0 < limit < 2**32:
        raise InvalidError(f"limit: {limit} is not a positive 32-bit integer", "omit it to list all windows")
    since, until = span
    return monitoring.ListDriftRequest(
        deployment=deployment,
        segment=segment or "",
        from_micros=None if since is None else timestamp_micros("since", since),
        until_micros=None if until is None else timestamp_micros("until", until),
        limit=limit or 0,
    )


def _report_rows(report: monitoring.DriftReport) -> list[dict[str, Any]]:
    window = {
        "window": report.window_start_micros,
        "model": report.model,
        "version": report.version,
        "rows": report.rows,
        "drifted": False,
        "window_drifted": report.drifted,
        "preliminary": report.preliminary,
        "status": report.status or None,
        "drifted_segments": [each.segment for each in report.segments if each.drifted],
        "usual": False,
        "noise": report.noise or None,
        "effective_rows": report.effective_rows or None,
    }
    ranks = {feature: rank for rank, feature in enumerate(report.drifted_features, 1)}
    rows = [
        {
            **window,
            "feature": score.feature,
            "drifted": score.drifted,
            "psi": score.psi,
            "js": score.js,
            "new_categories": score.new_categories,
            "reason": score.reason or None,
            "fault": score.fault or None,
            "usual": score.usual,
            "rank": ranks.get(score.feature),
            **{name: _optional(score, name) for name in ("ks", "p_value", "excess_psi", "effect")},
        }
        for score in report.scores
    ]
    return rows or [window]


def _optional(message: Any, field: str) -> float | None:
    return float(getattr(message, field)) if message.HasField(field) else None

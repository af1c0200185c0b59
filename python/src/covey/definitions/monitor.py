"""Drift monitors."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass

from ..calls.references import DeploymentName, PipelineName
from ..errors import InvalidError
from ..values.arguments import Normalized
from ..values.durations import Duration, Timestamp, duration_micros, timestamp_micros
from ..wire import monitoring_pb2 as monitoring
from .labels import Quality

# The values that the API carries for unset fields. They apply before cluster version 3.
_PSI_THRESHOLD = 0.25
_JS_THRESHOLD = 0.2
_DRIFT_SHARE = 0.5


@dataclass(frozen=True, kw_only=True)
class DriftReference(Normalized):
    """Served rows to compare with: the window that is `previous` earlier, or a fixed period."""

    previous: Duration | None = None
    since: Timestamp | None = None
    until: Timestamp | None = None

    def wire(self) -> monitoring.DriftReference:
        """Converts this definition to its protobuf message."""
        if self.previous is not None and self.since is None and self.until is None:
            return monitoring.DriftReference(previous_micros=duration_micros("previous", self.previous))
        if self.previous is None and self.since is not None and self.until is not None:
            since, until = timestamp_micros("since", self.since), timestamp_micros("until", self.until)
            period = monitoring.DriftPeriod(from_micros=since, until_micros=until)
            return monitoring.DriftReference(period=period)
        raise InvalidError(
            "a drift reference requires either `previous`, or both `since` and `until`",
            "omit `reference` to compare with the training data",
        )


@dataclass(frozen=True)
class Monitor(Normalized):
    """Drift detection on a deployment."""

    name: str
    deployment: DeploymentName
    window: Duration
    _: KW_ONLY
    rows_min: int = 200
    psi_threshold: float | None = None
    js_threshold: float | None = None
    ks_threshold: float | None = None
    new_category_share: float | None = None
    drift_share: float | None = None
    watch: Sequence[str] = ()
    segments: Sequence[str] = ()
    reference: DriftReference | None = None
    pipeline: PipelineName | None = None
    quality: Quality | None = None

    def wire(self) -> monitoring.Monitor:
        """Converts this definition to its protobuf message."""
        reference: object = self.reference
        if not (reference is None or isinstance(reference, DriftReference)):
            raise InvalidError(
                f"`reference` of Monitor is {reference!r}", 'pass, for example, DriftReference(previous="7d")'
            )
        defaults = monitoring.MonitorDefaults(
            thresholds=self.psi_threshold is None and self.js_threshold is None,
            drift_share=self.drift_share is None,
        )
        return monitoring.Monitor(
            name=self.name,
            deployment=self.deployment,
            window_micros=duration_micros("window", self.window),
            rows_min=self.rows_min,
            psi_threshold=_PSI_THRESHOLD if self.psi_threshold is None else self.psi_threshold,
            js_threshold=_JS_THRESHOLD if self.js_threshold is None else self.js_threshold,
            drift_share=_DRIFT_SHARE if self.drift_share is None else self.drift_share,
            watch=self.watch,
            quality=self.quality.wire() if self.quality else None,
            pipeline=self.pipeline or "",
            ks_threshold=self.ks_threshold,
            new_category_share=self.new_category_share,
            segments=self.segments,
            reference=self.reference.wire() if self.reference else None,
            defaults=defaults,
        )

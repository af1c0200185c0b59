"""Requests about drift, prediction logs, labels, alerts and pipelines."""

from __future__ import annotations

from collections.abc import Callable

from ..erasure import DRIFT
from ..marker import OBJECT, PII, ROWS, SCHEMA, Marker
from ..project import HOUR_MICROS, SERVED, alert_rule, micros
from ..request import Request, Target
from ..wire import Fields


def _of(deployment: str) -> Callable[[Target], Fields]:
    return lambda t: {"deployment": t[deployment]}


def _segment(t: Target) -> Fields:
    """A filter that would confirm a guessed value."""
    email = t.project.text(PII, "other1email")
    return {"deployment": t["live"], "segment": f"{t.project.feature('email')}={email}"}


def _distribution(t: Target, feature: str, deployment: str = "live") -> Fields:
    return {"deployment": t[deployment], "feature": feature, "window_start_micros": micros(SERVED)}


def _quality(column: str) -> Callable[[Target], Fields]:
    return lambda t: {"deployment": t["live"], "quality": {"segment": column}}


def _monitor(t: Target, name: str) -> Fields:
    thresholds = {"rows_min": 200, "psi_threshold": 0.25, "js_threshold": 0.2, "drift_share": 0.5}
    return {"monitor": {"name": name, "deployment": t["plain"], "window_micros": HOUR_MICROS, **thresholds}}


def _replay(t: Target, deployment: str, **fields: str) -> Fields:
    settings = {"deployment": t[deployment], "window_micros": 24 * HOUR_MICROS, "rows_min": 20}
    return {"monitor": _monitor(t, "")["monitor"] | settings, **fields}


def _pipeline(t: Target, name: str) -> Fields:
    predict = {"deployment": t["plain"], "entities": t["profiles"], "into": t.home["scores"]}
    return {"pipeline": {"name": name, "predict": predict}}


def _spare_rule(t: Target) -> str:
    return t.spare("Alerting/ApplyAlertRule", lambda _, name: alert_rule(name))


_DISTRIBUTION = "Monitoring/GetDriftDistribution"

READS = [
    Request("Monitoring/ListMonitors", shows=[SCHEMA]),
    Request("Monitoring/ListDrift", shows=[SCHEMA, PII], remains=DRIFT),
    Request("Monitoring/ListDrift", _of("live"), shows=[SCHEMA, PII], remains=DRIFT),
    Request("Monitoring/ListDrift", _segment, reveals=PII, remains=DRIFT),
    Request("Monitoring/ListAlerts", shows=[SCHEMA, PII], remains=DRIFT),
    Request("Monitoring/ListAlerts", _of("live"), shows=[SCHEMA, PII], remains=DRIFT),
    Request("Monitoring/ListAlerts", _segment, reveals=PII, remains=DRIFT),
    Request(
        _DISTRIBUTION, lambda t: _distribution(t, t.project.feature("email")), shows=[PII], remains=DRIFT
    ),
    Request(_DISTRIBUTION, lambda t: _distribution(t, "payee"), shows=[PII], remains=DRIFT),
    Request(_DISTRIBUTION, lambda t: _distribution(t, "phone"), shows=[PII], remains=DRIFT),
    Request(_DISTRIBUTION, lambda t: _distribution(t, "income"), shows=[PII], remains=DRIFT),
    Request(_DISTRIBUTION, lambda t: _distribution(t, "prediction", "graded")),
    Request("Monitoring/ReplayDrift", lambda t: _replay(t, "live"), reveals=PII),
    Request("Monitoring/ReplayDrift", lambda t: _replay(t, "plain", dataset=t["plainset"])),
    Request("Monitoring/GetPerformance", _of("live"), shows=[SCHEMA, PII]),
    Request("Monitoring/GetPerformance", _of("graded")),
    Request("Monitoring/GetPerformance", _quality("phone"), shows=[PII]),
    Request("Monitoring/GetPerformance", _quality("card"), shows=[ROWS]),
    Request("Monitoring/ExportPredictions", _of("live"), shows=[ROWS, PII]),
    Request("Monitoring/ExportPredictions", _of("graded"), shows=[ROWS]),
    Request("Monitoring/ListPipelines", shows=[OBJECT]),
    Request("Monitoring/ListPipelineRuns", shows=[OBJECT]),
    Request("Monitoring/ListPipelineRuns", lambda t: {"pipeline": t["pipeline"]}, shows=[OBJECT]),
    # The default project's rules belong to the cluster, unlike the subjects of their alerts.
    Request("Alerting/ListAlertRules", shows=[OBJECT], of_cluster=lambda it: it == Marker(0, OBJECT, "rule")),
]

WRITES = [
    Request("Monitoring/ApplyMonitor", lambda t: _monitor(t, t.home.name("applied"))),
    Request(
        "Monitoring/RemoveMonitor",
        lambda t: {"deployment": t["plain"], "name": t.spare("Monitoring/ApplyMonitor", _monitor)},
    ),
    Request("Monitoring/FlushDrift", _of("live")),
    Request("Monitoring/RecordLabels", lambda t: {"deployment": t["live"], "labels": [{"id": "p1"}]}),
    # The error may list the classes.
    Request(
        "Monitoring/RecordLabels",
        lambda t: {"deployment": t["graded"], "labels": [{"id": "p1", "class_name": "unknown"}]},
        fails="the model has no such class",
    ),
    Request("Monitoring/ApplyPipeline", lambda t: _pipeline(t, t.home.name("applied"))),
    Request("Monitoring/RemovePipeline", lambda t: {"name": t.spare("Monitoring/ApplyPipeline", _pipeline)}),
    Request("Monitoring/StartPipeline", lambda t: {"name": t["pipeline"]}, fails="it is cooling down"),
    Request("Alerting/ApplyAlertRule", lambda t: alert_rule(t.name("applied"))),
    Request("Alerting/SilenceAlertRule", lambda t: {"name": t["rule"], "until_micros": 1}),
    Request("Alerting/RemoveAlertRule", lambda t: {"name": _spare_rule(t)}),
]

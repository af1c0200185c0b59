"""Starts pipelines and follows their runs."""

from __future__ import annotations

import contextlib
import math
import time

from ..calls.references import PipelineName
from ..catalog import objects
from ..errors import DeadlineError, InvalidError, NotFoundError, PermissionDeniedError, StateError, warn
from ..frame import Frame
from ..presentation.records import Record, to_frame, to_record
from ..registry.aliases import wait_until_served
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.durations import Duration, Timestamp, duration_seconds, timestamp_micros
from ..wire import monitoring_pb2 as monitoring

_COLUMNS = [field.name.removesuffix("_micros") for field in monitoring.PipelineRun.DESCRIPTOR.fields]
_SUMMARY = [
    "pipeline",
    "number",
    "cause",
    "as_of",
    "stage",
    "candidate",
    "champion",
    "candidate_metric",
    "champion_metric",
    "reason",
]
_POLL_SECONDS = 0.2


def start_pipeline(
    name: PipelineName, *, as_of: Timestamp | None = None, reason: str = "", retest: bool = False
) -> Plan[Record]:
    """Starts a pipeline run and returns it without waiting.

    Raises `StateError` while another run is in progress, or during the cooldown.

    Args:
        name: The pipeline name.
        as_of: The event time at which the new training data ends, or of the predictions. Defaults to now.
        reason: The reason to record as the run's `trigger`.
        retest: Whether to train nothing, and test the newest undecided candidate that has enough new labels.
            Raises `StateError` if there is none.
    """
    micros = 0 if as_of is None else timestamp_micros("as_of", as_of)
    request = monitoring.StartPipelineRequest(name=name, as_of_micros=micros, reason=reason, retest=retest)
    return _record((yield from effects.call(api.START_PIPELINE, request)))


def pipeline_runs(name: PipelineName | None = None) -> Plan[Frame]:
    """Lists the runs of one pipeline or of all pipelines, newest first."""
    runs = yield from _runs(name or "")
    if name and not runs:
        # Reports a misspelled name.
        yield from objects.get("pipeline", name)
    return to_frame([_record(each) for each in runs], _COLUMNS)


def runs_of(names: list[str]) -> Plan[Frame]:
    """A summary of the runs of those pipelines that the caller may read, newest first."""
    runs: list[monitoring.PipelineRun] = []
    for name in names:
        with contextlib.suppress(PermissionDeniedError):
            runs += yield from _runs(name)
    runs.sort(key=lambda each: each.started_at_micros, reverse=True)
    records = [_record(each) | {"reason": each.comparison.reason or each.reason} for each in runs]
    return to_frame([{name: each[name] for name in _SUMMARY} for each in records], _SUMMARY)


def wait_for_pipeline(
    name: PipelineName, number: int | None = None, *, timeout: float | Duration | None = None
) -> Plan[Record]:
    """Waits until a run's `stage` is `promoted`, `kept`, `written` or `replayed`.

    Raises `StateError` if the run fails.

    After a comparison with the champion, the run's `comparison` has the gate's `outcome` (`pass`, `fail` or
    `insufficient`), its `reason`, and the `lower` and `upper` confidence bounds of the improvement.

    After a promotion, it also waits for the deployments that follow the alias, like `Client.set_alias`.

    Args:
        name: The pipeline name.
        number: The run's number. Defaults to the newest run.
        timeout: Raises `DeadlineError` after this many seconds, or a duration such as `10m`. The run
            continues. By default there is no limit.
    """
    if not name:
        raise InvalidError("the pipeline name is empty", 'see client.list("pipeline")')
    deadline = time.monotonic() + (math.inf if timeout is None else duration_seconds("timeout", timeout))
    run = yield from _find_run(name, number)
    subject = f"run {run.number} of pipeline `{name}`"
    while run.stage not in ("promoted", "kept", "written", "replayed", "failed"):
        if time.monotonic() > deadline:
            reason = f"the wait timed out; {subject} is in stage `{run.stage}`"
            raise DeadlineError(reason, "the run continues; call `Client.wait_for_pipeline` again")
        yield from effects.sleep(_POLL_SECONDS)
        run = yield from _find_run(name, run.number)
    if run.stage == "failed":
        raise StateError(f"{subject} failed: {run.reason}", "fix the error and start the pipeline again")
    if run.stage == "promoted":
        yield from _wait_for_promotion(run)
    return _record(run)


def _record(run: monitoring.PipelineRun) -> Record:
    """A run's fields. Those that its stage does not record are None."""
    record = to_record(run)
    for name in ("dataset_version", "job", "candidate", "champion"):
        record[name] = record[name] or None
    if run.stage not in ("promoted", "kept"):
        record["candidate_metric"] = record["champion_metric"] = None
    elif run.stage == "promoted" and not run.champion:
        record["champion_metric"] = None
    return record


def _runs(name: str) -> Plan[list[monitoring.PipelineRun]]:
    reply = yield from effects.call(api.LIST_PIPELINE_RUNS, monitoring.ListPipelineRunsRequest(pipeline=name))
    return list(reply.runs)


def _find_run(name: str, number: int | None) -> Plan[monitoring.PipelineRun]:
    runs = [each for each in (yield from _runs(name)) if number in (None, each.number)]
    if not runs:
        missing = "runs" if number is None else f"run {number!r}"
        raise NotFoundError(f"pipeline `{name}` has no {missing}", "see `Client.pipeline_runs`")
    return max(runs, key=lambda each: each.number)


def _wait_for_promotion(run: monitoring.PipelineRun) -> Plan[None]:
    try:
        pipeline = yield from objects.get("pipeline", run.pipeline)
    except (NotFoundError, PermissionDeniedError) as error:
        warn(f"cannot check whether deployments serve version {run.candidate} yet: {error.reason}")
    else:
        yield from wait_until_served(pipeline["model"], pipeline["alias"], run.candidate)

"""Waits for jobs, through another node if the current one becomes unavailable."""

from __future__ import annotations

import time

from ..errors import StateError, UnavailableError, warn
from ..presentation.progress import ProgressCallback, clear_progress
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import training_pb2 as training

# How long to keep polling a job while no node can report its state, and the delay between attempts.
_UNAVAILABLE_SECONDS_MAX = 60.0
_RETRY_SECONDS = 0.5
_TERMINAL_STATES = (training.JOB_STATE_SUCCEEDED, training.JOB_STATE_FAILED, training.JOB_STATE_CANCELLED)


def wait_for_success(job: training.Job, on_progress: ProgressCallback) -> Plan[training.Job]:
    """Waits for a job to end. Raises `StateError` if it failed or was cancelled."""
    try:
        finished = yield from _wait_for_job(job, on_progress)
    finally:
        clear_progress(on_progress)
    if finished.state != training.JOB_STATE_SUCCEEDED:
        is_cancelled = finished.state == training.JOB_STATE_CANCELLED
        outcome = "was cancelled" if is_cancelled else f"failed: {finished.reason}"
        raise StateError(f"job `{finished.id}` {outcome}", "fix the reported problem, and retry")
    for warning in finished.warnings:
        warn(warning)
    return finished


def _wait_for_job(job: training.Job, on_progress: ProgressCallback) -> Plan[training.Job]:
    """Waits for a job to end and returns it. The job continues if the queried node becomes unavailable."""
    last, updated_at = job, time.monotonic()

    def on_update(job: training.Job) -> None:
        nonlocal last, updated_at
        last, updated_at = job, time.monotonic()
        progress = job.progress
        on_progress(f"job {job.id}: {progress.stage or 'waiting'}", progress.done, progress.total)

    request, is_lost = training.GetJobRequest(id=job.id), False
    while last.state not in _TERMINAL_STATES:
        try:
            if is_lost:
                # Streams do not fail over, so a unary call selects a reachable node.
                on_update((yield from effects.call(api.GET_JOB, request)))
            yield from effects.watch(api.WATCH_JOB, request, on_update)
        except UnavailableError:
            is_lost = True
            if time.monotonic() - updated_at > _UNAVAILABLE_SECONDS_MAX:
                raise
        if last.state not in _TERMINAL_STATES:
            yield from effects.sleep(_RETRY_SECONDS)
    return last

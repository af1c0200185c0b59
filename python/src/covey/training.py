"""Submits training jobs and waits for them to finish."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from . import api, effects
from .definitions.data import Search, numeric_parameters, string_parameters
from .effects import Plan
from .errors import StateError, UnavailableError, warn
from .progress import ProgressCallback, clear_progress, progress_callback
from .wire import training_pb2 as training

# How long to keep polling a job while no node can report its state, and the delay between attempts.
_UNAVAILABLE_SECONDS_MAX = 60.0
_RETRY_SECONDS = 0.5
_TERMINAL_STATES = (training.JOB_STATE_SUCCEEDED, training.JOB_STATE_FAILED, training.JOB_STATE_CANCELLED)


@dataclass(frozen=True)
class Trained:
    """A successful training job and the model version that it produced."""

    job: str
    model: str
    version: int
    metrics: dict[str, float] = field(default_factory=dict)
    losses: list[float] = field(default_factory=list, repr=False)


def train(
    dataset: str,
    *,
    algorithm: str,
    model: str,
    alias: str | None = None,
    parameters: Mapping[str, float | str] | None = None,
    search: Search | None = None,
    dataset_version: int = 0,
    seed: int = 0,
    exclude: Sequence[str] = (),
    job: str = "",
    progress: bool | ProgressCallback = True,
) -> Plan[Trained]:
    """Trains a new model version on all nodes and waits for the result.

    Args:
        dataset: The training set name.
        algorithm: For example `gradient_boosting` or `logistic_regression`. See
            `docs/reference/yaml/training.md` for all algorithms and their parameters.
        model: The registered model's name. It is created if it does not exist.
        alias: An alias to point to the new version.
        parameters: Hyperparameters, as numbers or strings.
        search: A hyperparameter search to run first, as a `covey.Search`.
        dataset_version: The training set version; 0 means the newest.
        seed: The random seed for tree and clustering algorithms.
        exclude: Features to exclude.
        job: A job ID. Resubmitting the same job with this ID waits for the existing job.
        progress: Whether to show progress in a terminal or notebook, or a progress callback.
    """
    spec = training.JobSpec(
        dataset=dataset,
        dataset_version=dataset_version,
        algorithm=algorithm,
        parameters=numeric_parameters(parameters),
        text_parameters=string_parameters(parameters),
        search=search.wire() if search else None,
        seed=seed,
        exclude=exclude,
        model=model,
        alias=alias or "",
    )
    return (yield from submit(job, spec, progress_callback(progress)))


def submit(job: str, spec: training.JobSpec, on_progress: ProgressCallback) -> Plan[Trained]:
    """Submits a training job and waits for the resulting model version."""
    finished = yield from run_job(job, spec, on_progress)
    return Trained(
        finished.id, finished.spec.model, finished.version, dict(finished.metrics), list(finished.losses)
    )


def run_job(job: str, spec: training.JobSpec, on_progress: ProgressCallback) -> Plan[training.Job]:
    """Submits a job and waits until it has succeeded."""
    submitted = yield from effects.call(api.SUBMIT_JOB, training.SubmitJobRequest(id=job, spec=spec))
    for warning in submitted.warnings:
        warn(warning)
    try:
        finished = yield from _wait_for_job(submitted, on_progress)
    finally:
        clear_progress(on_progress)
    if finished.state != training.JOB_STATE_SUCCEEDED:
        is_cancelled = finished.state == training.JOB_STATE_CANCELLED
        outcome = "was cancelled" if is_cancelled else f"failed: {finished.reason}"
        raise StateError(f"job `{finished.id}` {outcome}", "fix the reported problem, and retry")
    return finished


def _wait_for_job(job: training.Job, on_progress: ProgressCallback) -> Plan[training.Job]:
    """Waits for a job to end and returns it. The job continues if the queried node becomes unavailable."""
    last, updated_at = job, time.monotonic()

    def on_update(job: training.Job) -> None:
        nonlocal last, updated_at
        last, updated_at = job, time.monotonic()
        progress = job.progress
        on_progress(f"job {job.id}: {progress.stage or 'waiting'}", progress.done, progress.total)

    while last.state not in _TERMINAL_STATES:
        try:
            yield from effects.watch(api.WATCH_JOB, training.GetJobRequest(id=job.id), on_update)
        except UnavailableError:
            if time.monotonic() - updated_at > _UNAVAILABLE_SECONDS_MAX:
                raise
        if last.state not in _TERMINAL_STATES:
            yield from effects.sleep(_RETRY_SECONDS)
    return last
